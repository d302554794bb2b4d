//! The SQL that a person runs. Pure.

use std::collections::BTreeSet;

use crate::engine::Engine;

/// What MySQL calls all privileges on a database.
pub(super) const ALL_PRIVILEGES: &str = "ALL PRIVILEGES";

/// What an administrator needs for one application.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grant {
    /// On PostgreSQL, it grants or changes this role.
    Role(String),
    /// On MySQL, it connects to this database.
    Database(String),
    /// On MySQL, it passes the privileges in `list` on to the logins.
    Privileges { database: String, list: String },
}

impl Grant {
    fn statement(&self, admin: &str) -> String {
        // A GRANT reads the database's name as a pattern, so its wildcards are escaped.
        let scope = |database: &str| identifier(Engine::Mysql, &grant_pattern(database));
        match self {
            Self::Role(name) => {
                format!("GRANT {} TO {admin} WITH ADMIN OPTION;", identifier(Engine::Postgresql, name))
            }
            Self::Database(name) => format!("GRANT SHOW VIEW ON {}.* TO {admin};", scope(name)),
            Self::Privileges { database, list } => {
                format!("GRANT {list} ON {}.* TO {admin} WITH GRANT OPTION;", scope(database))
            }
        }
    }
}

/// The statements that create the account `name`, for a person who fills its password in.
pub(super) fn administrator_statements(engine: Engine, name: &str, grants: &BTreeSet<Grant>) -> Vec<String> {
    let admin = identifier(engine, name);
    let mut lines = vec![match engine {
        Engine::Mysql => format!("CREATE USER {admin} IDENTIFIED BY '...';"),
        _ => format!("CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD '...' IN ROLE pg_signal_backend;"),
    }];
    lines.extend(grant_statements(engine, &admin, grants));
    lines
}

/// The statements that create the account `name` unless it exists, with the base64 in the client's variable `password`.
/// The name has no quote and no backslash.
pub(super) fn script_statements(engine: Engine, name: &str, grants: &BTreeSet<Grant>) -> Vec<String> {
    let admin = identifier(engine, name);
    let mut lines = vec![
        "-- Creates the account with which Coffer manages the logins. The script of the same name runs this."
            .to_owned(),
    ];
    lines.extend(match engine {
        Engine::Mysql => [
            "SET NAMES utf8mb4;".to_owned(),
            format!("SET @statement = CONCAT('CREATE USER IF NOT EXISTS {admin} IDENTIFIED BY ',"),
            "    QUOTE(CONVERT(FROM_BASE64(@password) USING utf8mb4)));".to_owned(),
            "PREPARE creation FROM @statement;".to_owned(),
            "EXECUTE creation;".to_owned(),
        ],
        _ => [
            r"\set ON_ERROR_STOP on".to_owned(),
            r"\encoding UTF8".to_owned(),
            format!(
                "SELECT format('CREATE ROLE {admin} LOGIN CREATEROLE PASSWORD %L IN ROLE pg_signal_backend',"
            ),
            "    convert_from(decode(:'password', 'base64'), 'UTF8'))".to_owned(),
            format!(r"WHERE NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{name}') \gexec"),
        ],
    });
    lines.extend(grant_statements(engine, &admin, grants));
    lines
}

fn grant_statements(engine: Engine, admin: &str, grants: &BTreeSet<Grant>) -> Vec<String> {
    let mut lines = Vec::from_iter(grants.iter().map(|it| it.statement(admin)));
    if engine != Engine::Mysql {
        lines.push(format!(
            "GRANT pg_read_all_stats TO {admin}; -- optional: shows which pod keeps an old login"
        ));
        return lines;
    }
    if lines.iter().any(|it| it.contains('\\')) {
        lines.push(
            "-- If the server has partial_revokes=ON, remove the backslashes from these names.".to_owned(),
        );
    }
    // Only MySQL runs the first kind of comment, and only MariaDB the second.
    lines.extend([
        format!("GRANT CREATE USER, PROCESS ON *.* TO {admin};"),
        format!("GRANT ALL ON coffer.* TO {admin};"),
        format!("/*!80016 GRANT CONNECTION_ADMIN ON *.* TO {admin} */;"),
        format!("/*!80016 GRANT SELECT ON mysql.user TO {admin} */;"),
        format!("/*M! GRANT CONNECTION ADMIN ON *.* TO {admin} */;"),
        format!("/*M! GRANT SELECT ON mysql.global_priv TO {admin} */;"),
    ]);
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
