//! The crates of the packaged build, as a CycloneDX document and as licence notices.
//!
//! `cargo tree` selects them, because `cargo metadata` resolves the features of the whole workspace and its
//! tests together.
//!
//! The document lists each crate of the build with its package URL, licence and dependencies, and each third-party
//! crate's checksum. Crates that run only at build time have the scope `excluded`, and those that only tests use are
//! absent. With `--binary`, the list still comes from the checkout's `Cargo.lock`, and the property `coffer:binary` is
//! `supplied`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::tree::{read, sha256};
use super::{FEATURES, VERSION};
use crate::peers::{cargo, root, stdout};

/// A crate's name and version.
type Id = (String, String);

/// What each crate depends on directly.
type Graph = BTreeMap<Id, BTreeSet<Id>>;

pub(super) struct Crates {
    graph: Graph,
    /// Those in the binary. The others are procedural macros, or used by them or by build scripts.
    linked: BTreeSet<Id>,
    /// The entries of `cargo metadata`.
    packages: BTreeMap<Id, Value>,
    checksums: BTreeMap<Id, String>,
}

impl Crates {
    /// The crates that [`super::build`] compiles for the target `triple`.
    pub(super) fn resolve(triple: &str) -> anyhow::Result<Self> {
        let tree = |edges| {
            let selection =
                ["--package", "coffer", "--features", FEATURES, "--edges", edges, "--target", triple];
            graph(&stdout(
                cargo().args(["tree", "--locked", "--color=never", "--prefix=depth"]).args(selection),
            )?)
        };
        let options = [
            "--locked",
            "--format-version=1",
            "--all-features",
            "--filter-platform=host-tuple",
            "--filter-platform",
            triple,
        ];
        let metadata: Value = serde_json::from_str(&stdout(cargo().arg("metadata").args(options))?)?;
        let id =
            |package: &Value| Some((package["name"].as_str()?.into(), package["version"].as_str()?.into()));
        let packages = metadata["packages"].as_array().into_iter().flatten();
        Ok(Self {
            graph: tree("normal,build")?,
            linked: tree("normal,no-proc-macro")?.into_keys().collect(),
            packages: packages.filter_map(|package| Some((id(package)?, package.clone()))).collect(),
            checksums: checksums(&String::from_utf8(read(root().join("Cargo.lock"))?)?),
        })
    }

    fn package(&self, id: &Id) -> anyhow::Result<&Value> {
        self.packages.get(id).with_context(|| format!("cargo metadata does not list {id:?}"))
    }

    /// The crate's SPDX expression. Old manifests write `/` for `OR`.
    fn license(&self, id: &Id) -> anyhow::Result<String> {
        let license =
            self.package(id)?["license"].as_str().with_context(|| format!("{id:?} has no licence"))?;
        Ok(license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR "))
    }

    fn component(&self, id: &Id) -> anyhow::Result<Value> {
        let mut component = json!({
            "type": "library",
            "bom-ref": purl(id),
            "name": id.0,
            "version": id.1,
            "purl": purl(id),
            "scope": if self.linked.contains(id) { "required" } else { "excluded" },
            "licenses": [{"expression": self.license(id)?}],
        });
        if !self.package(id)?["source"].is_null() {
            let checksum =
                self.checksums.get(id).with_context(|| format!("Cargo.lock has no checksum of {id:?}"))?;
            component["hashes"] = json!([{"alg": "SHA-256", "content": checksum}]);
        }
        Ok(component)
    }

    /// A CycloneDX 1.5 document. `supplied` records that the binary was built by someone else, who may have
    /// used other sources.
    pub(super) fn sbom(&self, binary: &[u8], supplied: bool, time: jiff::Timestamp) -> anyhow::Result<Value> {
        let coffer = ("coffer".to_owned(), VERSION.to_owned());
        let mut application = self.component(&coffer)?;
        application["type"] = "application".into();
        application["hashes"] = json!([{"alg": "SHA-256", "content": sha256(binary)}]);
        application["properties"] = json!([
            {"name": "coffer:features", "value": FEATURES},
            {"name": "coffer:binary", "value": if supplied { "supplied" } else { "built" }},
        ]);
        let components = self.graph.keys().filter(|id| **id != coffer).map(|id| self.component(id));
        let dependencies = self.graph.iter().map(
            |(id, used)| json!({"ref": purl(id), "dependsOn": used.iter().map(purl).collect::<Vec<_>>()}),
        );
        Ok(json!({
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "version": 1,
            "metadata": {"timestamp": time.to_string(), "component": application},
            "components": components.collect::<anyhow::Result<Vec<_>>>()?,
            "dependencies": dependencies.collect::<Vec<_>>(),
        }))
    }

    /// Each third-party crate in the binary with its licence, and then each distinct licence file once.
    pub(super) fn notices(&self) -> anyhow::Result<String> {
        let mut notices =
            "Coffer contains the following crates. Their licence files follow the list.\n\n".to_owned();
        let mut users: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for id in &self.linked {
            let package = self.package(id)?;
            if package["source"].is_null() {
                continue;
            }
            let name = format!("{} {}", id.0, id.1);
            let manifest = Path::new(package["manifest_path"].as_str().context("a crate has no manifest")?);
            let texts = license_files(&manifest.with_file_name(""), false)?;
            let remark = if texts.is_empty() { " (published without a licence file)" } else { "" };
            notices += &format!("{name}: {}{remark}\n", self.license(id)?);
            for text in texts {
                users.entry(text).or_default().insert(name.clone());
            }
        }
        for (text, names) in users {
            notices += &format!("\n{}\n{}\n\n{text}\n", "=".repeat(80), Vec::from_iter(names).join(", "));
        }
        Ok(notices)
    }
}

/// The texts of a directory's licence files, or of all its files.
fn license_files(directory: &Path, all: bool) -> anyhow::Result<Vec<String>> {
    let mut texts = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if !all && !["LICEN", "UNLICENSE", "COPY", "NOTICE"].iter().any(|start| name.starts_with(start)) {
            continue;
        }
        if entry.path().is_dir() {
            texts.extend(license_files(&entry.path(), true)?);
        } else {
            texts.push(String::from_utf8_lossy(&read(entry.path())?).replace("\r\n", "\n").trim().to_owned());
        }
    }
    Ok(texts)
}

fn purl((name, version): &Id) -> String {
    format!("pkg:cargo/{name}@{}", version.replace('+', "%2B"))
}

/// Reads the output of `cargo tree --prefix=depth`.
fn graph(tree: &str) -> anyhow::Result<Graph> {
    let mut graph = Graph::new();
    let mut parents: Vec<Id> = Vec::new();
    for line in tree.lines() {
        let parse = || {
            let (depth, rest) = line.split_at(line.find(|character: char| !character.is_ascii_digit())?);
            let mut words = rest.split(' ');
            Some((
                depth.parse().ok()?,
                (words.next()?.to_owned(), words.next()?.strip_prefix('v')?.to_owned()),
            ))
        };
        let (depth, id) = parse().with_context(|| format!("unexpected output of cargo tree: {line}"))?;
        parents.truncate(depth);
        if let Some(parent) = parents.last() {
            graph.entry(parent.clone()).or_default().insert(id.clone());
        }
        graph.entry(id.clone()).or_default();
        parents.push(id);
    }
    Ok(graph)
}

/// The checksums in a `Cargo.lock`.
fn checksums(lock: &str) -> BTreeMap<Id, String> {
    let entry = |table: &str| {
        let field = |key: &str| {
            let value = table.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(" = "))?;
            Some(value.trim_matches('"').to_owned())
        };
        Some(((field("name")?, field("version")?), field("checksum")?))
    };
    lock.split("[[package]]").filter_map(entry).collect()
}
