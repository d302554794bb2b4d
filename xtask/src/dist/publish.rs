//! `cargo xtask publish`: pushes the image and the chart to a registry, with skopeo and Helm from `PATH`.
//!
//! It does not call cargo, so it also runs in a network namespace that has only the registry.
//!
//! - The tag is `v` and the version, because the packages take their names from `Cargo.toml`. The release workflow
//!   checks that before it builds, and also the changelog's heading, skopeo, Helm and the login at the registry.
//! - The chart names the digest of the image that was published with it. A user who sets another repository or tag gets
//!   that image, without the digest.
//! - The chart's alerts link to the manual of its tag. That needs the repository's address, which only a name on
//!   ghcr.io gives.
//! - A different image under the same version fails, because installed charts depend on the first.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::Value;

use super::repository::Repository;
use super::tree::{read, sha256};
use super::{VERSION, chart, time};
use crate::peers::stdout;

/// How skopeo reports a tag that does not exist. Some registries deny the first read of a new repository instead.
/// Credentials that really may not read it fail at the push.
const ABSENT: [&str; 5] = ["manifest unknown", "name unknown", "not found", "denied", "forbidden"];

#[derive(clap::Args)]
pub(crate) struct Publication {
    /// The directory that `cargo xtask dist` wrote
    #[arg(long, value_name = "DIRECTORY", required_unless_present = "check")]
    packages: Option<PathBuf>,
    /// Where the image goes; the chart goes to charts/coffer below it
    #[arg(long, value_name = "HOST/OWNER/NAME")]
    repository: Repository,
    /// The Git tag of the release, which must be `v` and the version
    #[arg(long)]
    tag: Option<String>,
    /// Only check the repository's name and the versions
    #[arg(long, conflicts_with_all = ["packages", "outputs"])]
    check: bool,
    /// Allow a registry without TLS
    #[arg(long)]
    plain_http: bool,
    /// Append the names, the digests and the install command to this file, as NAME=VALUE lines
    #[arg(long, value_name = "FILE")]
    outputs: Option<PathBuf>,
}

/// `cargo xtask publish`. Prints the command that installs the result, and nothing else, to standard output.
pub(crate) fn publish(publication: &Publication) -> anyhow::Result<()> {
    check_version(VERSION, publication.tag.as_deref())?;
    chart::check_version()?;
    let Some(packages) = &publication.packages else {
        return Ok(());
    };

    // The chart is packaged before the first push and pushed last, so it never names an image that is missing.
    let image = Image::find(packages)?;
    let directory = tempfile::tempdir()?;
    let chart = publication.package_chart(&image, directory.path())?;
    publication.push_image(&image)?;
    let chart_digest = publication.push_chart(&chart, &image)?;

    let install = publication.install_command();
    if let Some(path) = &publication.outputs {
        let repository = &publication.repository;
        let lines = format!(
            "image={}\nimage-digest={}\nchart={}\nchart-digest={chart_digest}\ninstall={install}\n",
            repository.image(),
            image.digest,
            repository.chart()
        );
        let file = std::fs::File::options().create(true).append(true).open(path);
        file.and_then(|mut file| file.write_all(lines.as_bytes()))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    println!("{install}");
    Ok(())
}

fn check_version(version: &str, tag: Option<&str>) -> anyhow::Result<()> {
    anyhow::ensure!(!version.contains('+'), "an image's tag cannot have the `+` of the version {version}");
    if let Some(tag) = tag {
        anyhow::ensure!(
            tag == format!("v{version}"),
            "the tag is {tag}, but Cargo.toml has the version {version}; change the version, or tag v{version}"
        );
    }
    Ok(())
}

impl Publication {
    fn package_chart(&self, image: &Image, directory: &Path) -> anyhow::Result<PathBuf> {
        let source = directory.join("coffer");
        chart::files(self.repository.image(), &image.digest)?.unpack(&source, time()?)?;
        stdout(Command::new("helm").arg("package").arg(source).arg("--destination").arg(directory))?;
        Ok(directory.join(format!("coffer-{VERSION}.tgz")))
    }

    /// Pushing the same image again is allowed, so that a release that failed halfway can be repeated.
    fn push_image(&self, image: &Image) -> anyhow::Result<()> {
        let name = self.repository.image();
        if let Some(published) = self.published_digest(name)? {
            anyhow::ensure!(
                published == image.digest,
                "{name}:{VERSION} is already published as {published}, and these packages have {}; release a new \
                 version, or delete that one from the registry if nobody uses it",
                image.digest
            );
        }

        eprintln!("xtask: pushing {} to {name}:{VERSION}", image.file);
        // A trust policy applies to the source, which is a local file with a verified checksum. skopeo would take
        // a colon in the directory's path for the start of a tag.
        let status = Command::new("skopeo")
            .args(["--insecure-policy", "copy", "--all", "--preserve-digests", "--retry-times=3"])
            .args(self.plain_http.then_some("--dest-tls-verify=false"))
            .args([format!("oci-archive:{}", image.file), format!("docker://{name}:{VERSION}")])
            .current_dir(&image.directory)
            .stdout(std::io::stderr())
            .status()
            .context("cannot start skopeo")?;
        anyhow::ensure!(status.success(), "skopeo could not push {name}:{VERSION}");

        let published = self.published_digest(name)?;
        anyhow::ensure!(
            published.as_ref() == Some(&image.digest),
            "after the push, the registry does not serve {} as {name}:{VERSION}",
            image.digest
        );
        Ok(())
    }

    /// Returns the digest of the chart's manifest.
    fn push_chart(&self, package: &Path, image: &Image) -> anyhow::Result<String> {
        let name = self.repository.chart();
        // Helm puts the chart's annotations and the time into the manifest, so a second push would change its digest.
        if self.published_manifest(&name)?.is_some_and(|manifest| manifest.contains(&image.digest)) {
            eprintln!(
                "xtask: {name}:{VERSION} is already published and stays; an edited chart needs a new version"
            );
        } else {
            let mut helm = Command::new("helm");
            helm.arg("push").arg(package).arg(format!("oci://{}", self.repository.charts()));
            stdout(helm.args(self.plain_http.then_some("--plain-http")))?;
        }

        self.published_digest(&name)?
            .with_context(|| format!("after the push, the registry does not serve {name}:{VERSION}"))
    }

    /// The digest that the registry has for this version of `name`, if any.
    fn published_digest(&self, name: &str) -> anyhow::Result<Option<String>> {
        Ok(self.published_manifest(name)?.map(|manifest| format!("sha256:{}", sha256(manifest.as_bytes()))))
    }

    fn published_manifest(&self, name: &str) -> anyhow::Result<Option<String>> {
        let output = Command::new("skopeo")
            .args(["inspect", "--raw"])
            .args(self.plain_http.then_some("--tls-verify=false"))
            .arg(format!("docker://{name}:{VERSION}"))
            .output()
            .context("cannot start skopeo")?;
        if output.status.success() {
            return Ok(Some(String::from_utf8(output.stdout)?));
        }

        let error = String::from_utf8_lossy(&output.stderr);
        let is_absent = ABSENT.iter().any(|message| error.to_lowercase().contains(message));
        anyhow::ensure!(is_absent, "cannot check whether {name}:{VERSION} is published: {}", error.trim());
        Ok(None)
    }

    fn install_command(&self) -> String {
        format!(
            "helm install coffer oci://{} --version {VERSION} --namespace coffer --create-namespace --wait{}",
            self.repository.chart(),
            if self.plain_http { " --plain-http" } else { "" }
        )
    }
}

/// An OCI archive among the packages.
#[derive(Debug)]
struct Image {
    directory: PathBuf,
    file: String,
    /// The digest of its manifest, or of its index if it has several platforms.
    digest: String,
}

impl Image {
    /// The image with the most platforms. Only `SHA256SUMS` is consulted, because the directory can also have the
    /// files of an earlier run.
    fn find(directory: &Path) -> anyhow::Result<Self> {
        let list = directory.join("SHA256SUMS");
        let checksums = String::from_utf8(read(&list).context("run `cargo xtask dist` first")?)?;
        let listed = |prefix: String| {
            let mut entries = checksums.lines().filter_map(|line| line.split_once("  "));
            entries.find(|(_, file)| file.starts_with(&prefix) && file.ends_with(".oci.tar"))
        };
        let (checksum, file) = listed(format!("coffer-{VERSION}.oci"))
            .or_else(|| listed(format!("coffer-{VERSION}-linux-")))
            .with_context(|| format!("{} lists no image of Coffer {VERSION}", list.display()))?;

        let archive = read(directory.join(file))?;
        anyhow::ensure!(sha256(&archive) == checksum, "{file} does not match {}", list.display());
        let digest = named_digest(&archive).with_context(|| format!("{file} is not an OCI archive"))?;
        Ok(Self { directory: directory.to_owned(), file: file.to_owned(), digest })
    }
}

fn named_digest(archive: &[u8]) -> anyhow::Result<String> {
    for entry in tar::Archive::new(archive).entries()? {
        let entry = entry?;
        if entry.path()? == Path::new("index.json") {
            let index: Value = serde_json::from_reader(entry)?;
            return Ok(index["manifests"][0]["digest"].as_str().context("its index is empty")?.to_owned());
        }
    }
    anyhow::bail!("it has no index.json")
}

#[cfg(test)]
mod tests {
    use super::super::image;
    use super::super::platform::{AMD64, ARM64, Platform};
    use super::super::tree::Tree;
    use super::*;

    #[test]
    fn the_tag_must_name_the_version() {
        for (version, tag, is_accepted) in [
            ("0.2.0", Some("v0.2.0"), true),
            ("0.2.0-rc.1", Some("v0.2.0-rc.1"), true),
            ("0.2.0", None, true),
            ("0.2.0", Some("v0.2.1"), false),
            ("0.2.0", Some("v0.2.0-rc.1"), false),
            ("0.2.0", Some("0.2.0"), false),
            ("0.2.0+1", Some("v0.2.0+1"), false),
        ] {
            assert_eq!(check_version(version, tag).is_ok(), is_accepted, "{version} {tag:?}");
        }
    }

    #[test]
    fn the_listed_image_with_the_most_platforms_is_published() {
        let directory = tempfile::tempdir().unwrap();
        let time = jiff::Timestamp::UNIX_EPOCH;
        let single = format!("{}.oci.tar", AMD64.stem());
        let both = format!("coffer-{VERSION}.oci.tar");
        let write = |images: &[(&str, &[Platform])]| {
            let mut packages = Tree::default();
            for (file, platforms) in images {
                let layers = Vec::from_iter(platforms.iter().map(|platform| (*platform, Tree::default())));
                packages.file(file, image::archive(&layers, time).unwrap());
            }
            packages.file("SHA256SUMS", packages.checksums());
            packages.unpack(directory.path(), time).unwrap();
        };
        let find = || Image::find(directory.path());

        write(&[(&single, &[AMD64]), (&both, &[AMD64, ARM64])]);
        assert_eq!(find().unwrap().file, both);

        write(&[(&single, &[AMD64])]);
        assert_eq!(find().unwrap().file, single, "the other file is from the earlier run");

        std::fs::write(directory.path().join(&single), "truncated").unwrap();
        assert!(find().unwrap_err().to_string().contains("does not match"));

        write(&[("coffer-0.0.1-linux-amd64.oci.tar", &[AMD64])]);
        assert!(find().unwrap_err().to_string().contains("lists no image"));
    }
}
