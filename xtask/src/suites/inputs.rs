//! The digest of the files on which the result of a suite depends.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::catalog::Suite;
use crate::peers::{cargo, stdout};

/// The inputs of every suite.
const COMMON: [&str; 5] = [".cargo", "Cargo.lock", "Cargo.toml", "peers/install.py", "xtask/src"];

/// A checkout with its uncommitted changes, and without the files that Git ignores. Paths are relative to it.
pub(super) struct Sources {
    files: BTreeMap<PathBuf, [u8; 32]>,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Metadata {
    workspace_root: PathBuf,
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    manifest_path: PathBuf,
    dependencies: Vec<Dependency>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
}

impl Sources {
    pub(super) fn read(root: &Path) -> anyhow::Result<Self> {
        let list = ["ls-files", "-z", "--cached", "--others", "--exclude-standard"];
        let mut files = BTreeMap::new();
        for name in stdout(Command::new("git").arg("-C").arg(root).args(list))?.split_terminator('\0') {
            // Git also lists a deleted file, and a link to a folder without that folder's files.
            let path = root.join(name);
            let paths = if path.is_dir() { crate::files::below(&path)? } else { vec![path] };
            for path in paths.iter().filter(|it| it.exists()) {
                let content = std::fs::read(path).with_context(|| format!("cannot read {name}"))?;
                files.insert(path.strip_prefix(root)?.to_owned(), Sha256::digest(content).into());
            }
        }

        let describe = ["metadata", "--no-deps", "--format-version=1", "--manifest-path"];
        let metadata = stdout(cargo().args(describe).arg(root.join("Cargo.toml")))?;
        let Metadata { workspace_root, mut packages } = serde_json::from_str(&metadata)?;
        for package in &mut packages {
            package.manifest_path = package.manifest_path.strip_prefix(&workspace_root)?.to_owned();
        }
        Ok(Self { files, packages })
    }

    pub(super) fn digest(&self, suite: &Suite) -> anyhow::Result<String> {
        let crates = self.folders_with_dependencies(suite.package);
        anyhow::ensure!(
            crates.is_empty() == suite.package.is_none(),
            "{} names an unknown crate",
            suite.arguments
        );
        let is_source = |file: &Path| {
            let mut in_crates = crates.iter().filter_map(|folder| file.strip_prefix(folder).ok());
            in_crates.any(|it| !it.starts_with("tests") && !it.starts_with("benches"))
        };
        let is_named = |file: &Path| COMMON.iter().chain(suite.paths).any(|path| file.starts_with(path));

        let mut hash = Sha256::new();
        for (file, content) in self.files.iter().filter(|(file, _)| is_named(file) || is_source(file)) {
            hash.update(format!("{}\0", file.display()));
            hash.update(content);
        }
        Ok(hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect())
    }

    fn folders_with_dependencies(&self, package: Option<&str>) -> BTreeSet<&Path> {
        let mut folders = BTreeSet::new();
        let mut names = Vec::from_iter(package);
        while let Some(name) = names.pop() {
            let Some(package) = self.packages.iter().find(|it| it.name == name) else { continue };
            if package.manifest_path.parent().is_some_and(|folder| folders.insert(folder)) {
                names.extend(package.dependencies.iter().map(|it| it.name.as_str()));
            }
        }
        folders
    }
}
