//! Generated values are stored before any destination receives them, and output is rendered from what is stored.
//!
//! A [`Record`] keeps each writer's [`Generation`]. [`trigger`] says whether all its values are replaced now, and
//! [`triggers::values`] says which generator entries keep theirs. This module imports no controller.
//!
//! An ExternalSecret's target holds its values too. [`Stored`] compares the two and imports what the record lacks, and
//! [`NextGeneration`] is what one refresh delivers.
//!
//! A *writer* is the ExternalSecret or PushSecret for which values are generated. A value is *opaque* if it is known
//! only in its rendered form, as after an import from a template that has encoded it.

mod deletion;
mod evidence;
mod generation;
mod holders;
mod import;
mod next;
pub(crate) mod opaque;
pub(crate) mod probe;
pub(crate) mod provenance;
mod record;
mod stored;
mod triggers;
pub(crate) mod writer;

pub(crate) use self::deletion::Deletion;
pub(crate) use self::generation::{Class, Entry, Generation, Source, encoded};
pub(crate) use self::next::NextGeneration;
pub(crate) use self::record::{Record, Section};
pub(crate) use self::stored::{Location, Stored};
pub(crate) use self::triggers::{Occasion, Requests, Trigger, explain, requests, trigger};
