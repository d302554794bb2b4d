//! A connection to MySQL or MariaDB. MariaDB has no comments on accounts, so the marks are rows of `coffer.logins`.
//!
//! A replica stops at the first statement that fails there, and it may have only some databases and accounts.
//! So each statement runs in the database that it belongs to, and none assumes that an account exists or is absent.
//! The exception is MySQL's definer of a view, for which no statement can create the account only where it is missing.

mod account;
mod sessions;
mod unshared;
mod user;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use coffer_http::dial::first_to_connect;
use coffer_types::time::Clock;
use data_encoding::HEXUPPER;
use futures::FutureExt as _;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, SslOpts};

use super::sql::{
    Account, Connection, Database, Grant, Identity, Progress, RESPONSE_LIMIT, Role, TRIAL_LOGIN, TlsMode,
    TwoPasswords, failure, no_tls,
};
use super::{Credential, OwnAccount, Session};
use crate::contract::{ProviderError, Result, config};

const DATABASE_DENIED: u16 = 1044;
const NO_SUCH_DATABASE: u16 = 1049;
const NO_SUCH_THREAD: u16 = 1094;
const NOT_OWNER_OF_THREAD: u16 = 1095;
const NO_SUCH_TABLE: u16 = 1146;
const PRIVILEGE_DENIED: u16 = 1227;
const REFERENCED_AS_DEFINER: u16 = 4006;

/// The privileges that a login gets if `GRANT ALL` is denied. They lack the later additions of MariaDB, which the
/// administrator of a managed server may not have.
const COMMON_PRIVILEGES: &str = "SELECT, INSERT, UPDATE, DELETE, CREATE, DROP, REFERENCES, INDEX, ALTER, \
    CREATE TEMPORARY TABLES, LOCK TABLES, EXECUTE, CREATE VIEW, SHOW VIEW, CREATE ROUTINE, ALTER ROUTINE, EVENT, TRIGGER";
/// With these, RDS and Azure let an administrator end the sessions of other users.
const KILL_PROCEDURES: [&str; 2] = ["mysql.rds_kill", "mysql.az_kill"];
/// The TLS name that is expected when any name is acceptable. The client ignores a wrong name if the error's
/// message has `NotValidForName`. rustls no longer prints that word, but it prints the expected name, and in no
/// other error.
const ANY_NAME: &str = "NotValidForName.invalid";
const NEEDS_CREATE_USER: &str = "the administrator needs the privilege CREATE USER";
/// The statement that turns off backslash escapes, so that a password can be quoted by doubling its apostrophes.
const PLAIN_QUOTING: &str = "SET sql_mode = 'NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES'";

struct Mysql {
    /// `None` only while it is dropped.
    client: Option<Conn>,
    database: String,
    /// The clause that names the process list which a watch reads.
    watched_list: &'static str,
}

/// The delay before the next address of a MySQL server is tried. The client opens its own socket, so this covers a
/// whole login. A bare TCP probe would count towards the server's `max_connect_errors`.
const NEXT_ADDRESS: Duration = Duration::from_secs(2);

pub(super) async fn connect(
    database: &Database,
    addresses: &[SocketAddr],
    credential: &Credential,
    role: Role,
    clock: &dyn Clock,
) -> Result<Box<dyn Connection>> {
    let log_in_to = |name| log_in(database, name, addresses, credential, clock);
    let connection = |client| Mysql {
        client: Some(client),
        database: database.name.clone(),
        watched_list: sessions::LIST,
    };

    if role == Role::Application {
        match log_in_to(sessions::MARK).await? {
            // A proxy may know only the application's database.
            Err(error) if matches!(code(&error), Some(DATABASE_DENIED | NO_SUCH_DATABASE)) => {}
            response => {
                let mut marked = connection(response.map_err(login_error)?);
                marked.require_database().await?;
                return Ok(Box::new(marked));
            }
        }
    }
    Ok(Box::new(connection(log_in_to(&database.name).await?.map_err(login_error)?)))
}

/// Logs in to MySQL at the first of `addresses` that responds, with `default_database` selected. The outer error is an
/// unusable password, and the inner one is that of the connection or the server.
async fn log_in(
    database: &Database,
    default_database: &str,
    addresses: &[SocketAddr],
    credential: &Credential,
    clock: &dyn Clock,
) -> Result<Result<Conn, Error>> {
    let password = str::from_utf8(credential.password.expose())
        .map_err(|_| config("the password is not valid UTF-8"))?;
    // A given CA replaces the built-in ones. The mode `require` encrypts without checking the certificate.
    let tls = SslOpts::default()
        .with_disable_built_in_roots(database.authority.is_some())
        .with_root_certs(database.authority.iter().map(|pem| pem.clone().into()).collect())
        .with_danger_skip_domain_validation(database.accepts_any_name())
        .with_danger_tls_hostname_override(database.accepts_any_name().then_some(ANY_NAME))
        .with_danger_accept_invalid_certs(database.tls == TlsMode::Require);

    let is_encrypted = database.tls != TlsMode::Disable;
    // By default, the client moves to any Unix socket that the server names. Without a handler, it sends no local file.
    let options = OptsBuilder::default()
        .prefer_socket(false)
        .ip_or_hostname(database.host.as_str())
        .ssl_opts(is_encrypted.then_some(tls))
        .enable_cleartext_plugin(is_encrypted)
        .max_allowed_packet(Some(RESPONSE_LIMIT))
        .user(Some(credential.username.as_str()))
        .pass(Some(password))
        .db_name(Some(default_database).filter(|name| !name.is_empty()))
        // A server can ignore the character set of the handshake, and quoting depends on it.
        .init(vec!["SET NAMES utf8mb4, autocommit = 1, wait_timeout = 15"]);

    // The outer error of an attempt is a failure to connect, after which the next address is tried.
    let attempt = |address: SocketAddr| {
        let login =
            Conn::new(options.clone().resolved_ips(Some(vec![address.ip()])).tcp_port(address.port()));
        async {
            match login.await {
                Err(Error::Io(mysql_async::IoError::Io(unreachable))) => Err(Error::from(unreachable)),
                // A server's response is final: another address would count one more failed login.
                response => Ok(response),
            }
        }
    };
    Ok(first_to_connect(addresses, NEXT_ADDRESS, clock, attempt).await.flatten())
}

/// Describes a failed login by its code. The server's own message is not used: it has the user name, which comes
/// from a Secret.
fn login_error(error: Error) -> ProviderError {
    if matches!(error, Error::Driver(DriverError::NoClientSslFlagFromServer)) {
        return no_tls();
    }
    let Some(code) = code(&error) else { return failure(&error) };
    let why = match code {
        1045 | 1698 => "the user or password is wrong",
        DATABASE_DENIED => "the user may not use the database",
        NO_SUCH_DATABASE => "the database does not exist",
        1820 | 1862 => "the password has expired",
        3118 | 3955 | 4150 | 4151 => "the account is locked",
        _ => return failure(&format!("the server did not accept the connection (error {code})")),
    };
    ProviderError::auth(format!("{why} (error {code})"))
}

fn code(error: &Error) -> Option<u16> {
    if let Error::Server(error) = error { Some(error.code) } else { None }
}

fn identifier(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The pattern that matches only the database `name` in a grant.
fn grant_pattern(name: &str) -> String {
    name.replace('\\', r"\\").replace('_', r"\_").replace('%', r"\%")
}

/// Returns `text` as an SQL literal that is the same under every `sql_mode`, and compares byte by byte.
fn literal(text: &str) -> String {
    format!("CAST(X'{}' AS BINARY)", HEXUPPER.encode(text.as_bytes()))
}

/// Hashes `password` as the plugin `mysql_native_password` stores it.
fn native_hash(password: &str) -> String {
    let sha1 = |bytes: &[u8]| digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    format!("*{}", HEXUPPER.encode(sha1(sha1(password.as_bytes()).as_ref()).as_ref()))
}

/// Returns the SQL that follows `IDENTIFIED BY`. MySQL removes a password from what it logs. MariaDB does not, so
/// it gets the hash.
fn secret(password: &str, is_mariadb: bool) -> String {
    if is_mariadb {
        format!("PASSWORD '{}'", native_hash(password))
    } else {
        format!("'{}'", password.replace('\'', "''"))
    }
}

/// Derives a temporary password with which an account is created, locked, before it gets the real one. A policy can
/// forbid an empty one, and also setting the same one twice. The end satisfies the policies that require each class of
/// characters.
fn placeholder(password: &str) -> String {
    HEXUPPER.encode(&digest(&SHA256, password.as_bytes()).as_ref()[..16]) + "_aZ9"
}

impl Drop for Mysql {
    /// Sends `COM_QUIT` if that takes no waiting. By itself, the client would leave a task that has no deadline.
    fn drop(&mut self) {
        if let Some(client) = self.client.take().filter(|_| !std::thread::panicking()) {
            drop(client.disconnect().now_or_never());
        }
    }
}

impl Mysql {
    fn client(&mut self) -> Result<&mut Conn> {
        self.client.as_mut().ok_or_else(|| failure(&"the connection is closed"))
    }

    async fn run(&mut self, statement: &str) -> Result<()> {
        self.client()?.query_drop(statement).await.map_err(|error| failure(&error))
    }

    /// Checks that the connected login may use the application's database, and fails as a login to it would. It
    /// normally does not select that database, because the selected one identifies the session as Coffer's.
    async fn require_database(&mut self) -> Result<()> {
        if self.database.is_empty() {
            return Ok(());
        }
        let name = identifier(&self.database);
        if self.client()?.query_drop(format!("SHOW TABLES FROM {name} LIKE 'coffer'")).await.is_ok() {
            return Ok(());
        }
        self.client()?.query_drop(format!("USE {name}")).await.map_err(login_error)
    }

    /// Runs a query for one number, and returns it from the first row.
    async fn number(&mut self, query: &str) -> Result<Option<u64>> {
        let row = self.client()?.query_first::<Option<u64>, _>(query).await;
        row.map(Option::flatten).map_err(|error| failure(&error))
    }

    async fn is_mariadb(&mut self) -> Result<bool> {
        Ok(self.number("SELECT VERSION() LIKE '%MariaDB%'").await? == Some(1))
    }

    /// The users that have accounts which meet `condition`, and whether all of those are locked.
    async fn locks(&mut self, condition: &str) -> Result<Vec<(String, bool)>> {
        let source = match self.is_mariadb().await? {
            true => {
                "MIN(COALESCE(JSON_CONTAINS(Priv, 'true', '$.account_locked'), 0)) FROM mysql.global_priv"
            }
            false => "MIN(account_locked = 'Y') FROM mysql.user",
        };
        let query = format!("SELECT User, {source} WHERE {condition} GROUP BY User");
        self.client()?.query(query).await.map_err(|error| failure(&error))
    }

    /// Gives an account a password, and leaves it locked.
    async fn set_password(&mut self, command: &str, account: &str, secret: &str) -> Result<()> {
        self.run_secretly(command, &format!("{account} IDENTIFIED BY {secret} ACCOUNT LOCK")).await
    }

    /// Runs a statement that contains a password. The server's message may quote the statement, so an error has
    /// only its code.
    async fn run_secretly(&mut self, command: &str, rest: &str) -> Result<()> {
        let statement = format!("{command} {rest}");
        let Err(error) = self.client()?.query_drop(statement).await else { return Ok(()) };
        match code(&error) {
            // MySQL rejects `CREATE USER IF NOT EXISTS` for the definer of a view, even if that account exists.
            // If it does not exist, the `ALTER USER` that follows fails.
            Some(REFERENCED_AS_DEFINER) if command.starts_with("CREATE") => Ok(()),
            Some(PRIVILEGE_DENIED) => Err(failure(&NEEDS_CREATE_USER)),
            Some(code) => Err(failure(&format!("{command} failed with error {code}"))),
            None => Err(failure(&error)),
        }
    }

    /// Grants `privileges`, or all if there are none, on the databases that match the pattern `database`.
    async fn grant(&mut self, privileges: &[String], database: &str, login: &str) -> Result<()> {
        let statement =
            |privileges: &str| format!("GRANT {privileges} ON {}.* TO {login}", identifier(database));
        if !privileges.is_empty() {
            return self.run(&statement(&privileges.join(", "))).await;
        }
        match self.client()?.query_drop(statement("ALL")).await {
            Err(error) if code(&error) == Some(DATABASE_DENIED) => {
                self.run(&statement(COMMON_PRIVILEGES)).await
            }
            result => result.map_err(|error| failure(&error)),
        }
    }

    async fn kill(&mut self, session: u64) -> Result<()> {
        let is_alive = |error: &Error| code(error) != Some(NO_SUCH_THREAD);
        let Some(error) = self.client()?.query_drop(format!("KILL {session}")).await.err().filter(is_alive)
        else {
            return Ok(());
        };
        if code(&error) == Some(NOT_OWNER_OF_THREAD) {
            for procedure in KILL_PROCEDURES {
                let result = self.client()?.query_drop(format!("CALL {procedure}({session})")).await;
                if !result.as_ref().is_err_and(is_alive) {
                    return Ok(());
                }
            }
        }
        Err(failure(&error))
    }

    /// Reads Coffer's notes of who owns each login, by login name, from the rows of `coffer.logins` that meet
    /// `condition`.
    async fn marks(&mut self, condition: &str) -> Result<BTreeMap<String, String>> {
        let query = format!("SELECT name, mark FROM coffer.logins WHERE {condition}");
        match self.client()?.query::<(String, String), _>(query).await {
            Err(error) if matches!(code(&error), Some(NO_SUCH_DATABASE | NO_SUCH_TABLE)) => {
                Ok(BTreeMap::new())
            }
            result => result.map(BTreeMap::from_iter).map_err(|error| failure(&error)),
        }
    }
}

#[async_trait]
impl Connection for Mysql {
    async fn sessions(&mut self, username: Option<&str>) -> Result<u64> {
        self.count_sessions(username).await
    }

    async fn own_account(&mut self) -> Result<OwnAccount> {
        self.describe_account().await
    }

    async fn begin_watch(&mut self, role: Role) -> Result<Identity> {
        if role == Role::Administrator {
            self.require_all_sessions().await?;
        }
        self.choose_watched_list().await?;
        self.identity().await
    }

    async fn list_sessions(&mut self, users: &BTreeSet<String>) -> Result<Vec<(String, Session)>> {
        self.sessions_of(users).await
    }

    /// Always succeeds: a login has its own grant, without which it could not have selected its database.
    async fn require_membership(&mut self, _: &str, _: &str) -> Result<()> {
        Ok(())
    }

    async fn unshared_rights(&mut self, prefix: &str) -> Result<Vec<String>> {
        let grants = self.further_grants().await?;
        let routines = self.unreadable_routines(prefix).await?;
        Ok(grants.into_iter().chain(routines).collect())
    }

    async fn require_rights(&mut self, _: &str) -> Result<()> {
        // An administrator may be able to write to a replica, but a login from there would not reach the primary.
        if self.number("SELECT @@read_only OR @@innodb_read_only").await? == Some(1) {
            return Err(failure(&"the server is read-only"));
        }

        // Unlike the tables of `information_schema`, this includes the privileges of the active roles.
        let grants: Vec<String> =
            self.client()?.query("SHOW GRANTS").await.map_err(|error| failure(&error))?;
        let mut global = grants.iter().filter_map(|grant| Some(grant.split_once(" ON *.* ")?.0));
        let may_create_users = global.any(|it| it.contains("CREATE USER") || it.contains("ALL PRIVILEGES"));
        if may_create_users {
            return Ok(());
        }

        match self.client()?.query_drop(format!("ALTER USER IF EXISTS {TRIAL_LOGIN} ACCOUNT LOCK")).await {
            Err(error) if code(&error) == Some(PRIVILEGE_DENIED) => Err(config(NEEDS_CREATE_USER)),
            result => result.map_err(|error| failure(&error)),
        }
    }

    async fn lock(&mut self, role: &str) -> Result<()> {
        match self
            .number(&format!("SELECT GET_LOCK(CONCAT('coffer.dev/', CRC32({})), 10)", literal(role)))
            .await?
        {
            Some(1) => Ok(()),
            _ => Err(failure(&"another session is changing the logins")),
        }
    }

    async fn accounts(&mut self, prefix: &str, _: &str) -> Result<Vec<Account>> {
        let has_prefix =
            |column: &str| format!("LEFT(CAST({column} AS BINARY), {}) = {}", prefix.len(), literal(prefix));
        let users = self.locks(&has_prefix("User")).await?;
        let mut marks = self.marks(&has_prefix("name")).await?;

        let account = |(name, is_locked): (String, bool)| Account {
            mark: marks.remove(&name).unwrap_or_default(),
            is_enabled: !is_locked,
            name,
        };
        Ok(users.into_iter().map(account).collect())
    }

    /// Stores Coffer's note of who owns the login `username` in the table `coffer.logins`.
    ///
    /// Replication filters compare the default database for some statements, and the table's database for others. With
    /// `coffer` as both, a replica gets all of these statements or none.
    async fn write_mark(&mut self, username: &str, mark: &str) -> Result<()> {
        self.run("CREATE DATABASE IF NOT EXISTS coffer").await?;
        self.run("USE coffer").await?;
        self.run("CREATE TABLE IF NOT EXISTS logins (name VARBINARY(128) PRIMARY KEY, mark BLOB NOT NULL)")
            .await?;
        self.run(&format!("REPLACE INTO logins VALUES ({}, {})", literal(username), literal(mark))).await?;

        // A replica of the application's database needs its logins too.
        self.run(&format!("USE {}", identifier(&self.database))).await
    }

    /// Does nothing, because the connection commits each statement by itself.
    async fn commit(&mut self) -> Result<()> {
        Ok(())
    }

    async fn enable(&mut self, grant: &Grant<'_>) -> Result<Vec<String>> {
        if grant.progress == Progress::Enabled {
            return Ok(Vec::new());
        }

        let login = format!("{}@'%'", identifier(grant.username));
        let is_mariadb = self.is_mariadb().await?;
        // In a grant, the name of a database is a pattern, unless MySQL has partial revokes.
        let database = match !is_mariadb && self.number("SELECT @@partial_revokes").await? == Some(1) {
            true => self.database.clone(),
            false => grant_pattern(&self.database),
        };
        self.run(PLAIN_QUOTING).await?;

        // No transaction covers accounts, so the mark comes first and the unlocking last.
        self.write_mark(grant.username, &(grant.mark)(Vec::new())).await?;
        // Both statements always run, because a replica can lack an account that the source has, or the reverse.
        let placeholder = secret(&placeholder(grant.password), is_mariadb);
        self.set_password("CREATE USER IF NOT EXISTS", &login, &placeholder).await?;
        self.set_password("ALTER USER", &login, &secret(grant.password, is_mariadb)).await?;
        // On MariaDB, a view fails if its definer has its rights only through a role.
        self.grant(grant.privileges, &database, &login).await?;
        let tls = if grant.requires_tls { " REQUIRE SSL" } else { "" };
        self.run(&format!("ALTER USER {login}{tls} ACCOUNT UNLOCK")).await?;
        Ok(Vec::new())
    }

    async fn disable(&mut self, username: &str) -> Result<()> {
        self.run(&format!("ALTER USER IF EXISTS {}@'%' ACCOUNT LOCK", identifier(username))).await?;

        // `IF EXISTS` is for replicas. It also hides a changed host, and on MariaDB any other failure.
        match self.locks(&format!("User = {} AND Host = '%'", literal(username))).await?.first() {
            Some((_, true)) => Ok(()),
            Some((_, false)) => Err(failure(&format!("the server did not lock the login {username:?}"))),
            None => Err(failure(&format!("the login {username:?} no longer has the host %"))),
        }
    }

    async fn end_sessions(&mut self, username: &str) -> Result<()> {
        let rows = self.session_rows(Some(username)).await?;
        let mut last = 0;
        while let Some(id) = self.number(&format!("SELECT MIN(ID) {rows} AND ID > {last}")).await? {
            self.kill(id).await?;
            last = id;
        }
        Ok(())
    }

    fn with_two_passwords(self: Box<Self>) -> Option<Box<dyn TwoPasswords>> {
        Some(self)
    }
}
