//! What came of a volume: what is told of it, and what it holds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use crate::report::Consumer;
use crate::volume::directory::DirectoryId;
use crate::volume::payload::Payload;

/// A volume after an attempt to bring it up to date.
#[derive(Default)]
pub(crate) struct Materialised {
    /// One entry for each Secret in it.
    pub(crate) consumers: Vec<Consumer>,
    /// Its files, when it was brought up to date.
    pub(crate) payload: Option<Payload>,
    /// The files of its last version, when it was not brought up to date and a container mounts it by subPath.
    pub(crate) kept: Option<Payload>,
    /// The paths that come from each Secret. It is empty for a volume with one source, from which all paths come.
    pub(crate) origins: BTreeMap<String, BTreeSet<String>>,
    /// Its directory, once some version has been written.
    pub(crate) directory: Option<PathBuf>,
    /// The identity of that directory.
    pub(crate) id: Option<DirectoryId>,
    /// Whether that directory was created by a version of Coffer that recorded no identities.
    pub(crate) is_inherited: bool,
    /// Whether some container mounts the whole volume, and not only parts by subPath.
    pub(crate) mounted_whole: bool,
    /// Why it was not brought up to date.
    pub(crate) failure: Option<String>,
    /// Whether it waits for the first answer about one of its objects.
    pub(crate) waits: bool,
}
