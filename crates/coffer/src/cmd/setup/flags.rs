//! The flags of `coffer setup`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use coffer_setup::{Choices, Engine, NamedServer, TlsMode};

/// The arguments that describe one Secret.
const ONE_SECRET: [&str; 11] = [
    "target",
    "engine",
    "host",
    "port",
    "database",
    "user",
    "password_key",
    "keep_key",
    "role",
    "privileges",
    "in_place",
];

/// `coffer setup`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "Changes nothing. The manifests go to standard output, and contain no secret value.\n\
    What to do before applying them goes to standard error. The engine, host, port, database\n\
    and user default to what the Secret and the variables of its consumers show.\n\
    With --output-dir, it writes the files for all logins of the namespace or the cluster.\n\n\
    Exit codes: 0 the manifests are printed, 1 a workload has to change first, or a credential or\n\
    one of its copies is left out, 2 a flag is missing, 4 the workloads could not be checked."
)]
pub(crate) struct Setup {
    /// The Secret with the present login, or the ExternalSecret that writes it
    #[arg(value_name = "secret/NAME|es/NAME", required_unless_present = "output_dir", num_args = 1..=2)]
    pub(crate) target: Vec<String>,

    /// Write the files for all logins of the namespace into this directory; no file is overwritten
    #[arg(long, value_name = "DIR", conflicts_with_all = ONE_SECRET)]
    pub(crate) output_dir: Option<PathBuf>,

    /// With --output-dir, set up the whole cluster
    #[arg(short = 'A', long, requires = "output_dir", conflicts_with_all = ["target", "copies_in", "admin_secret"])]
    pub(crate) all_namespaces: bool,

    /// Other namespaces whose copies of the login get manifests too
    #[arg(long, value_name = "NAMESPACE", value_delimiter = ',', value_parser = namespace)]
    pub(crate) copies_in: Vec<String>,

    /// A database server of yours: passwords are tried there, and its administrator stays in the operator's namespace.
    /// Add =HOST:PORT if you reach it through a tunnel; can be repeated
    #[arg(long = "server", value_name = "HOST[:PORT]", id = "named_server")]
    pub(crate) servers: Vec<NamedServer>,

    /// The namespace for the administrators of those servers [default: that of the running operator]
    #[arg(long, value_name = "NAMESPACE", requires = "named_server", value_parser = namespace)]
    pub(crate) operator_namespace: Option<String>,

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

    /// How the operator's connections are protected; --server selects verify-full if the server has TLS
    /// [default: as the application's, or verify-full]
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

    /// What those logins are granted on the database, such as SELECT,INSERT or ALL [default: with --server, what the
    /// present account has]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(crate) privileges: Vec<String>,

    /// On PostgreSQL, keep the user name and replace its password; logins fail until the pods have restarted
    #[arg(long, conflicts_with = "role")]
    pub(crate) in_place: bool,
}

impl Setup {
    /// Whether an administrator of a named server would be in the operator's namespace.
    pub(super) fn needs_operator_namespace(&self) -> bool {
        self.admin_secret.is_none() && !self.in_place
    }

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
            privileges: self.privileges.clone(),
        }
    }
}

fn namespace(text: &str) -> Result<String, &'static str> {
    let is_name = coffer_inventory::input::is_name(text) && !text.contains(['.', '_']);
    if is_name { Ok(text.to_owned()) } else { Err("expected the name of a namespace") }
}
