//! The flags of `coffer setup`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use coffer_setup::{Choices, Engine, TlsMode};

/// `coffer setup`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Changes nothing. The manifests go to standard output, and contain no secret value.\n\
    What to do before applying them goes to standard error. The engine, host, port, database\n\
    and user default to what the Secret and the variables of its consumers show.\n\n\
    Exit codes: 0 the manifests are printed, 1 a workload has to change first, or a key cannot be\n\
    rotated, 2 a flag is missing, 4 the workloads could not be checked."
)]
pub(crate) struct Setup {
    /// The Secret with the present login, or the ExternalSecret that writes it
    #[arg(value_name = "secret/NAME|es/NAME", required = true, num_args = 1..=2)]
    pub(crate) target: Vec<String>,

    /// Secret with the username and password of the account that manages logins [default: NAME-admin]
    #[arg(long, value_name = "NAME")]
    pub(crate) admin_secret: Option<String>,

    /// Kind of server
    #[arg(long)]
    pub(crate) engine: Option<Engine>,

    /// Name or address of the primary server, as the operator reaches it
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) host: Option<String>,

    /// Port of the server
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: Option<u16>,

    /// The application's database
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) database: Option<String>,

    /// The user that the application logs in as now, or that its access key belongs to
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) user: Option<String>,

    /// How the operator's connections are protected [default: as the application's, or verify-full]
    #[arg(long, value_name = "MODE")]
    pub(crate) tls_mode: Option<TlsMode>,

    /// The key with the password, with a URL that contains it, or with the secret of an access key
    #[arg(long, value_name = "KEY")]
    pub(crate) password_key: Option<String>,

    /// A key that keeps its value although it contains the login; can be repeated
    #[arg(long, value_name = "KEY")]
    pub(crate) keep_key: Vec<String>,

    /// On MySQL, create two logins that take turns, and leave the present account alone
    #[arg(long)]
    pub(crate) role: bool,
    /// On PostgreSQL, keep the user name and replace its password; logins fail until the pods have restarted
    #[arg(long, conflicts_with = "role")]
    pub(crate) in_place: bool,
}

impl Setup {
    pub(super) fn choices(&self) -> Choices {
        Choices {
            admin_secret: self.admin_secret.clone(),
            engine: self.engine,
            host: self.host.clone(),
            port: self.port,
            database: self.database.clone(),
            user: self.user.clone(),
            tls_mode: self.tls_mode,
            password_key: self.password_key.clone(),
            keep_key: self.keep_key.clone(),
            role: self.role,
            in_place: self.in_place,
        }
    }
}
