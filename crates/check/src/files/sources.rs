//! Finds and reads the files that the arguments name.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use coffer_types::user_error::UserError;
use serde_json::Value as Json;

use crate::manifests::input::Input;

/// The largest file, in bytes. The output of `helm template` for a whole cluster is one file.
const MAX_FILE: u64 = 64 << 20;
const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
const KUSTOMIZATIONS: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];

#[derive(Default)]
pub(super) struct Sources {
    /// The files in the order of the arguments, and within a folder by name.
    pub(super) files: Vec<File>,
    /// How many Helm charts were skipped, because their templates are not YAML until they are rendered.
    pub(super) charts: usize,
}

pub(super) struct File {
    pub(super) name: String,
    /// The file's content, with every kind of line ending replaced by `\n`.
    pub(super) text: String,
    /// The number of the first line that is not valid UTF-8, if there is one.
    pub(super) invalid_line: Option<usize>,
    /// Whether an argument names the file itself. A file that was found in a folder may not be a manifest at all.
    pub(super) is_named: bool,
    /// Whether a kustomization lists the file among its patches.
    pub(super) is_patch: bool,
}

/// Reads the files and folders that `-f` names. A file that is named twice is read once.
pub(super) fn read(arguments: &[PathBuf]) -> Result<Sources, UserError> {
    if 1 < arguments.iter().filter(|path| *path == "-").count() {
        return Err(UserError::usage("only one file can be read from standard input"));
    }
    let mut sources = Sources::default();
    let mut paths = Vec::new();
    for argument in arguments {
        if argument.is_dir() && argument != "-" {
            list_folder(argument, &mut paths, &mut sources.charts)?;
        } else {
            paths.push(argument.clone());
        }
    }

    let patches = patches_near(&paths);
    let named = BTreeSet::from_iter(arguments);
    let mut seen = BTreeSet::new();
    for path in &paths {
        let identity = path.canonicalize().unwrap_or_else(|_| path.clone());
        let is_patch = patches.contains(&identity);
        if seen.insert(identity) {
            let input = Input::read_at_most(path, MAX_FILE)?;
            sources.files.push(File { is_named: named.contains(path), is_patch, ..File::of(input) });
        }
    }
    Ok(sources)
}

impl File {
    fn of(input: Input) -> Self {
        let bytes = input.content.expose();
        let invalid_line = str::from_utf8(bytes)
            .err()
            .map(|error| 1 + bytes[..error.valid_up_to()].iter().filter(|byte| **byte == b'\n').count());
        // Files that were joined keep their byte order marks.
        let text = String::from_utf8_lossy(bytes)
            .replace("\r\n", "\n")
            .replace('\r', "\n")
            .replace("\n\u{feff}", "\n");
        Self { name: input.name, text, invalid_line, is_named: false, is_patch: false }
    }
}

/// Adds the manifests below `folder`. A link to a folder is not followed, because it can lead in a circle.
fn list_folder(folder: &Path, paths: &mut Vec<PathBuf>, charts: &mut usize) -> Result<(), UserError> {
    let unreadable = |error| UserError::unreachable(format!("cannot read {}: {error}", folder.display()));
    let mut entries =
        fs::read_dir(folder).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(unreadable)?;
    entries.sort_by_key(fs::DirEntry::file_name);

    for entry in entries {
        let path = entry.path();
        let name = entry.file_name();
        let has_extension =
            |wanted: &&str| path.extension().is_some_and(|it| it.eq_ignore_ascii_case(wanted));
        if name.as_encoded_bytes().starts_with(b".") {
            continue;
        }
        if name == "templates" && folder.join("Chart.yaml").exists() {
            *charts += 1;
        } else if entry.file_type().map_err(unreadable)?.is_dir() {
            list_folder(&path, paths, charts)?;
        } else if EXTENSIONS.iter().any(has_extension) && path.is_file() {
            paths.push(path);
        }
    }
    Ok(())
}

/// Returns the canonical paths of the patches that are listed by a kustomization next to one of `paths`, or one
/// folder up.
fn patches_near(paths: &[PathBuf]) -> BTreeSet<PathBuf> {
    let folders = BTreeSet::from_iter(paths.iter().flat_map(|path| path.ancestors().skip(1).take(2)));
    let mut patches = BTreeSet::new();
    for folder in folders {
        let mut found = KUSTOMIZATIONS.iter().filter_map(|name| Input::read(&folder.join(name)).ok());
        let Some(kustomization) = found.next().and_then(|input| input.documents().ok()?.pop()) else {
            continue;
        };

        let lists = ["patches", "patchesStrategicMerge"].map(|field| kustomization[field].as_array());
        let listed = lists.into_iter().flatten().flatten();
        let relative = listed.filter_map(|patch: &Json| patch.as_str().or(patch["path"].as_str()));
        patches.extend(relative.filter_map(|path| folder.join(path).canonicalize().ok()));
    }
    patches
}
