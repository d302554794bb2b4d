//! The record of which versions of which Secrets a pod's volumes were written from, which survives a restart of the
//! node. It contains neither values nor digests of them.
//!
//! It is stored next to the volumes on the same tmpfs, so it disappears together with them.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files::{Files, replace_json};

const FILE: &str = "secrets.json";

/// Which versions of which Secrets one pod's volumes hold. It is stored on the tmpfs, so that it survives a restart of
/// the node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    /// The pod's namespace.
    pub(super) namespace: String,
    /// The pod's name.
    pub(super) pod: String,
    /// The resourceVersion of each Secret, by volume name and then by Secret name.
    pub(super) volumes: BTreeMap<String, BTreeMap<String, String>>,
}

impl Checkpoint {
    /// Reads the checkpoint in a pod's directory. An unreadable one counts as absent, which is safe because the
    /// volumes' files are compared before they are written.
    pub(super) fn read(files: &dyn Files, directory: &Path) -> Option<Self> {
        serde_json::from_slice(&files.read(&directory.join(FILE)).ok()?).ok()
    }

    /// Replaces the checkpoint in a pod's directory in one step.
    pub(super) fn write(&self, files: &dyn Files, directory: &Path) -> io::Result<()> {
        replace_json(files, &directory.join(FILE), self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::RealFiles;

    #[test]
    fn a_checkpoint_is_replaced_whole_and_a_torn_one_counts_as_none() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path();
        assert_eq!(Checkpoint::read(&RealFiles, path), None);

        let mut checkpoint =
            Checkpoint { namespace: "ns".into(), pod: "web".into(), volumes: BTreeMap::new() };
        for version in ["1", "2"] {
            let secrets = BTreeMap::from([("db".to_owned(), version.to_owned())]);
            checkpoint.volumes.insert("v".to_owned(), secrets);
            // A crash between the write and the rename leaves this file, which must not block the next write.
            std::fs::write(path.join("secrets.json.next"), "{").expect("written");
            checkpoint.write(&RealFiles, path).expect("written");
            assert_eq!(Checkpoint::read(&RealFiles, path).as_ref(), Some(&checkpoint));
        }

        std::fs::write(path.join(FILE), "{\"namesp").expect("torn");
        assert_eq!(Checkpoint::read(&RealFiles, path), None);
    }
}
