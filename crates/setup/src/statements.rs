//! The SQL that the advice has a person run. Pure.

use crate::engine::Engine;
use crate::login::Login;
use crate::method::Method;

/// Lists the SQL statements that create the account `name`, with which Coffer manages the logins.
pub(super) fn administrator_statements(login: &Login, method: Method, name: &str) -> Vec<String> {
    let mut lines =
        vec!["Unless it exists, create the account with which Coffer manages the logins:".to_owned()];

    let admin = identifier(login.engine, name);
    match login.engine {
        Engine::Redis => {}
        Engine::Postgresql => lines.extend([
            format!("CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD '...' IN ROLE pg_signal_backend;"),
            format!("GRANT {} TO {admin} WITH ADMIN OPTION;", identifier(login.engine, &login.user)),
            format!("GRANT pg_read_all_stats TO {admin}; -- optional: shows which pod keeps an old login"),
        ]),
        Engine::Mysql => {
            // A GRANT reads the database's name as a pattern, so its wildcards are escaped.
            let pattern = grant_pattern(&login.database);
            let database = identifier(login.engine, &pattern);
            lines.extend([
                    format!("CREATE USER {admin} IDENTIFIED BY '...';"),
                    format!("GRANT CREATE USER, PROCESS ON *.* TO {admin};"),
                    // If rotations alternate between two users, the account has to grant them their privileges.
                    if method == Method::Role {
                        format!("GRANT ALL ON {database}.* TO {admin} WITH GRANT OPTION;")
                    } else {
                        format!("GRANT SHOW VIEW ON {database}.* TO {admin};")
                    },
                    format!("GRANT ALL ON coffer.* TO {admin};"),
                    format!("GRANT CONNECTION_ADMIN ON *.* TO {admin}; GRANT SELECT ON mysql.user TO {admin}; -- MySQL"),
                    format!(
                        "GRANT CONNECTION ADMIN ON *.* TO {admin}; GRANT SELECT ON mysql.global_priv TO {admin}; -- MariaDB"
                    ),
                ]);
            if pattern != login.database {
                let literal = identifier(login.engine, &login.database);
                lines.push(format!(
                    "-- If the server has partial_revokes=ON, write {literal} for {database}."
                ));
            }
        }
    }
    lines
}

/// Returns the SQL statement that disables the password that `user` had before Coffer, but keeps its role and objects.
pub fn ending_statement(engine: Engine, user: &str) -> String {
    let user = identifier(engine, user);
    if engine == Engine::Mysql {
        format!("ALTER USER {user} ACCOUNT LOCK;")
    } else {
        format!("ALTER ROLE {user} PASSWORD NULL; -- NOLOGIN would also stop its jobs in pg_cron")
    }
}

/// The pattern that matches only the database `name` in MySQL's `GRANT`, where `_` and `%` are wildcards.
fn grant_pattern(name: &str) -> String {
    name.replace('\\', r"\\").replace('_', r"\_").replace('%', r"\%")
}

/// Quotes `name` as an SQL identifier. It is always quoted, because it may be a keyword.
fn identifier(engine: Engine, name: &str) -> String {
    let mark = if engine == Engine::Mysql { "`" } else { "\"" };
    format!("{mark}{}{mark}", name.replace(mark, &mark.repeat(2)))
}
