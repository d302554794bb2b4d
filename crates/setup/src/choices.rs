//! What a person has chosen. Whatever is not given follows from the Secret and its consumers.

use clap::ValueEnum;
use coffer_inventory::input::is_name;

use coffer_types::user_error::UserError;

use crate::application::Application;
use crate::engine::Engine;

/// The choices for one Secret, which are named after the flags of `coffer setup`.
#[derive(Debug, Clone, Default)]
pub struct Choices {
    /// Secret with the username and password of the account that manages logins [default: NAME-admin]
    pub admin_secret: Option<String>,
    /// Kind of server
    pub engine: Option<Engine>,
    /// Name or address of the primary server, as the operator reaches it
    pub host: Option<String>,
    /// Port of the server
    pub port: Option<u16>,
    /// The application's database
    pub database: Option<String>,
    /// The user that the application logs in as now
    pub user: Option<String>,
    /// How the operator's connections are protected [default: as the application's, or verify-full]
    pub tls_mode: Option<TlsMode>,
    /// The key with the database's password, or with a URL that contains it
    pub password_key: Option<String>,
    /// A key that keeps its value although it contains the login; can be repeated
    pub keep_key: Vec<String>,
    /// On MySQL, create two logins that take turns, and leave the present account alone
    pub role: bool,
    /// On PostgreSQL, keep the user name and replace its password; logins fail until the pods have restarted
    pub in_place: bool,
    /// On MySQL, what two logins are granted on the database [default: what the present account has]
    pub privileges: Vec<String>,
}

/// How the operator's connections are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum TlsMode {
    /// Encrypted, with a certificate for the host
    VerifyFull,
    /// Encrypted, with a certificate for any name from the CA in ConfigMap NAME-ca
    VerifyCa,
    /// Encrypted, with any certificate
    Require,
    /// Not encrypted
    Disable,
}

impl Choices {
    /// The same choices for the password in `key` of another Secret.
    pub(super) fn with_key(&self, key: &str) -> Self {
        Self { password_key: Some(key.to_owned()), keep_key: Vec::new(), ..self.clone() }
    }

    /// Fails for a flag that names something that cannot exist, so that a typing mistake does not reach the manifests.
    pub fn check(&self, application: &Application) -> Result<(), UserError> {
        if let Some(key) = self.keep_key.iter().find(|it| !application.secret.data.contains_key(*it)) {
            let message = format!("--keep-key: Secret {} has no key {key:?}", application.name());
            return Err(UserError::usage(message).next(application.list_keys()));
        }
        let is_privilege =
            |text: &String| !text.is_empty() && text.chars().all(|it| it.is_ascii_alphabetic() || it == ' ');
        if !self.privileges.iter().all(is_privilege) {
            return Err(UserError::usage("--privileges takes names such as SELECT,INSERT or ALL"));
        }
        if self.user.iter().chain(&self.database).any(|it| it.contains(char::is_control)) {
            return Err(UserError::usage("--user and --database take no control character"));
        }
        match &self.admin_secret {
            Some(name) if !is_name(name) => {
                Err(UserError::usage(format!("--admin-secret: {name:?} is no name")))
            }
            Some(name) if name == application.name() && self.role => Err(UserError::usage(
                "with --role, --admin-secret must name another Secret, because a rotation replaces the login in this one",
            )),
            _ => Ok(()),
        }
    }
}
