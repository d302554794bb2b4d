//! The built-in stores and generators. The operator, the CRDs and the reference pages all use these lists.

use std::sync::{Arc, LazyLock};

use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema};
use serde_json::Value as Json;

use crate::contract::{Generator, GeneratorBackend, Provider, Selectors, StoreBackend};

/// Lists the backends whose Cargo feature is enabled.
macro_rules! entries {
    ($entry:ident; $($feature:literal => $backend:expr,)*) => {
        vec![$(#[cfg(feature = $feature)] $entry::new($backend),)*]
    };
}

/// The built-in stores. `entries!` includes each only if the Cargo feature before its arrow is enabled.
pub fn stores() -> Vec<StoreEntry> {
    entries! { StoreEntry;
        "akeyless" => crate::stores::akeyless::Akeyless,
        "aws" => crate::stores::aws::Aws,
        "azurekv" => crate::stores::azurekv::AzureKeyVault,
        "barbican" => crate::stores::barbican::Barbican,
        "beyondtrust" => crate::stores::beyondtrust::BeyondTrust,
        "beyondtrustworkloadcredentials" => crate::stores::beyondtrust_workload::BeyondTrustWorkload,
        "bitwarden" => crate::stores::bitwarden::Bitwarden,
        "chef" => crate::stores::chef::Chef,
        "cloudrusm" => crate::stores::cloudru::CloudRu,
        "conjur" => crate::stores::conjur::Conjur,
        "crd" => crate::stores::crd::Crd,
        "delinea" => crate::stores::delinea::Delinea,
        "doppler" => crate::stores::doppler::Doppler,
        "dvls" => crate::stores::dvls::Dvls,
        "fake" => crate::stores::fake::Fake,
        "fortanix" => crate::stores::fortanix::Fortanix,
        "gcpsm" => crate::stores::gcpsm::GcpSecretManager,
        "github" => crate::stores::github::GitHub,
        "gitlab" => crate::stores::gitlab::GitLab,
        "ibm" => crate::stores::ibm::Ibm,
        "infisical" => crate::stores::infisical::Infisical,
        "keepersecurity" => crate::stores::keeper::Keeper,
        "kubernetes" => crate::stores::kubernetes::Kubernetes,
        "nebiusmysterybox" => crate::stores::nebius::MysteryBox,
        "ngrok" => crate::stores::ngrok::Ngrok,
        "onboardbase" => crate::stores::onboardbase::Onboardbase,
        "onepassword" => crate::stores::onepassword::OnePassword,
        "onepasswordsdk" => crate::stores::onepassword_sdk::OnePasswordSdk,
        "openbao" => crate::stores::open_bao::OpenBao,
        "oracle" => crate::stores::oracle::Oracle,
        "ovh" => crate::stores::ovh::Ovh,
        "passbolt" => crate::stores::passbolt::Passbolt,
        "passworddepot" => crate::stores::password_depot::PasswordDepot,
        "previder" => crate::stores::previder::Previder,
        "pulumi" => crate::stores::pulumi::Pulumi,
        "scaleway" => crate::stores::scaleway::Scaleway,
        "secretserver" => crate::stores::secret_server::SecretServer,
        "senhasegura" => crate::stores::senhasegura::Senhasegura,
        "vault" => crate::stores::vault::Vault,
        "volcengine" => crate::stores::volcengine::Volcengine,
        "webhook" => crate::stores::webhook::Webhook,
        "yandexcertificatemanager" => crate::stores::yandex::CertificateManager,
        "yandexlockbox" => crate::stores::yandex::Lockbox,
    }
}

/// The built-in generators.
pub fn generators() -> Vec<GeneratorEntry> {
    entries! { GeneratorEntry;
        "access-key" => crate::generators::access_key::AccessKey,
        "acr" => crate::generators::acr::AcrAccessToken,
        "beyondtrust-dynamic-secret" => crate::generators::beyondtrust_dynamic_secret::BeyondTrustDynamicSecret,
        "cloudsmith" => crate::generators::cloudsmith::CloudsmithAccessToken,
        "database-login" => crate::generators::database_login::DatabaseLogin,
        "ecr" => crate::generators::ecr::EcrAuthorizationToken,
        "fake" => crate::generators::fake::Fake,
        "gcr" => crate::generators::gcr::GcrAccessToken,
        "github-token" => crate::generators::github_token::GithubAccessToken,
        "gitlab-deploy-token" => crate::generators::gitlab_deploy_token::GitlabDeployToken,
        "grafana" => crate::generators::grafana::Grafana,
        "http-credential" => crate::generators::http_credential::HttpCredential,
        "mfa" => crate::generators::mfa::Mfa,
        "password" => crate::generators::password::Password,
        "quay" => crate::generators::quay::QuayAccessToken,
        "sshkey" => crate::generators::ssh_key::SshKey,
        "sts" => crate::generators::sts::StsSessionToken,
        "uuid" => crate::generators::uuid::Uuid,
        "vault-dynamic-secret" => crate::generators::vault_dynamic_secret::VaultDynamicSecret,
        "webhook" => crate::generators::webhook::Webhook,
    }
}

/// The built-in store with this key in `spec.provider`.
pub fn store(key: &str) -> Option<Arc<dyn Provider>> {
    static STORES: LazyLock<Vec<Arc<dyn Provider>>> = LazyLock::new(crate::all);
    STORES.iter().find(|provider| provider.key() == key).cloned()
}

/// The address of a store for display, without a user name, password or query. It opens no connection.
///
/// `spec` is the value of `key` in `spec.provider`. The result is `None` if the provider is not built in, or if
/// the spec is invalid or does not determine an address.
pub fn address(key: &str, spec: &Json) -> Option<String> {
    store(key)?.address(spec).filter(|address| !address.is_empty())
}

/// Returns a name for the secret at `remote_key` that is the same for every spelling of the store and the key, so that
/// two references can be compared. `key` selects the provider, which may have no such names.
pub fn locate(key: &str, spec: &Json, remote_key: &str) -> Option<String> {
    store(key)?.locate(spec, remote_key)
}

/// The built-in generator of this kind.
pub fn generator(kind: &str) -> Option<Arc<dyn Generator>> {
    generators().into_iter().map(|entry| entry.generator).find(|generator| generator.kind() == kind)
}

/// A store and its schema.
pub struct StoreEntry {
    /// The implementation.
    pub provider: Arc<dyn Provider>,
    /// The fields that each kind of its stores applies.
    pub selectors: &'static [Selectors],
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
}

impl StoreEntry {
    /// Creates the entry of a store, with the schema of its spec.
    pub fn new<B: StoreBackend>(backend: B) -> Self {
        Self { provider: Arc::new(backend), selectors: B::SELECTORS, schema: schema::<B::Spec> }
    }
}

/// A generator and its schema.
pub struct GeneratorEntry {
    /// The implementation.
    pub generator: Arc<dyn Generator>,
    /// Builds the schema of its spec, without references.
    pub schema: fn() -> Schema,
}

impl GeneratorEntry {
    /// Creates the entry of a generator, with the schema of its spec.
    pub fn new<B: GeneratorBackend>(backend: B) -> Self {
        Self { generator: Arc::new(backend), schema: schema::<B::Spec> }
    }
}

fn schema<T: JsonSchema>() -> Schema {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    settings.into_generator().into_root_schema_for::<T>()
}
