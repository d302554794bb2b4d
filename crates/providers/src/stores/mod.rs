//! One module and one Cargo feature per external store.

#[cfg(feature = "akeyless")]
pub mod akeyless;
#[cfg(feature = "aws")]
pub mod aws;
#[cfg(feature = "azurekv")]
pub mod azurekv;
#[cfg(feature = "barbican")]
pub mod barbican;
#[cfg(feature = "beyondtrust")]
pub mod beyondtrust;
#[cfg(feature = "beyondtrustworkloadcredentials")]
pub mod beyondtrust_workload;
#[cfg(feature = "bitwarden")]
pub mod bitwarden;
#[cfg(feature = "chef")]
pub mod chef;
pub(crate) mod cloud;
#[cfg(feature = "cloudrusm")]
pub mod cloudru;
#[cfg(feature = "conjur")]
pub mod conjur;
#[cfg(feature = "crd")]
pub mod crd;
#[cfg(feature = "delinea")]
pub mod delinea;
#[cfg(feature = "doppler")]
pub mod doppler;
#[cfg(feature = "dvls")]
pub mod dvls;
#[cfg(feature = "fake")]
pub mod fake;
#[cfg(feature = "fortanix")]
pub mod fortanix;
#[cfg(feature = "gcpsm")]
pub mod gcpsm;
#[cfg(feature = "github")]
pub mod github;
#[cfg(feature = "gitlab")]
pub mod gitlab;
#[cfg(feature = "ibm")]
pub mod ibm;
#[cfg(feature = "infisical")]
pub mod infisical;
#[cfg(feature = "keepersecurity")]
pub mod keeper;
#[cfg(feature = "kubernetes")]
pub mod kubernetes;
mod location;
#[cfg(any(feature = "beyondtrust", feature = "secretserver"))]
mod multipart;
#[cfg(feature = "nebiusmysterybox")]
pub mod nebius;
#[cfg(feature = "ngrok")]
pub mod ngrok;
#[cfg(feature = "onboardbase")]
pub mod onboardbase;
#[cfg(feature = "onepassword")]
pub mod onepassword;
#[cfg(feature = "onepasswordsdk")]
pub mod onepassword_sdk;
#[cfg(feature = "openbao")]
pub mod open_bao;
#[cfg(feature = "oracle")]
pub mod oracle;
#[cfg(feature = "ovh")]
pub mod ovh;
#[cfg(feature = "passbolt")]
pub mod passbolt;
#[cfg(feature = "passworddepot")]
pub mod password_depot;
#[cfg(feature = "previder")]
pub mod previder;
#[cfg(feature = "pulumi")]
pub mod pulumi;
#[cfg(feature = "scaleway")]
pub mod scaleway;
#[cfg(feature = "secretserver")]
pub mod secret_server;
#[cfg(feature = "senhasegura")]
pub mod senhasegura;
pub(crate) mod support;
#[cfg(any(feature = "beyondtrust", feature = "senhasegura"))]
mod unverified;
#[cfg(feature = "vault")]
pub mod vault;
#[cfg(feature = "volcengine")]
pub mod volcengine;
#[cfg(feature = "webhook")]
pub mod webhook;
#[cfg(any(feature = "github", feature = "ngrok"))]
mod write_only;
#[cfg(any(feature = "yandexcertificatemanager", feature = "yandexlockbox"))]
pub mod yandex;

use crate::registry::{Listed, StoreEntry, listed};

/// Every store by its key in `spec.provider`, with the Cargo feature that builds it.
pub(crate) fn all() -> Vec<Listed<StoreEntry>> {
    listed! { StoreEntry::new;
        "akeyless" if "akeyless" => akeyless::Akeyless,
        "aws" if "aws" => aws::Aws,
        "azurekv" if "azurekv" => azurekv::AzureKeyVault,
        "barbican" if "barbican" => barbican::Barbican,
        "beyondtrust" if "beyondtrust" => beyondtrust::BeyondTrust,
        "beyondtrustworkloadcredentials" if "beyondtrustworkloadcredentials" => beyondtrust_workload::BeyondTrustWorkload,
        "bitwardensecretsmanager" if "bitwarden" => bitwarden::Bitwarden,
        "chef" if "chef" => chef::Chef,
        "cloudrusm" if "cloudrusm" => cloudru::CloudRu,
        "conjur" if "conjur" => conjur::Conjur,
        "crd" if "crd" => crd::Crd,
        "delinea" if "delinea" => delinea::Delinea,
        "doppler" if "doppler" => doppler::Doppler,
        "dvls" if "dvls" => dvls::Dvls,
        "fake" if "fake" => fake::Fake,
        "fortanix" if "fortanix" => fortanix::Fortanix,
        "gcpsm" if "gcpsm" => gcpsm::GcpSecretManager,
        "github" if "github" => github::GitHub,
        "gitlab" if "gitlab" => gitlab::GitLab,
        "ibm" if "ibm" => ibm::Ibm,
        "infisical" if "infisical" => infisical::Infisical,
        "keepersecurity" if "keepersecurity" => keeper::Keeper,
        "kubernetes" if "kubernetes" => kubernetes::Kubernetes,
        "nebiusmysterybox" if "nebiusmysterybox" => nebius::MysteryBox,
        "ngrok" if "ngrok" => ngrok::Ngrok,
        "onboardbase" if "onboardbase" => onboardbase::Onboardbase,
        "onepassword" if "onepassword" => onepassword::OnePassword,
        "onepasswordSDK" if "onepasswordsdk" => onepassword_sdk::OnePasswordSdk,
        "openBao" if "openbao" => open_bao::OpenBao,
        "oracle" if "oracle" => oracle::Oracle,
        "ovh" if "ovh" => ovh::Ovh,
        "passbolt" if "passbolt" => passbolt::Passbolt,
        "passworddepot" if "passworddepot" => password_depot::PasswordDepot,
        "previder" if "previder" => previder::Previder,
        "pulumi" if "pulumi" => pulumi::Pulumi,
        "scaleway" if "scaleway" => scaleway::Scaleway,
        "secretserver" if "secretserver" => secret_server::SecretServer,
        "senhasegura" if "senhasegura" => senhasegura::Senhasegura,
        "vault" if "vault" => vault::Vault,
        "volcengine" if "volcengine" => volcengine::Volcengine,
        "webhook" if "webhook" => webhook::Webhook,
        "yandexcertificatemanager" if "yandexcertificatemanager" => yandex::CertificateManager,
        "yandexlockbox" if "yandexlockbox" => yandex::Lockbox,
    }
}
