//! `crd`: Kubernetes objects of any kind except Secret.

mod client;
mod spec;
mod whitelist;

use async_trait::async_trait;
pub use spec::Spec;
use whitelist::Whitelist;

use super::kubernetes::{Kubernetes, check_connection};
use crate::contract::{
    Capabilities, Cause, Clients, Diagnosis, Evidence, Operation, ProviderContext, Rejection, Result, Scope,
    Selectors, StoreBackend, Support, Tested, Witness, config,
};

/// The `crd` provider.
pub struct Crd;

#[async_trait]
impl StoreBackend for Crd {
    const KEY: &'static str = "crd";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] = &[Selectors {
        version: Support::Rejected,
        metadata: Support::Rejected,
        tags: Support::Rejected,
        ..Selectors::ALL
    }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::RealServer,
        details: "kube-apiserver 1.37.2 with a ServiceAccount token; the other credentials through the \
                  `kubernetes` provider, which shares their code.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        if spec.auth.is_none() && spec.auth_ref.is_none() {
            return Err(config("one of auth or authRef is required"));
        }
        check_resource(&spec.resource)?;
        Whitelist::new(&crate::budget::meter(), &spec.whitelist, scope.cluster)?;
        check_connection(&spec.server, spec.auth.as_ref(), spec.auth_ref.as_ref(), scope)
    }

    fn endpoint(spec: &Spec) -> Option<String> {
        spec.auth_ref.is_none().then(|| spec.server.url.clone()).filter(|url| !url.is_empty())
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        check_resource(&spec.resource)?;
        client::Client::new(spec, context).await.map(Clients::read_only)
    }

    fn diagnose(rejection: Rejection) -> Option<Diagnosis> {
        if rejection.status == 404 || rejection.cause == Some(Cause::NoSuchResource) {
            let fix = "correct the store's resource or server; kubectl api-resources lists the kinds";
            return Some(Diagnosis::Failed(fix));
        }
        Kubernetes::diagnose(rejection)
    }
}

fn check_resource(spec::Resource { group, version, kind }: &spec::Resource) -> Result<()> {
    for (field, value) in [("version", version), ("kind", kind)] {
        if value.is_empty() {
            return Err(config(format!("resource.{field} is required")));
        }
    }
    if matches!(group.as_str(), "" | "core") && kind.eq_ignore_ascii_case("Secret") {
        return Err(config(
            "kind \"Secret\" is not allowed: use the Kubernetes provider to read Kubernetes Secrets",
        ));
    }
    Ok(())
}
