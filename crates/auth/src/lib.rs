//! Authentication, authorization and tokens, and the traits ([`ports`]) through which the API server's
//! libraries reach stored objects.
//!
//! This example binds a user to a ClusterRole and authorizes two of her requests with RBAC.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use coffer_auth::authz::rbac::{PolicyKind, Rbac};
//! use coffer_auth::ports::{Attributes, Authorizer, Change, Decision};
//! use coffer_types::codec::yaml::decode_untyped;
//!
//! let role = b"{metadata: {name: reader}, rules: [{apiGroups: [''], resources: [secrets], verbs: [get]}]}";
//! let binding = b"{roleRef: {kind: ClusterRole, name: reader}, subjects: [{kind: User, name: ada}]}";
//! let rbac = Rbac::default();
//! rbac.apply(PolicyKind::ClusterRole, &Change::Reset(vec![decode_untyped(role)?.object]));
//! rbac.apply(PolicyKind::ClusterRoleBinding, &Change::Reset(vec![decode_untyped(binding)?.object]));
//!
//! let mut request = Attributes { resource_request: true, ..Attributes::default() };
//! (request.user.name, request.verb, request.resource) = ("ada".into(), "get".into(), "secrets".into());
//! assert!(matches!(rbac.authorize(&request).await.0, Decision::Allow(_)));
//! request.verb = "delete".into();
//! assert!(matches!(rbac.authorize(&request).await.0, Decision::NoOpinion(_)));
//! # Ok(())
//! # }
//! ```

pub mod authn;
pub mod authz;
pub mod outbound;
pub mod pki;
pub mod pod_references;
pub mod ports;
pub mod reinvocation;
// This module has no feature gate, which would make the tests compile every dependent crate a second time.
pub mod testing;
pub mod tokens;
pub mod trail;
pub mod virtual_resources;
