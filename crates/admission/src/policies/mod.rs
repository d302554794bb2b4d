//! Admission policies: rules that administrators write in CEL, and that the server evaluates itself.
//!
//! When a policy is written, [`checks`] compiles it, [`param_access`] checks that its author may read its
//! parameters, and [`type_checking`] warns about expressions that will fail.
//!
//! For each request, [`source`] finds the matching policies and bindings, and [`params`] loads their parameters.
//! [`mutator`] and [`validator`] evaluate one policy. [`mutating`] and [`validating`] are the plugins, which run
//! all policies and combine the results.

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
