//! The flags of `coffer kms-plugin`.

use std::path::PathBuf;

use clap::Args;

use crate::flags::go::ListenAddress;

/// The flags that name a backend of `coffer kms-plugin`.
#[cfg(feature = "pkcs11")]
const BACKENDS: [&str; 3] = ["key_file", "transit_address", "pkcs11_module"];
#[cfg(not(feature = "pkcs11"))]
const BACKENDS: [&str; 2] = ["key_file", "transit_address"];

/// `coffer kms-plugin`.
#[derive(Debug, Clone, Args)]
#[command(group = clap::ArgGroup::new("backend").required(true).args(BACKENDS))]
#[command(group = clap::ArgGroup::new("login").args(["transit_token_file", "transit_role_id_file"]))]
pub(crate) struct KmsPlugin {
    /// Socket to listen on; its directory is created if needed. unix:///@NAME is an abstract socket, which Kubernetes 1.29 to 1.31 need and only the plugin's UID may call
    #[arg(long, value_name = "unix://PATH", default_value = "unix:///run/coffer/kms.sock")]
    pub(crate) listen: String,

    /// Address of /healthz, /readyz and /metrics; 0 disables them. With an address, the plugin also starts while its backend fails
    #[arg(long, value_name = "ADDR", default_value = "0")]
    pub(crate) healthz_addr: ListenAddress,

    /// Key file, with lines of NAME: BASE64 (32 bytes); the first is the write key. To rotate, add a key as the last line on every node, and only then move it to the top; servers notice within a minute
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,

    /// Address of the OpenBao or Vault transit engine
    #[arg(long, value_name = "URL", requires = "transit_key", requires = "login")]
    pub(crate) transit_address: Option<String>,

    /// Name of the transit key
    #[arg(long, value_name = "KEY", requires = "transit_address")]
    pub(crate) transit_key: Option<String>,

    /// Mount path of the transit engine
    #[arg(long, value_name = "PATH", default_value = "transit")]
    pub(crate) transit_mount: String,

    /// File with the token; reloaded when the token is rejected or about to end
    #[arg(long, value_name = "FILE", requires = "transit_address")]
    pub(crate) transit_token_file: Option<PathBuf>,

    /// File with the role ID of an AppRole, to log in with instead of a token
    #[arg(long, value_name = "FILE", requires_all = ["transit_address", "transit_secret_id_file"])]
    pub(crate) transit_role_id_file: Option<PathBuf>,

    /// File with the AppRole's secret ID; reloaded for each login
    #[arg(
        long,
        value_name = "FILE",
        requires = "transit_role_id_file",
        conflicts_with = "transit_token_file"
    )]
    pub(crate) transit_secret_id_file: Option<PathBuf>,

    /// Mount path of the AppRole auth method
    #[arg(long, value_name = "PATH", default_value = "approle")]
    pub(crate) transit_approle_mount: String,

    /// Namespace of OpenBao or Vault
    #[arg(long, value_name = "NAMESPACE", requires = "transit_address")]
    pub(crate) transit_namespace: Option<String>,

    /// Certificate authority of OpenBao or Vault; defaults to the system roots
    #[arg(long, value_name = "FILE", requires = "transit_address")]
    pub(crate) transit_ca_file: Option<PathBuf>,

    #[cfg(feature = "pkcs11")]
    #[command(flatten)]
    pub(crate) pkcs11: Pkcs11Flags,
}

/// A token behind PKCS#11.
#[cfg(feature = "pkcs11")]
#[derive(Debug, Clone, Args)]
pub(crate) struct Pkcs11Flags {
    /// PKCS#11 library of the token that holds the key
    #[arg(long, value_name = "FILE", requires_all = ["pkcs11_token", "pkcs11_key", "pkcs11_pin_file"])]
    pub(crate) pkcs11_module: Option<PathBuf>,

    /// Label of the token
    #[arg(long, value_name = "LABEL", requires = "pkcs11_module")]
    pub(crate) pkcs11_token: Option<String>,

    /// Label of the AES keys. The largest ID is the write key: create another key to rotate
    #[arg(long, value_name = "LABEL", requires = "pkcs11_module")]
    pub(crate) pkcs11_key: Option<String>,

    /// File with the PIN; a rejected PIN is not retried
    #[arg(long, value_name = "FILE", requires = "pkcs11_module")]
    pub(crate) pkcs11_pin_file: Option<PathBuf>,
}
