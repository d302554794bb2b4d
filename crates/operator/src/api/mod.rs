//! Reading and writing API objects, in the ways that all controllers share.

pub(crate) mod cascade;
pub(crate) mod conditions;
pub(crate) mod denial;
pub(crate) mod kinds;
pub(crate) mod lookup;
pub(crate) mod object;
pub(crate) mod refresh;
pub(crate) mod requests;
pub(crate) mod wire;
