//! Admission policies: rules in CEL that clusters keep in the server.
//!
//! When a policy is written, [`checks`] compiles it, [`param_access`] asks whether its author may read its
//! parameters, and [`type_checking`] warns of what will fail. For each request [`source`] finds the policies,
//! bindings and [`params`] that are about it. [`mutator`] and [`validator`] say what one policy makes of it;
//! [`mutating`] and [`validating`] are the plugins, which ask all.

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
