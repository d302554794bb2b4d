//! Admission plugins, which change or reject an object before the API server stores it.
//!
//! Each built-in plugin has a module of its own, and [`Plugins`] puts them in order. Near the end of the chain,
//! [`webhooks`] and [`policies`] run the rules that a cluster's administrators have configured.
//!
//! This example passes a new Node, in the context of its request, through the plugin that taints it.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # use coffer_auth::testing::{ContextParts, OneForm};
//! # let parts = ContextParts::default();
//! # let forms = OneForm::default();
//! # let context = &parts.context(&forms);
//! use coffer_auth::ports::{Admission, Admit, Attributes, Operation};
//!
//! let attributes = &Attributes { resource: "nodes".into(), ..Attributes::default() };
//! let operation = Operation::Create;
//! let request = Admission { attributes, operation, kind: "Node", old: None, dry_run: false, context };
//! let mut node = coffer_types::Value::object();
//! coffer_admission::NodeTaint.mutate(&request, Some(&mut node), &mut Vec::new()).await?;
//!
//! assert_eq!(node.items_at(&["spec", "taints"])[0].str_at(&["key"]), "node.kubernetes.io/not-ready");
//! # Ok(())
//! # }
//! ```

pub mod certificate_signers;
mod event_rate_limit;
pub mod expressions;
mod external_ips;
pub mod limit_ranges;
mod matching;
mod mutated;
pub mod namespace_lifecycle;
pub mod node_restriction;
pub mod node_taint;
pub mod owner_references;
mod plugins;
pub mod pod_priority;
mod pod_security;
mod pod_spec;
pub mod pod_tolerations;
pub mod policies;
mod privileged;
mod pull_images;
pub mod quota;
pub mod rbac_escalation;
mod request;
pub mod resource_quota;
mod rule;
pub mod runtime_class;
pub mod selection;
pub mod service_account;
mod token_audience;
mod watched;
pub mod webhook;
pub mod webhooks;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use coffer_auth::authz::Rbac;
use coffer_auth::ports::{Admission, Authorizer, Objects, Operation};
use coffer_types::meta::Meta as _;
use coffer_types::random::Random;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

pub use self::certificate_signers::CertificateSigners;
pub use self::limit_ranges::LimitRanges;
pub use self::namespace_lifecycle::NamespaceLifecycle;
pub use self::node_restriction::NodeRestriction;
pub use self::node_taint::NodeTaint;
pub use self::owner_references::OwnerReferences;
pub use self::plugins::Plugins;
pub use self::pod_priority::PodPriority;
pub use self::pod_tolerations::PodTolerations;
pub use self::policies::{MutatingPolicies, ParamAccess, ValidatingPolicies};
pub use self::rbac_escalation::RbacEscalation;
pub use self::resource_quota::Quotas;
pub use self::runtime_class::RuntimeClasses;
pub use self::service_account::ServiceAccounts;
pub use self::webhooks::Webhooks;

/// The parts of the server that the plugins use.
pub struct Dependencies {
    /// Reads and watches the stored objects.
    pub objects: Arc<dyn Objects>,
    /// The clock for timeouts, retries and metrics.
    pub clock: Arc<dyn Clock>,
    /// The source of generated volume names and of the UIDs of webhook requests.
    pub random: Arc<dyn Random>,
    /// The roles and bindings against which privilege escalation is checked.
    pub rbac: Arc<Rbac>,
    /// Decides on the additional permissions that plugins require, such as `escalate`, `bind` and `approve`.
    pub authorizer: Arc<dyn Authorizer>,
}

/// Whether the request is for a resource of the core group, and not for one of its subresources.
fn is_core(request: &Admission<'_>, resource: &str) -> bool {
    let attributes = request.attributes;
    attributes.group.is_empty() && attributes.resource == resource && attributes.subresource.is_empty()
}

/// Whether the request creates a pod, as opposed to a subresource such as a binding or an eviction.
fn is_new_pod(request: &Admission<'_>) -> bool {
    request.operation == Operation::Create && is_core(request, "pods")
}

/// Builds the 403 status for a rejected request. An object that has no name yet is identified by its `generateName`.
fn forbid(request: &Admission<'_>, object: Option<&Value>, message: impl std::fmt::Display) -> Status {
    let attributes = request.attributes;
    let names = [
        attributes.name.as_str(),
        object.map(|object| object.name()).unwrap_or_default(),
        object.map(|object| object.meta_str("generateName")).unwrap_or_default(),
        "Unknown",
    ];
    let name = names.into_iter().find(|name| !name.is_empty()).unwrap_or_default();
    Status::forbidden(&attributes.group, &attributes.resource, name, message)
}
