//! `EncryptionConfiguration`: which providers encrypt which resources at rest.
//!
//! [`parse`] turns bytes into a validated configuration, and [`Transformers::build`] turns that into the
//! transformers that a store uses. [`generate`] creates the first configuration of a new installation.

mod build;
mod decode;
mod generate;
mod in_use;
mod kms;
pub mod reload;
mod resource;
mod validate;

pub use build::Transformers;
use coffer_types::SecretBytes;
use coffer_types::codec::{json, yaml};
use coffer_types::encoding::to_utf8;
pub use generate::generate;
pub use in_use::{ShownKey, ShownProvider, ShownRule};
pub use kms::{KMS_V1_DEPRECATED, KmsPlugins, Unconnected};
pub use resource::GroupResource;

use crate::{ConfigError, Problem};

/// Assigns encryption providers to resources.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EncryptionConfiguration {
    /// The rules, in the order of the file. An earlier rule takes precedence.
    pub resources: Vec<ResourceRule>,
}

/// A list of resources and the providers that encrypt them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ResourceRule {
    /// The names of the resources, such as `secrets`, `deployments.apps`, `*.apps`, `*.` or `*.*`.
    pub resources: Vec<String>,
    /// The providers. The first one encrypts new writes, and all of them decrypt.
    pub providers: Vec<ProviderRule>,
}

/// One provider. In a validated configuration, exactly one field is set.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ProviderRule {
    /// The keys of an `aesgcm` provider.
    pub aes_gcm: Option<Keys>,
    /// The keys of an `aescbc` provider.
    pub aes_cbc: Option<Keys>,
    /// The keys of a `secretbox` provider, which uses XSalsa20-Poly1305.
    pub secretbox: Option<Keys>,
    /// Whether this is the `identity` provider, which stores plaintext.
    pub identity: bool,
    /// The settings of a `kms` provider.
    pub kms: Option<Kms>,
}

/// The keys of a provider that encrypts locally.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Keys {
    /// The keys. The first is the write key, and all of them decrypt.
    pub keys: Vec<Key>,
}

/// A named key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Key {
    /// The name that appears in the prefix of values encrypted with this key.
    pub name: String,
    /// The key in base64.
    pub secret: SecretBytes,
}

/// The settings of a provider that encrypts through a KMS plugin.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kms {
    /// The version of the KMS protocol: `v1` or `v2`.
    pub api_version: String,
    /// The name that appears in the prefix of values encrypted through this plugin.
    pub name: String,
    /// How many data encryption keys a `v1` provider caches. A negative size disables the cache.
    pub cache_size: Option<i32>,
    /// The plugin's socket, as a `unix://` URL.
    pub endpoint: String,
    /// How long a call may take, in nanoseconds.
    pub timeout: i64,
}

/// Whether the server reloads the configuration while it runs. Validation is stricter if it does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reload {
    /// Read once, at start.
    Never,
    /// Read again whenever the file changes.
    Automatic,
}

/// Parses and validates a configuration in JSON or YAML. Errors name `file`.
///
/// Like upstream, it reads only the first YAML document.
pub fn parse(file: &str, bytes: &[u8], reload: Reload) -> Result<EncryptionConfiguration, ConfigError> {
    let error_in_file = |problem| ConfigError { file: file.to_owned(), problem };
    if bytes.is_empty() {
        return Err(error_in_file(Problem::Empty));
    }

    let text = to_utf8(bytes).map_err(|error| error_in_file(Problem::Decode(error.to_string())))?;
    let bytes = text.expose();
    let decoded = if bytes.trim_ascii_start().starts_with(b"{") {
        json::decode_untyped(bytes)
            .map_err(|error| format!("couldn't get version/kind; json parse error: {error}"))
    } else {
        yaml::decode_untyped(bytes).map_err(|error| error.to_string())
    };
    let decoded = decoded.map_err(|text| error_in_file(Problem::Decode(text)))?;

    let config = decode::decode(&decoded.object, decoded.strict_errors).map_err(error_in_file)?;
    let errors = validate::validate(&config, reload);
    if errors.is_empty() { Ok(config) } else { Err(error_in_file(Problem::Invalid(errors))) }
}
