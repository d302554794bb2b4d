//! Admission policies: rules that administrators write in CEL, and that the server evaluates itself.
//!
//! When a policy is written, [`checks`] compiles it, [`param_access`] checks that its author may read its
//! parameters, and [`type_checking`] warns about expressions that will fail.
//!
//! For each request, [`source`] finds the matching policies and bindings, and [`params`] loads their parameters.
//! [`mutator`] and [`validator`] evaluate one policy. [`mutating`] and [`validating`] are the plugins, which run
//! all policies and combine the results.
//!
//! # Minor differences from kube-apiserver
//!
//! `docs/reference/admission.md` has the others.
//!
//! - Variables that depend on each other in a cycle are an error. Upstream's evaluation never ends.
//! - `null` and nested map literals in a mutation are converted as JSON. Upstream fails to convert some.
//! - An `authorizer` check that calls an authorization webhook waits for the webhook's own timeout, even beyond the
//!   request's deadline. Upstream waits until the deadline.
//! - The warnings in `status.typeChecking` have at most 128 KiB.

pub mod checks;
mod metrics;
mod mutating;
mod mutator;
mod param_access;
mod params;
mod policy;
mod source;
pub mod type_checking;
mod validating;
mod validator;

#[cfg(test)]
mod tests;

pub use self::mutating::MutatingPolicies;
pub use self::param_access::ParamAccess;
pub use self::validating::ValidatingPolicies;
