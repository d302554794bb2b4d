//! `cargo xtask dist`: the archive, the container image, their SBOM and their checksums.

mod archive;
mod conformance;
mod image;
mod sbom;
#[cfg(test)]
mod tests;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

pub(crate) use self::conformance::{Part, conformance};
use self::tree::{Tree, gzip, read};
use crate::control_plane::target_directory;
use crate::peers::{cargo, root, run, stdout};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The features of the packaged binary.
pub(crate) const FEATURES: &str = "all-providers,pkcs11";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Package this executable instead of building one
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Where the packages go; defaults to `packages` in the target directory
    #[arg(long, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
    /// Write only the image's files, into this new directory
    #[arg(long, value_name = "DIRECTORY", conflicts_with = "out")]
    image_root: Option<PathBuf>,
}

/// `cargo xtask dist`.
pub(crate) fn task(arguments: Arguments) -> anyhow::Result<()> {
    let absolute = |path: Option<PathBuf>| path.map(std::path::absolute).transpose();
    let binary = absolute(arguments.binary)?;
    match (absolute(arguments.out)?, absolute(arguments.image_root)?) {
        (_, Some(directory)) => {
            anyhow::ensure!(!directory.exists(), "{} exists; name a new directory", directory.display());
            let release = Release::new(binary, time()?)?;
            release.image_files()?.unpack(&directory, release.time)
        }
        (Some(out), None) => Release::new(binary, time()?)?.write(&out),
        (None, None) => Release::new(binary, time()?)?.write(&target_directory()?.join("packages")),
    }
}

/// Builds the binary that is packaged.
pub(crate) fn build() -> anyhow::Result<PathBuf> {
    build_with(&["--features", FEATURES])
}

/// Builds the optimized binary. Without `flags`, it is the one that `cargo install` gives.
pub(crate) fn build_with(flags: &[&str]) -> anyhow::Result<PathBuf> {
    run(cargo().args(["build", "--locked", "--profile=release", "--package", "coffer"]).args(flags))?;
    Ok(target_directory()?.join("release/coffer"))
}

/// Writes the image `coffer:VERSION` around any build of Coffer. It has no SBOM, which describes one build.
pub(crate) fn image(binary: &Path, archive: &Path) -> anyhow::Result<()> {
    let content = image::archive(&image::files(binary)?, time()?)?;
    std::fs::write(archive, content).with_context(|| format!("cannot write {}", archive.display()))
}

/// The processor, by the name that OCI and Kubernetes use.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    }
}

/// The start of each package's file name, and the archive's top directory.
fn stem() -> String {
    format!("coffer-{VERSION}-linux-{}", architecture())
}

/// The time of every file: `SOURCE_DATE_EPOCH`, or the last commit's, or without a repository one second after
/// 1970 began. GNU tar warns about zero.
fn time() -> anyhow::Result<jiff::Timestamp> {
    let commit = || {
        let output =
            Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()).output().ok()?;
        String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
    };
    let set = std::env::var("SOURCE_DATE_EPOCH").ok().filter(|seconds| !seconds.is_empty());
    let seconds = set.or_else(commit).unwrap_or_else(|| "1".to_owned());
    let seconds: u32 = seconds
        .trim()
        .parse()
        .with_context(|| format!("SOURCE_DATE_EPOCH is {seconds:?}, not seconds since 1970"))?;
    Ok(jiff::Timestamp::from_second(seconds.into())?)
}

/// Rejects a binary that the SBOM would describe wrongly: another version, or a build without [`FEATURES`].
fn check_complete(binary: &Path) -> anyhow::Result<()> {
    let ask = |arguments: &[&str]| stdout(Command::new(binary).args(arguments));
    let version = ask(&["--version"])?;
    let (shown, version) = (binary.display(), version.trim());
    anyhow::ensure!(version == format!("coffer {VERSION}"), "{shown} is {version:?}, not coffer {VERSION}");
    let catalog: Value = serde_json::from_str(&ask(&["providers", "--output=json"])?)?;
    let mut missing = Vec::new();
    for list in ["providers", "generators"] {
        let entries = catalog[list].as_array().with_context(|| format!("{shown} lists no {list}"))?;
        let absent = entries.iter().filter(|entry| entry["status"] != "available");
        missing.extend(absent.map(|entry| entry["name"].as_str().unwrap_or(list)));
    }
    if !ask(&["kms-plugin", "--help"])?.contains("--pkcs11-module") {
        missing.push("PKCS#11");
    }
    anyhow::ensure!(
        missing.is_empty(),
        "{shown} lacks {}; build it with --features {FEATURES}",
        missing.join(", ")
    );
    Ok(())
}

/// A binary and the documents that accompany it in each package.
struct Release {
    binary: PathBuf,
    sbom: Vec<u8>,
    notices: Vec<u8>,
    time: jiff::Timestamp,
}

impl Release {
    /// Builds the binary unless one is supplied.
    fn new(supplied: Option<PathBuf>, time: jiff::Timestamp) -> anyhow::Result<Self> {
        let is_supplied = supplied.is_some();
        let binary = supplied.map_or_else(build, Ok)?;
        check_complete(&binary)?;
        let crates = sbom::Crates::resolve()?;
        let sbom = format!("{:#}\n", crates.sbom(&read(&binary)?, is_supplied, time)?).into();
        Ok(Self { binary, sbom, notices: crates.notices()?.into(), time })
    }

    fn documents(&self) -> anyhow::Result<[(&'static str, Vec<u8>); 3]> {
        Ok([
            ("LICENSE", read(root().join("LICENSE"))?),
            ("THIRD-PARTY-LICENSES", self.notices.clone()),
            ("sbom.cdx.json", self.sbom.clone()),
        ])
    }

    fn image_files(&self) -> anyhow::Result<Tree> {
        let mut files = image::files(&self.binary)?;
        for (name, content) in self.documents()? {
            files.file(&format!("usr/share/doc/coffer/{name}"), content);
        }
        Ok(files)
    }

    /// Writes the packages, the SBOM and `SHA256SUMS` into a directory.
    fn write(&self, out: &Path) -> anyhow::Result<()> {
        let stem = stem();
        let prefix = archive::files(&self.binary, &self.documents()?)?.below(&stem);
        let mut packages = Tree::default();
        packages.file(&format!("{stem}.tar.gz"), gzip(&prefix.tar(self.time)?)?);
        packages.file(&format!("{stem}.oci.tar"), image::archive(&self.image_files()?, self.time)?);
        packages.file(&format!("{stem}.cdx.json"), self.sbom.as_slice());
        let checksums = packages.checksums();
        packages.file("SHA256SUMS", checksums.as_str());
        packages.unpack(out, self.time)?;
        eprintln!("xtask: wrote the packages to {}", out.display());
        print!("{checksums}");
        Ok(())
    }
}
