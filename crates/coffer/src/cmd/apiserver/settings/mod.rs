//! Translates flags into the settings of `coffer_control_plane`.

pub(crate) mod access;
pub(crate) mod audit_log;
pub(crate) mod customization;
