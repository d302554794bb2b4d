//! Translates flags into the settings of `coffer_control_plane`, and its errors into exit codes and advice.

pub(crate) mod access;
pub(crate) mod audit_log;
pub(crate) mod customization;
mod failure;
pub(crate) mod feature_gates;
mod storage;
