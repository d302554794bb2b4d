//! AWS Secrets Manager, Parameter Store and Certificate Manager.

mod certificate_manager;
mod events;
mod names;
mod parameter_store;
mod secrets_manager;
mod spec;
mod tags;

use std::sync::Arc;

use async_trait::async_trait;
use certificate_manager::CertificateManager;
use names::Names;
use parameter_store::ParameterStore;
use secrets_manager::SecretsManager;
use serde_json::Value as Json;
pub use spec::Spec;
use spec::{Deletion, SessionTagsPolicy, StoreService};

use super::cloud::{self, Tags};
use crate::budget::Listing;
use crate::contract::{
    Address, Capabilities, Clients, Document, EventSource, Evidence, Find, NameFilter, Operation,
    OwnIdentity, PropertySupport, ProviderContext, RemoteRef, Result, Scope, SecretMap, Selectors,
    StoreBackend, StoreMethod, Tested, Witness, config,
};
use crate::credentials::aws::{Api, Auth, Identity, Service, Session, check_region};

const DEFAULT_DESCRIPTION: &str = "secret 'managed-by:external-secrets'";
const NOT_MANAGED: &str = "secret not managed by external-secrets";

/// The `aws` provider.
pub struct Aws;

#[async_trait]
impl StoreBackend for Aws {
    const KEY: &'static str = "aws";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[
        Selectors { variant: "service: SecretsManager", ..Selectors::ALL },
        Selectors { variant: "service: ParameterStore", ..Selectors::ALL },
        Selectors {
            variant: "service: CertificateManager",
            property: PropertySupport::Rejected,
            extract_property: PropertySupport::Rejected,
            ..Selectors::KEY_ONLY
        },
    ];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Emulator,
        details: "moto 5.2.5 with signature and policy checks, and compared with ESO 0.16.2 on moto; mocks for \
                  certificate export and the operator's own credentials.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if !spec.region.is_empty() {
            check_region(&spec.region)?;
        }
        check_deletion(spec.secrets_manager)?;
        check_references(&spec.auth, scope)?;
        Ok(Vec::new())
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        check_region(&spec.region).ok().map(|()| service(spec).url(&spec.region))
    }

    fn selectors(spec: &Spec) -> Selectors {
        Self::SELECTORS[match spec.service {
            StoreService::SecretsManager => 0,
            StoreService::ParameterStore => 1,
            StoreService::CertificateManager => 2,
        }]
    }

    fn lacks(spec: &Spec) -> &'static [StoreMethod] {
        if matches!(spec.service, StoreService::CertificateManager) {
            &[StoreMethod::GetSecretMap]
        } else {
            &[]
        }
    }

    fn own_identity(spec: &Json) -> Option<OwnIdentity> {
        crate::credentials::aws::own_identity(spec).map(OwnIdentity::for_vendor)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let service = service(&spec);
        let names = Names::new(&spec, context);
        let identity = Identity {
            tags: session_tags(&spec, context)?,
            region: spec.region,
            jwt: spec.auth.jwt,
            secret_ref: spec.auth.secret_ref,
            additional_roles: spec.additional_roles,
            role: spec.role,
            external_id: spec.external_id,
            transitive_tag_keys: spec.transitive_tag_keys,
            parameters: Vec::new(),
        };

        let session = Session::open(context, identity).await;
        let session = Arc::new(session.map_err(|error| error.context("unable to create session"))?);
        let api = Api::new(session.clone(), service)?;
        let names = names.in_account_of(session.role().as_deref());

        Ok(match spec.service {
            StoreService::SecretsManager => {
                Clients::read_write(SecretsManager::new(api, names, spec.secrets_manager, context))
            }
            StoreService::ParameterStore => Clients::read_write(ParameterStore { api, names }),
            StoreService::CertificateManager => {
                let tagging = Api::new(session, Service::TAGGING)?;
                Clients::read_write(CertificateManager::new(api, tagging, names, context))
            }
        })
    }

    fn filter_names(find: &Find) -> NameFilter<'_> {
        NameFilter::of(find)
    }

    fn changed_names<'a>(spec: &Spec, source: &EventSource, id: &'a str) -> Vec<&'a str> {
        events::changed_names(spec, source, id)
    }

    fn is_changed_key(spec: &Spec, _: &EventSource, name: &str, key: &str) -> bool {
        events::is_changed_key(spec, name, key)
    }

    fn is_guarded(_: &Address) -> bool {
        true
    }
}

fn service(spec: &Spec) -> Service {
    match spec.service {
        StoreService::SecretsManager => Service::SECRETS_MANAGER,
        StoreService::ParameterStore => Service::SSM,
        StoreService::CertificateManager => Service::ACM,
    }
}

fn check_deletion(deletion: Deletion) -> Result<()> {
    let cause = match (deletion.recovery_window_in_days, deletion.force_delete_without_recovery) {
        (0, _) | (7..=30, false) => return Ok(()),
        (7..=30, true) => "ForceDeleteWithoutRecovery conflicts with RecoveryWindowInDays",
        _ => "RecoveryWindowInDays must be between 7 and 30 days",
    };
    Err(config(format!("invalid DeleteSecretInput: {cause}")))
}

fn check_references(auth: &Auth, scope: &Scope) -> Result<()> {
    let key = auth.secret_ref.as_ref();
    let account = auth.jwt.as_ref().and_then(|jwt| jwt.service_account_ref.as_ref());
    cloud::check_namespaces(
        scope,
        &[
            ("Auth.SecretRef.AccessKeyID", key.and_then(|key| key.access_key_id.namespace.as_deref())),
            (
                "Auth.SecretRef.SecretAccessKey",
                key.and_then(|key| key.secret_access_key.namespace.as_deref()),
            ),
            (
                "Auth.SecretRef.SessionToken",
                key.and_then(|key| key.session_token.as_ref()?.namespace.as_deref()),
            ),
            ("Auth.JWT.ServiceAccountRef", account.and_then(|account| account.namespace.as_deref())),
        ],
    )
}

fn session_tags(spec: &Spec, context: &ProviderContext) -> Result<Vec<(String, String)>> {
    let mut tags = match spec.session_tags_policy {
        _ if spec.role.is_empty() => return Ok(Vec::new()),
        SessionTagsPolicy::None => {
            return Ok(spec.session_tags.iter().map(|tag| (tag.key.clone(), tag.value.clone())).collect());
        }
        SessionTagsPolicy::Simple => Tags::new(),
        SessionTagsPolicy::Custom => spec.custom_session_tags.clone(),
    };
    tags.retain(|key, value| !key.is_empty() && !value.is_empty());
    let kind = if context.is_cluster_store() { "ClusterSecretStore" } else { "SecretStore" };
    let own = [
        ("esoNamespace", context.namespace(None)?),
        ("esoStoreName", context.store_name()),
        ("esoStoreKind", kind),
    ];
    tags.extend(own.map(|(key, value)| (key.to_owned(), value.to_owned())));
    Ok(tags.into_iter().collect())
}

/// `dataFrom.extract` of a secret or a parameter.
fn extract(document: &Document, remote: &RemoteRef) -> Result<SecretMap> {
    cloud::members(
        &cloud::value(document, remote)?,
        &format!("unable to unmarshal secret {}", remote.remote.key),
    )
}

/// Collects the string `field` of every entry in the `list` of a paged action.
async fn listed(
    api: &Api,
    action: &'static str,
    input: Json,
    list: &'static str,
    field: &str,
) -> Result<Vec<String>> {
    let mut names = Vec::new();
    let mut listing = Listing::default();
    let mut pages = api.pages(action, input, list);
    while let Some(page) = pages.next().await? {
        for entry in cloud::list(&page, list)? {
            names.push(listing.name(cloud::string(entry, field)?)?);
        }
    }
    Ok(names)
}
