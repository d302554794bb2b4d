//! A connection to PostgreSQL. The mark of a login is the comment on its role.

mod sessions;
mod user;

use std::collections::BTreeSet;
use std::error::Error as _;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use async_trait::async_trait;
use coffer_http::tls::{Trust, client_config};
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Fuse};
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tokio::io::{AsyncRead, Join, ReadBuf};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio_postgres::config::SslMode;
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::settings::copy::copy;
use super::sql::{
    Account, Connection, Database, Grant, Identity, OnePassword, PasswordFormat, Progress, RESPONSE_LIMIT,
    Role, TRIAL_LOGIN, TlsMode, failure, no_tls,
};
use super::{Credential, OwnAccount, Session};
use crate::contract::{ProviderError, Result, config};

/// The statement that restricts the search path. Without it, the owner of a database could have its own functions
/// and operators run as the administrator.
const SEARCH_PATH: &str = "SET LOCAL search_path = pg_catalog, pg_temp";

/// The `application_name` of Coffer's connections to PostgreSQL, so that no operator counts them as an application's
/// sessions.
const APPLICATION: &str = "coffer";

/// The SQLSTATEs, or their classes, of failures that say nothing about the statement: the connection, a deadlock,
/// resources, a lock, a cancellation, the system, and a concurrent update.
const TRANSIENT: [&str; 7] = ["08", "40", "53", "55P03", "57", "58", "XX"];

/// For each major version, the first release in which `DISCARD ALL` keeps the `role` that is set on a login.
const KEEPS_ROLE: [u32; 6] = [120_022, 130_018, 140_015, 150_010, 160_006, 170_002];

/// Why a statement has failed that PostgreSQL may reject without aborting the transaction.
pub(super) enum Failure {
    /// The server does not accept the statement, with this SQLSTATE. The transaction continues.
    Rejected(String),
    Other(ProviderError),
}

impl From<ProviderError> for Failure {
    fn from(error: ProviderError) -> Self {
        Self::Other(error)
    }
}

type Rows = Vec<Vec<String>>;

pub(super) struct Postgresql {
    /// `None` only while it is dropped.
    client: Option<Client>,
    /// The future that does the client's I/O. It is polled with each query, because as a task of its own it could
    /// outlive the deadline.
    driver: Fuse<BoxFuture<'static, Result<(), Error>>>,
    /// The bytes received from the server so far. The connection fails once they exceed [`RESPONSE_LIMIT`].
    received: Arc<AtomicUsize>,
}

pub(super) async fn connect(
    database: &Database,
    addresses: &[SocketAddr],
    credential: &Credential,
    clock: &dyn Clock,
) -> Result<Box<dyn Connection>> {
    let trust = match database.tls {
        TlsMode::Require => Ok(Trust::insecure()),
        _ if database.accepts_any_name() => {
            Trust::new(database.authority.as_deref()).map(Trust::with_any_name)
        }
        _ => Trust::new(database.authority.as_deref()),
    };
    let tls =
        trust.and_then(|trust| client_config(trust, None)).map_err(|error| config(error.to_string()))?;
    let Ok(tls) = MakeTlsConnect::<Join<Guarded, OwnedWriteHalf>>::make_tls_connect(
        &mut MakeRustlsConnect::new(tls),
        &database.host,
    );

    let mut settings = Config::new();
    settings
        .user(credential.username.as_str())
        .password(credential.password.expose())
        .dbname(database.name.as_str())
        .application_name(APPLICATION)
        .ssl_mode(if database.tls == TlsMode::Disable { SslMode::Disable } else { SslMode::Require });

    let (inner, writer) =
        coffer_http::dial::connect(addresses, clock).await.map_err(|error| failure(&error))?.into_split();
    let received = Arc::<AtomicUsize>::default();
    let stream = tokio::io::join(Guarded { inner, start: Vec::new(), received: received.clone() }, writer);
    let (client, driver) = settings.connect_raw(stream, tls).await.map_err(login_error)?;
    Ok(Box::new(Postgresql { client: Some(client), driver: driver.boxed().fuse(), received }))
}

/// Describes a failed login by its SQLSTATE. The server's own message is not used: it has the user name, which
/// comes from a Secret.
fn login_error(error: Error) -> ProviderError {
    // The client has no type for this error.
    if error.source().is_some_and(|it| it.to_string() == "server does not support TLS") {
        return no_tls();
    }
    let Some(code) = error.code().map(|it| it.code()) else { return statement_error(error) };
    let why = match code {
        "28P01" => "the user or password is wrong",
        // PgBouncer has this code for all of its errors.
        "08P01" if error.as_db_error().is_some_and(|it| it.message().contains("authentication failed")) => {
            "the pooler has rejected the user or password"
        }
        "28000" => "the user is unknown, disabled, or not admitted by pg_hba.conf",
        "3D000" => "the database does not exist",
        "42501" => "the user may not connect to the database",
        _ => return failure(&format!("the server did not accept the connection (SQLSTATE {code:.5})")),
    };
    ProviderError::auth(format!("{why} (SQLSTATE {code})"))
}

fn statement_error(error: Error) -> ProviderError {
    match (error.as_db_error(), error.source()) {
        (Some(error), _) => {
            let detail = error.detail().filter(|_| *error.code() == SqlState::INSUFFICIENT_PRIVILEGE);
            let detail = detail.map(|it| format!(": {}", it.trim_end_matches('.'))).unwrap_or_default();
            failure(&format!("{} (SQLSTATE {}){detail}", error.message(), error.code().code()))
        }
        (None, Some(cause)) => failure(&format!("{error}: {cause}")),
        (None, None) => failure(&error),
    }
}

/// Collects the rows of a response. A null becomes an empty string.
fn rows_of(messages: &[SimpleQueryMessage]) -> Result<Rows> {
    let mut rows = Vec::new();
    for message in messages {
        if let SimpleQueryMessage::Row(row) = message {
            let cells = (0..row.len()).map(|index| row.try_get(index).map_err(statement_error));
            let cells = cells.map(|cell| cell.map(|it| it.unwrap_or_default().to_owned()));
            rows.push(cells.collect::<Result<_>>()?);
        }
    }
    Ok(rows)
}

impl Postgresql {
    /// Sends statements. The outer error is a broken connection, and the inner result is the server's response.
    async fn send(&mut self, statements: &str) -> Result<Result<Vec<SimpleQueryMessage>, Error>> {
        let closed = || failure(&"the server closed the connection");
        let client = self.client.as_ref().ok_or_else(closed)?;
        tokio::select! {
            biased;
            response = client.simple_query(statements) => Ok(response),
            end = &mut self.driver => Err(end.err().map_or_else(closed, statement_error)),
        }
    }

    pub(super) async fn rows(&mut self, statements: &str) -> Result<Rows> {
        let response = self.send(&format!("{SEARCH_PATH}; {statements}")).await?;
        rows_of(&response.map_err(statement_error)?)
    }

    /// Runs statements and returns the first row, which is empty if there is none.
    async fn run(&mut self, statements: &str) -> Result<Vec<String>> {
        Ok(self.rows(statements).await?.into_iter().next().unwrap_or_default())
    }

    /// Runs `statement` with the clause that sets `password`.
    async fn run_with_password(
        &mut self,
        statement: &str,
        password: &str,
        format: PasswordFormat,
    ) -> Result<()> {
        let secret = escape_literal(&match format {
            // The server logs a statement that fails, so it gets no password.
            PasswordFormat::Hash => postgres_protocol::password::scram_sha_256(password.as_bytes()),
            PasswordFormat::Plain => password.to_owned(),
        });
        let result = self.run(&format!("{statement} PASSWORD {secret}")).await;
        result.map(drop).map_err(|error| failure(&error.to_string().replace(password, "<password>")))
    }

    /// Grants `role` to `login`, and explains a denial. From version 16 on, only a superuser can give anybody the
    /// right to grant a managed server's first user.
    async fn grant_role(&mut self, role: &str, login: &str) -> Result<()> {
        match self.send(&format!("{SEARCH_PATH}; GRANT {role} TO {login}")).await? {
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {
                Err(ProviderError::retryable(format!(
                    "{}. If nobody may grant that role, as with a managed server's first user, give its objects to a new \
                 role: see \"The server's first user\" in docs/rotation/managed-databases.md",
                    statement_error(error)
                )))
            }
            response => response.map(drop).map_err(statement_error),
        }
    }

    /// Makes the current user an administrator of `login` on a server before version 16. From that version on, only
    /// the administrators of a role can change it. The server then makes its creator one, but an upgrade does not.
    async fn keep_administering(&mut self, login: &str) -> Result<()> {
        if self.run("SELECT current_setting('server_version_num')::int < 160000").await? != ["t"] {
            return Ok(());
        }
        match self.attempt(&format!("GRANT {login} TO CURRENT_USER WITH ADMIN OPTION")).await {
            // A role that is its own administrator cannot be a member of its member.
            Ok(_) | Err(Failure::Rejected(_)) => Ok(()),
            Err(Failure::Other(error)) => Err(error),
        }
    }

    /// Removes what has ended an earlier use of the login's name, and would end this one too: a `VALID UNTIL` that has
    /// passed, and a connection limit of 0. Returns warnings about the limits that remain.
    async fn lift_earlier_bans(&mut self, username: &str) -> Result<Vec<String>> {
        let query = format!(
            "SELECT rolvaliduntil <= now(), rolconnlimit = 0, \
             CASE WHEN now() < rolvaliduntil AND isfinite(rolvaliduntil) THEN rolvaliduntil END \
             FROM pg_roles WHERE rolname = {}",
            escape_literal(username)
        );
        let row = self.run(&query).await?;
        let [has_expired, is_shut_out, future_expiry] = row.as_slice() else { return Ok(Vec::new()) };

        // A date in the future may be the server's policy, so it stays.
        let mut warnings = Vec::new();
        if !future_expiry.is_empty() {
            warnings.push(format!(
                "the login {username:?} stops working at {future_expiry:.40} because of its VALID UNTIL, unless it is \
                 replaced before then"
            ));
        }

        // Each is changed only if it is set, because some clients cannot decode an infinite date.
        let bans = [(has_expired, "VALID UNTIL 'infinity'"), (is_shut_out, "CONNECTION LIMIT -1")];
        for (_, remedy) in bans.into_iter().filter(|(is_set, _)| *is_set == "t") {
            let statement = format!("ALTER ROLE {} {remedy}", escape_identifier(username));
            match self.attempt(&statement).await {
                Ok(_) => {}
                // The check of the login decides whether it works all the same.
                Err(Failure::Rejected(code)) => warnings.push(format!(
                    "the login {username:?} may be unable to connect, because the server has rejected {statement} \
                     (SQLSTATE {code})"
                )),
                Err(Failure::Other(error)) => return Err(error),
            }
        }
        Ok(warnings)
    }

    /// Returns warnings about how a new PostgreSQL login falls short of its role: it lacks `REPLICATION`, or this
    /// server version drops its role at `DISCARD ALL`.
    async fn differences(&mut self, Grant { username, role, .. }: &Grant<'_>) -> Result<Vec<String>> {
        // A session has the other attributes of the role that it acts as.
        let query = format!(
            "SELECT r.rolreplication AND NOT l.rolreplication, current_setting('server_version_num') \
             FROM pg_roles r, pg_roles l WHERE r.rolname = {} AND l.rolname = {}",
            escape_literal(role),
            escape_literal(username)
        );
        let row = self.run(&query).await?;
        let [lacks_replication, version] = row.as_slice() else { return Ok(Vec::new()) };

        let mut warnings = Vec::new();
        if lacks_replication == "t" {
            warnings.push(format!(
                "the login {username:?} cannot replicate, because it does not inherit the attribute REPLICATION of its \
                 role. As a superuser, run: ALTER ROLE {} REPLICATION",
                escape_identifier(username)
            ));
        }
        let forgets_role = |version: u32| {
            KEEPS_ROLE
                .iter()
                .find(|it| version / 10_000 <= **it / 10_000)
                .is_some_and(|fixed| version < *fixed)
        };
        if version.parse().is_ok_and(forgets_role) {
            warnings.push(format!(
                "on this version of PostgreSQL, the login {username:?} stops acting as its role after DISCARD ALL, which \
                 poolers send. Its successor cannot use the tables that it then creates. Install the latest minor release"
            ));
        }
        Ok(warnings)
    }

    /// Runs a statement whose rejection does not abort the open transaction.
    pub(super) async fn attempt(&mut self, statement: &str) -> Result<Rows, Failure> {
        let statements = format!("{SEARCH_PATH}; SAVEPOINT attempt; {statement}; RELEASE attempt");
        let error = match self.send(&statements).await? {
            Ok(messages) => return Ok(rows_of(&messages)?),
            Err(error) => error,
        };

        let code = error.code().map(|it| it.code().chars().take(5).collect::<String>());
        let Some(code) = code.filter(|code| !TRANSIENT.iter().any(|it| code.starts_with(it))) else {
            return Err(statement_error(error).into());
        };
        self.send("ROLLBACK TO attempt; RELEASE attempt").await?.map_err(statement_error)?;
        Err(Failure::Rejected(code))
    }
}

impl Drop for Postgresql {
    /// Sends `Terminate` if that takes no waiting, so that the server logs no broken connection.
    fn drop(&mut self) {
        self.client = None;
        if !std::thread::panicking() {
            drop((&mut self.driver).now_or_never());
        }
    }
}

#[async_trait]
impl Connection for Postgresql {
    async fn sessions(&mut self, username: Option<&str>) -> Result<u64> {
        let user = username.map_or_else(|| "session_user".to_owned(), escape_literal);
        let row = self.run(&sessions::count_query(&user)).await?;
        row.first()
            .and_then(|it| it.parse().ok())
            .ok_or_else(|| failure(&"the server did not count the sessions"))
    }

    /// Identifies the server and the user before sessions are watched. It needs no privilege, because every user sees
    /// the process ID, the user and the application of every session.
    async fn own_account(&mut self) -> Result<OwnAccount> {
        let row = self.run("SELECT rolname, rolsuper FROM pg_roles WHERE rolname = session_user").await?;
        let [name, is_superuser] =
            <[String; 2]>::try_from(row).map_err(|_| failure(&"the server did not describe the user"))?;
        Ok(OwnAccount { name, is_superuser: is_superuser == "t", ..OwnAccount::default() })
    }

    async fn begin_watch(&mut self, _: Role) -> Result<Identity> {
        let row = self.run("SELECT extract(epoch FROM pg_postmaster_start_time()), session_user").await?;
        let [server, user] = row.try_into().map_err(|_| failure(&"the server did not identify itself"))?;
        Ok(Identity { server, user })
    }

    async fn list_sessions(&mut self, users: &BTreeSet<String>) -> Result<Vec<(String, Session)>> {
        // A watch keeps its connection, so the limit is for each list.
        self.received.store(0, Ordering::Relaxed);
        sessions::parse(self.rows(&sessions::list_query(users)).await?)
    }

    async fn require_membership(&mut self, username: &str, role: &str) -> Result<()> {
        // A pooler can run every session as a user of its own, whose roles say nothing about the login.
        let query = format!(
            "SELECT pg_has_role(session_user, oid, 'MEMBER') FROM pg_roles WHERE rolname = {} AND session_user = {}",
            escape_literal(role),
            escape_literal(username)
        );

        if self.rows(&query).await? == [["f"]] {
            return Err(ProviderError::auth(format!(
                "the login is no longer a member of the role {role:?}, so it has lost that role's rights"
            )));
        }
        Ok(())
    }

    /// Returns no warning: every login acts as the role, and [`copy`] reports the settings that differ.
    async fn unshared_rights(&mut self, _: &str) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    async fn require_rights(&mut self, role: &str) -> Result<()> {
        let query = format!(
            "SELECT NOT current_setting('transaction_read_only')::bool AND (own.rolsuper OR own.rolcreaterole \
             AND NOT wanted.rolsuper AND (current_setting('server_version_num')::int < 160000 \
             OR pg_has_role(wanted.oid, 'MEMBER WITH ADMIN OPTION'))) \
             FROM pg_roles own, pg_roles wanted WHERE own.rolname = current_user AND wanted.rolname = {}",
            escape_literal(role)
        );
        if self.run(&query).await? == ["t"] {
            return Ok(());
        }

        let role = escape_identifier(role);
        let trial = format!(
            "BEGIN; {SEARCH_PATH}; CREATE ROLE {TRIAL_LOGIN}; GRANT {role} TO {TRIAL_LOGIN}; ROLLBACK"
        );
        let Err(error) = self.send(&trial).await? else { return Ok(()) };
        // A server that is only read-only may be in the middle of a failover.
        let lasting = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_OBJECT];
        let is_lasting = error.code().is_some_and(|code| lasting.contains(code));
        let error = statement_error(error).context("the administrator cannot create a login");
        Err(if is_lasting { config(error.to_string()) } else { error })
    }

    async fn lock(&mut self, role: &str) -> Result<()> {
        let role = escape_literal(role);
        // A stricter isolation would read the logins as they were before the wait.
        let statements = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL lock_timeout = '10s'; \
             SET LOCAL idle_in_transaction_session_timeout = '15s'; \
             SELECT pg_advisory_xact_lock(hashtext('coffer.dev'), hashtext({role}))"
        );
        self.run(&statements).await.map(drop)
    }

    async fn accounts(&mut self, prefix: &str, wanted: &str) -> Result<Vec<Account>> {
        let query = format!(
            "SELECT rolname, rolcanlogin, CASE WHEN rolcanlogin OR strpos(mark, {}) > 0 THEN mark END \
             FROM pg_roles, shobj_description(oid, 'pg_authid') mark WHERE strpos(rolname::text, {}) = 1",
            escape_literal(wanted),
            escape_literal(prefix)
        );
        let rows = self.rows(&query).await?.into_iter().filter_map(|row| <[String; 3]>::try_from(row).ok());
        Ok(rows.map(|[name, can_login, mark]| Account { name, is_enabled: can_login != "f", mark }).collect())
    }

    async fn write_mark(&mut self, username: &str, mark: &str) -> Result<()> {
        let statement =
            format!("COMMENT ON ROLE {} IS {}", escape_identifier(username), escape_literal(mark));
        self.run(&statement).await.map(drop)
    }

    async fn commit(&mut self) -> Result<()> {
        self.run("COMMIT").await.map(drop)
    }

    async fn enable(&mut self, grant: &Grant<'_>) -> Result<Vec<String>> {
        let login = escape_identifier(grant.username);
        let role = escape_identifier(grant.role);
        if grant.progress != Progress::Enabled {
            let verb = if grant.progress == Progress::Absent { "CREATE" } else { "ALTER" };
            self.run_with_password(
                &format!("{verb} ROLE {login} LOGIN"),
                grant.password,
                grant.password_format,
            )
            .await?;
        }

        // A repeated attempt does all of this again, because any of it may be why the login has failed its check.
        self.grant_role(&role, &login).await?;
        self.keep_administering(&login).await?;
        let remaining_limits = self.lift_earlier_bans(grant.username).await?;
        self.run(&format!("ALTER ROLE {login} SET role = {role}")).await?;
        let mut report = copy(self, grant).await?;
        report.warnings.extend(remaining_limits);
        report.warnings.extend(self.differences(grant).await?);

        self.write_mark(grant.username, &(grant.mark)(report.copied)).await?;
        self.commit().await?;
        Ok(report.warnings)
    }

    async fn disable(&mut self, username: &str) -> Result<()> {
        self.run(&format!("ALTER ROLE {} NOLOGIN; COMMIT", escape_identifier(username))).await.map(drop)
    }

    async fn end_sessions(&mut self, username: &str) -> Result<()> {
        let name = escape_literal(username);
        let query = format!(
            "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE usename = {name} AND pid <> pg_backend_pid()"
        );
        self.run(&query).await.map(drop)
    }

    async fn remove_password(&mut self, role: &str) -> Result<()> {
        self.run(&format!("ALTER ROLE {} PASSWORD NULL", escape_identifier(role))).await.map(drop)
    }

    async fn end_own_password(&mut self) -> Result<()> {
        self.run("SET LOCAL ROLE NONE; ALTER ROLE SESSION_USER PASSWORD NULL").await?;
        let query = "SET LOCAL ROLE NONE; SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
                     WHERE usename = session_user AND pid <> pg_backend_pid()";
        self.run(query).await.map(drop)
    }

    fn with_one_password(self: Box<Self>) -> Option<Box<dyn OnePassword>> {
        Some(self)
    }
}

/// A reader that limits what the server sends, and fails on a request for a plaintext password, which the client
/// would obey. It is below TLS, so it sees that request only on an unencrypted connection.
struct Guarded {
    inner: OwnedReadHalf,
    /// The first nine bytes from the server: the tag, the length and the authentication method of its first message.
    start: Vec<u8>,
    received: Arc<AtomicUsize>,
}

impl AsyncRead for Guarded {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, start, received } = self.get_mut();
        let before = buffer.filled().len();
        ready!(Pin::new(inner).poll_read(context, buffer))?;
        let new = &buffer.filled()[before..];

        start.extend(new.iter().take(9_usize.saturating_sub(start.len())));
        let length = received.fetch_add(new.len(), Ordering::Relaxed) + new.len();
        let why = match start[..] {
            [b'R', _, _, _, _, 0, 0, 0, 3] => "the server asks for a plaintext password without TLS",
            _ if RESPONSE_LIMIT < length => "the server sent more than 1 MiB",
            _ => return Poll::Ready(Ok(())),
        };
        buffer.set_filled(before);
        Poll::Ready(Err(io::Error::other(why)))
    }
}
