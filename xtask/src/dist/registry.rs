//! `cargo xtask conformance packages registry`: what a registry serves after `cargo xtask publish`.
//!
//! The images have no programs. `cargo xtask conformance gitops` installs a real one, for one platform.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};

use super::platform::{AMD64, ARM64};
use super::tree::{Tree, sha256};
use super::{VERSION, image, time};
use crate::control_plane::program;
use crate::peers::{cache, install, stdout};
use crate::port::free_port;

pub(super) fn check(directory: &Path) -> anyhow::Result<()> {
    install(&["docker-registry", "helm", "skopeo"])?;
    let registry = Registry::start(directory)?;
    let image = format!("{}/owner/coffer", registry.address);

    let install_command = stdout(&mut publish(&registry, directory, "first")?)?;
    let chart = format!("oci://{image}/charts/coffer");
    anyhow::ensure!(install_command.contains(&chart), "the install command is {install_command}");
    for architecture in [AMD64.architecture, ARM64.architecture] {
        let config = inspect(&image, &["--config", "--override-arch", architecture])?;
        let config: Value = serde_json::from_str(&config)?;
        anyhow::ensure!(config["architecture"] == architecture, "{architecture} gets {config}");
    }

    let index = inspect(&image, &["--raw"])?;
    let chart_manifest = || inspect(&format!("{image}/charts/coffer"), &["--raw"]);
    let first_chart = chart_manifest()?;
    // Helm records the time of a push in seconds.
    std::thread::sleep(Duration::from_secs(1));
    stdout(&mut publish(&registry, directory, "first")?)?;
    anyhow::ensure!(chart_manifest()? == first_chart, "the published chart was replaced");
    let other = publish(&registry, directory, "second")?.output()?;
    let is_rejected = String::from_utf8_lossy(&other.stderr).contains("is already published");
    anyhow::ensure!(is_rejected && !other.status.success(), "another image was not rejected: {other:?}");
    anyhow::ensure!(inspect(&image, &["--raw"])? == index, "the published image was replaced");

    let pinned = format!("{image}:{VERSION}@sha256:{}", sha256(index.as_bytes()));
    let mirror = format!("mirror.example.com/coffer:{VERSION}");
    let digest = format!("sha256:{}", sha256(b""));
    for (value, expected) in [
        ("replicaCount=1", &pinned),
        ("image.repository=null", &pinned),
        ("image.tag=other", &format!("{image}:other")),
        ("image.repository=mirror.example.com/coffer", &mirror),
        ("global.repository=mirror.example.com/coffer", &mirror),
        (&format!("image.digest={digest}"), &format!("{image}:{VERSION}@{digest}")),
    ] {
        let images = rendered_images(&chart, value)?;
        anyhow::ensure!(
            images.iter().eq([expected]),
            "with {value}, the chart runs {images:?}, not {expected}"
        );
    }
    Ok(())
}

/// Writes the packages of an image for both platforms, and returns the command that publishes them.
fn publish(registry: &Registry, directory: &Path, content: &str) -> anyhow::Result<Command> {
    let images = [AMD64, ARM64].map(|platform| {
        let mut files = Tree::default();
        files.file(platform.architecture, content);
        (platform, files)
    });
    let out = directory.join(content);
    let mut packages = Tree::default();
    packages.file(&format!("coffer-{VERSION}.oci.tar"), image::archive(&images, time()?)?);
    packages.file("SHA256SUMS", packages.checksums());
    packages.unpack(&out, time()?)?;

    let mut command = Command::new(std::env::current_exe()?);
    command.args(["publish", "--plain-http", "--repository", &format!("{}/Owner/Coffer", registry.address)]);
    command.arg("--packages").arg(out).env("PATH", cache()?.join("bin"));
    Ok(command)
}

fn inspect(image: &str, options: &[&str]) -> anyhow::Result<String> {
    let mut skopeo = Command::new(program("skopeo")?);
    skopeo.args(["inspect", "--tls-verify=false"]).args(options);
    stdout(skopeo.arg(format!("docker://{image}:{VERSION}")))
}

fn rendered_images(chart: &str, value: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut helm = Command::new(program("helm")?);
    helm.args(["template", "coffer", chart, "--plain-http", "--version", VERSION]);
    let manifests = stdout(helm.args(["--set", "installCRDs=false", "--set", value]))?;

    let images = manifests.lines().filter_map(|line| line.trim_start().strip_prefix("image: "));
    Ok(images.map(|image| image.trim_matches('"').to_owned()).collect())
}

/// Runs on loopback until it is dropped.
struct Registry {
    address: String,
    process: Child,
}

impl Registry {
    fn start(directory: &Path) -> anyhow::Result<Self> {
        let address = format!("127.0.0.1:{}", free_port());
        let file = directory.join("registry.yaml");
        let config = json!({
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": directory.join("registry")}},
            "http": {"addr": address},
        });
        std::fs::write(&file, config.to_string())?;

        // It logs an error for each blob that a client checks before uploading it.
        let log = directory.join("registry.log");
        let mut server = Command::new(program("docker-registry")?);
        server.arg("serve").arg(file).stdout(Stdio::null()).stderr(std::fs::File::create(&log)?);
        let process = server.spawn()?;
        let mut registry = Self { address, process };
        while std::net::TcpStream::connect(&registry.address).is_err() {
            let is_running = registry.process.try_wait()?.is_none();
            anyhow::ensure!(is_running, "the registry ended: {}", std::fs::read_to_string(&log)?);
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(registry)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
