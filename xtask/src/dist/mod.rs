//! `cargo xtask dist`: the archives, the container images, their SBOMs and their checksums.
//! `cargo xtask publish` pushes an image and the chart.

mod archive;
mod chart;
mod clients;
mod conformance;
mod context;
mod image;
mod krew;
mod platform;
mod publish;
mod registry;
mod repository;
mod sbom;
#[cfg(test)]
mod tests;
mod tree;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

pub(crate) use self::clients::check_clients;
pub(crate) use self::conformance::{Part, conformance};
use self::platform::{HOST, Platform};
pub(crate) use self::publish::{Publication, publish};
use self::tree::{Tree, gzip, read, sha256};
use crate::control_plane::target_directory;
use crate::peers::{cargo, root, run, stdout};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The features of the packaged binary.
pub(crate) const FEATURES: &str = "all-providers,pkcs11";

#[derive(Default, clap::Args)]
pub(crate) struct Arguments {
    /// Package these executables, one for each platform, instead of building one
    #[arg(long, value_name = "FILE", num_args = 1..)]
    binary: Vec<PathBuf>,
    /// Also build for arm64, with Debian's cross compiler
    #[arg(long, conflicts_with_all = ["binary", "image_root"])]
    arm64: bool,
    /// Where the archives will be published; adds a manifest for krew
    #[arg(long, conflicts_with = "image_root")]
    url: Option<String>,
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
    let (out, image_root) = (absolute(arguments.out)?, absolute(arguments.image_root)?);
    if let Some(directory) = &image_root {
        anyhow::ensure!(!directory.exists(), "{} exists; name a new directory", directory.display());
    }
    let (time, mut releases) = (time()?, Vec::new());
    for binary in &arguments.binary {
        releases.push(Release::new(std::path::absolute(binary)?, true, time)?);
    }
    if releases.is_empty() {
        releases.push(Release::new(build()?, false, time)?);
    }
    if arguments.arm64 && HOST != platform::ARM64 {
        releases.push(Release::new(cross_build(platform::ARM64)?, false, time)?);
    }
    match (image_root, releases.as_slice()) {
        (Some(directory), [release]) => release.image_files()?.unpack(&directory, time),
        (Some(_), _) => anyhow::bail!("--image-root takes one binary"),
        (None, _) => {
            let out = out.map_or_else(|| target_directory().map(|it| it.join("packages")), Ok)?;
            write(&releases, arguments.url.as_deref(), time, &out)
        }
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

/// Builds the binary that is packaged for Linux on another processor.
fn cross_build(platform: Platform) -> anyhow::Result<PathBuf> {
    let linker = format!("target.{}.linker='{}-gcc'", platform.triple, platform.toolchain());
    build_with(&["--features", FEATURES, "--target", platform.triple, "--config", &linker])?;
    Ok(target_directory()?.join(platform.triple).join("release/coffer"))
}

/// Writes the image `coffer:VERSION` around any build of Coffer. It has no SBOM, which describes one build.
pub(crate) fn image(binary: &Path, archive: &Path) -> anyhow::Result<()> {
    let content = image::archive(&[(Platform::of(binary)?, image::files(binary)?)], time()?)?;
    std::fs::write(archive, content).with_context(|| format!("cannot write {}", archive.display()))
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
    let ask = |arguments: &[&str]| stdout(platform::command(binary).args(arguments));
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
    platform: Platform,
    binary: PathBuf,
    sbom: Vec<u8>,
    notices: Vec<u8>,
}

impl Release {
    /// Only a binary for Linux can be run here, and so checked.
    fn new(binary: PathBuf, is_supplied: bool, time: jiff::Timestamp) -> anyhow::Result<Self> {
        let platform = Platform::of(&binary)?;
        if platform.is_linux() {
            check_complete(&binary)?;
        }
        let crates = sbom::Crates::resolve(platform.triple)?;
        let sbom = format!("{:#}\n", crates.sbom(&read(&binary)?, is_supplied, time)?).into();
        Ok(Self { platform, binary, sbom, notices: crates.notices()?.into() })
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
}

/// Writes the packages, their SBOMs and `SHA256SUMS` into a directory.
fn write(releases: &[Release], url: Option<&str>, time: jiff::Timestamp, out: &Path) -> anyhow::Result<()> {
    let (mut packages, mut archives, mut images) = (Tree::default(), Vec::new(), Vec::new());
    for release @ Release { platform, binary, sbom, .. } in releases {
        let stem = platform.stem();
        anyhow::ensure!(archives.iter().all(|(it, _)| it != platform), "two binaries are for {stem}");
        let archive =
            gzip(&archive::files(*platform, binary, &release.documents()?)?.below(&stem).tar(time)?)?;
        archives.push((*platform, sha256(&archive)));
        packages.file(&format!("{stem}.tar.gz"), archive);
        packages.file(&format!("{stem}.cdx.json"), sbom.as_slice());
        if platform.is_linux() {
            let image = [(*platform, release.image_files()?)];
            packages.file(&format!("{stem}.oci.tar"), image::archive(&image, time)?);
            images.extend(image);
        }
    }
    if 1 < images.len() {
        packages.file(&format!("coffer-{VERSION}.oci.tar"), image::archive(&images, time)?);
    }
    if let Some(url) = url {
        packages.file("coffer.yaml", format!("{:#}\n", krew::manifest(url, &archives)));
    }
    let checksums = packages.checksums();
    packages.file("SHA256SUMS", checksums.as_str());
    packages.unpack(out, time)?;
    eprintln!("xtask: wrote the packages to {}", out.display());
    print!("{checksums}");
    Ok(())
}
