//! The result of updating one volume, from which the report and the containers' mounts are built.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use coffer_model::annotations::report::Consumer;

use crate::volume::directory::DirectoryId;
use crate::volume::payload::Payload;

/// A volume after an attempt to bring it up to date.
#[cfg_attr(test, derive(Default))]
pub(crate) struct Materialised {
    pub(crate) update: Update,
    /// For each Secret in the volume, the version that the volume holds and whether that is current.
    pub(crate) consumers: Vec<Consumer>,
    /// The paths of the files that come from each Secret, by its name. It is empty for a volume with only one source.
    pub(crate) origins: BTreeMap<String, BTreeSet<String>>,
    /// The volume's directory, once some version has been written.
    pub(crate) directory: Option<PathBuf>,
    /// The device and inode of the volume's directory.
    pub(crate) id: Option<DirectoryId>,
    /// Whether the directory was created by Coffer 0.1.1 or earlier, which recorded no [`DirectoryId`] on containers.
    pub(crate) is_inherited: bool,
    /// Whether some container mounts the whole volume, and not only parts by subPath.
    pub(crate) mounted_whole: bool,
}

/// Whether a volume holds the newest content of its sources.
pub(crate) enum Update {
    /// The volume holds these files.
    Succeeded(Payload),
    /// The volume keeps its earlier files, if it has any.
    Failed {
        message: String,
        /// The earlier files. They are read only if a container mounts the volume by subPath.
        kept: Option<Payload>,
        /// Whether the node still waits for the API server's response about one of the volume's Secrets or ConfigMaps.
        awaits_response: bool,
    },
}

impl Materialised {
    /// The volume's newest files, or the reason why it could not be updated.
    pub(crate) fn payload(&self) -> Result<&Payload, String> {
        match &self.update {
            Update::Succeeded(payload) => Ok(payload),
            Update::Failed { message, .. } => Err(message.clone()),
        }
    }

    /// The earlier files that a subPath mount gets while the volume cannot be updated.
    pub(crate) fn kept(&self) -> Option<&Payload> {
        match &self.update {
            Update::Succeeded(_) => None,
            Update::Failed { kept, .. } => kept.as_ref(),
        }
    }

    /// Whether the update has failed and a timer must repeat it. A volume that waits for the API server's response
    /// about a Secret or ConfigMap needs none, because the response triggers its update.
    pub(super) fn needs_retry(&self) -> bool {
        matches!(self.update, Update::Failed { awaits_response: false, .. })
    }
}

impl Update {
    /// The reason why the update has failed, if it has.
    pub(super) fn failure(&self) -> Option<&String> {
        match self {
            Self::Succeeded(_) => None,
            Self::Failed { message, .. } => Some(message),
        }
    }
}

#[cfg(test)]
impl Default for Update {
    fn default() -> Self {
        Self::Succeeded(Payload::new())
    }
}
