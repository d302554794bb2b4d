//! CEL as in Kubernetes 1.37. An expression is compiled once with declared types, and evaluated within budgets.
//!
//! [`functions`] describes how a library declares its functions, [`environment`] what an expression can use,
//! and [`value`] the values that it operates on.
//! Expressions have no clock, no randomness, and no function that can reach beyond its arguments.

pub mod admission;
mod base64;
mod check;
pub mod declared;
pub mod environment;
mod equality;
pub mod error;
pub mod estimate;
pub mod functions;
pub mod libraries;
pub mod limits;
mod list;
mod map;
pub mod mutation;
pub mod patches;
pub mod program;
pub mod schemas;
mod standard;
pub mod syntax;
mod text;
pub mod times;
pub mod types;
pub mod value;
mod visits;
