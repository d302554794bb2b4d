//! The built-in stores and generators. The operator, the CRDs and the reference pages all use these lists.

use std::sync::Arc;

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema};

use crate::contract::{Generator, GeneratorBackend, Provider, StoreBackend};

/// Lists the backends whose Cargo feature is enabled.
macro_rules! entries {
    ($entry:ident; $($feature:literal => $backend:expr,)*) => {
        vec![$(#[cfg(feature = $feature)] $entry::new($backend),)*]
    };
}

/// The built-in stores.
pub fn stores() -> Vec<StoreEntry> {
    entries! { StoreEntry;
        "aws" => crate::stores::aws::Aws,
        "azurekv" => crate::stores::azurekv::AzureKeyVault,
        "bitwarden" => crate::stores::bitwarden::Bitwarden,
        "doppler" => crate::stores::doppler::Doppler,
        "fake" => crate::stores::fake::Fake,
        "gcpsm" => crate::stores::gcpsm::GcpSecretManager,
        "github" => crate::stores::github::GitHub,
        "kubernetes" => crate::stores::kubernetes::Kubernetes,
        "onepassword" => crate::stores::onepassword::OnePassword,
        "openbao" => crate::stores::open_bao::OpenBao,
        "vault" => crate::stores::vault::Vault,
        "webhook" => crate::stores::webhook::Webhook,
    }
}

/// The built-in generators.
pub fn generators() -> Vec<GeneratorEntry> {
    entries! { GeneratorEntry;
        "ecr" => crate::generators::ecr::EcrAuthorizationToken,
        "fake" => crate::generators::fake::Fake,
        "mfa" => crate::generators::mfa::Mfa,
        "password" => crate::generators::password::Password,
        "sshkey" => crate::generators::ssh_key::SshKey,
        "sts" => crate::generators::sts::StsSessionToken,
        "uuid" => crate::generators::uuid::Uuid,
        "vault-dynamic-secret" => crate::generators::vault_dynamic_secret::VaultDynamicSecret,
        "webhook" => crate::generators::webhook::Webhook,
    }
}

/// The built-in store with this key in `spec.provider`.
pub fn store(key: &str) -> Option<Arc<dyn Provider>> {
    crate::all().into_iter().find(|provider| provider.key() == key)
}

/// The built-in generator of this kind.
pub fn generator(kind: &str) -> Option<Arc<dyn Generator>> {
    generators().into_iter().map(|entry| entry.generator).find(|generator| generator.kind() == kind)
}

/// A store and its schema.
#[non_exhaustive]
pub struct StoreEntry {
    /// The implementation.
    pub provider: Arc<dyn Provider>,
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
}

impl StoreEntry {
    /// Describes `backend`.
    pub fn new<B: StoreBackend>(backend: B) -> Self {
        Self { provider: Arc::new(backend), schema: schema::<B::Spec> }
    }
}

/// A generator and its schema.
#[non_exhaustive]
pub struct GeneratorEntry {
    /// The implementation.
    pub generator: Arc<dyn Generator>,
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
}

impl GeneratorEntry {
    /// Describes `backend`.
    pub fn new<B: GeneratorBackend>(backend: B) -> Self {
        Self { generator: Arc::new(backend), schema: schema::<B::Spec> }
    }
}

fn schema<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>()
}
