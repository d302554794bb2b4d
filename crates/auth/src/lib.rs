//! Authentication, authorization and tokens, and the traits ([`ports`]) through which the API server's
//! libraries reach stored objects.

pub mod authn;
pub mod authz;
pub mod outbound;
pub mod pki;
pub mod pod_references;
pub mod ports;
pub mod reinvocation;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod tokens;
pub mod trail;
pub mod virtual_resources;
