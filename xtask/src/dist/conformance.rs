//! `cargo xtask conformance packages`: installs Coffer in each documented way and runs it outside the checkout.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context as _;
use clap::ValueEnum;

use super::clients::{WINDOWS, check_clients};
use super::context::Context;
use super::platform::{ARM64, HOST};
use super::{Release, VERSION, archive, build, cross_build, registry, time, write};
use crate::cluster::{Cluster, Maker, Setup};
use crate::control_plane::{BINARY, target_directory};
use crate::peers::{cache, cargo, install, root, run, stdout};

#[derive(Debug, Clone, Copy, PartialEq, ValueEnum)]
pub(crate) enum Part {
    Context,
    Archive,
    Image,
    Arm64,
    Clients,
    Workflow,
    Registry,
    Install,
    Crates,
}

/// Returns the path of a binary.
type Build = fn() -> anyhow::Result<PathBuf>;

/// Runs the named parts, or all. Each gets an empty directory outside the checkout.
pub(crate) fn conformance(parts: &[Part]) -> anyhow::Result<()> {
    let is_chosen = |part: &Part| parts.is_empty() || parts.contains(part);
    // The part `context` runs first and builds the same sources with the same command, so its binary is reused.
    let native: Build = if is_chosen(&Part::Context) { context_binary } else { build };

    for part in Part::value_variants().iter().filter(|part| is_chosen(part)) {
        let name = format!("{part:?}").to_lowercase();
        let check = |directory: &Path| match part {
            Part::Context => docker_build(directory),
            Part::Archive => unpacked_archive(directory, native),
            Part::Image => container(directory, native),
            Part::Arm64 => emulated(directory, native),
            Part::Clients => clients(directory),
            Part::Workflow => workflow(directory),
            Part::Registry => registry::check(directory),
            Part::Install => git_install(directory),
            Part::Crates => crates(directory),
        };
        let directory = tempfile::tempdir()?;
        anyhow::ensure!(!directory.path().starts_with(root()), "TMPDIR must be outside the checkout");
        let started = std::time::Instant::now();
        check(directory.path()).with_context(|| format!("packages: {name}"))?;
        println!("packages: {name} passed in {} s", started.elapsed().as_secs());
    }
    Ok(())
}

/// The binary that `variable` names, or a new build.
fn release(variable: &str, build: Build, time: jiff::Timestamp) -> anyhow::Result<Release> {
    let supplied = std::env::var_os(variable).map(std::path::absolute).transpose()?;
    Release::new(supplied.clone().map_or_else(build, Ok)?, supplied.is_some(), time)
}

fn packages(directory: &Path, native: Build, time: jiff::Timestamp) -> anyhow::Result<()> {
    write(&[release(BINARY, native, time)?], None, time, directory)
}

/// Runs the Dockerfile's command in a copy of its context, and then the binary in the image's file system.
fn docker_build(directory: &Path) -> anyhow::Result<()> {
    anyhow::ensure!(rustix::process::geteuid().is_root(), "entering the image's file system needs root");
    let source = directory.join("source");
    let image = directory.join("image");
    Context::of(&root())?.copy(&source)?;

    let dockerfile = std::fs::read_to_string(root().join("Dockerfile"))?;
    let commands = Vec::from_iter(dockerfile.lines().filter_map(|line| line.strip_prefix("RUN ")));
    let command = match commands.as_slice() {
        [only] => only.strip_suffix(" /image"),
        _ => None,
    };
    let command = command.context("the Dockerfile must have one RUN, whose last argument is /image")?;

    // The copy shares the checkout's compiled dependencies. Cargo would also confuse their workspace crates, but
    // keeps those apart that are compiled through a wrapper.
    run(Command::new("sh")
        .args(["-c", &format!("{command} \"$1\""), "sh"])
        .arg(&image)
        .env("CARGO_BUILD_BUILD_DIR", target_directory()?)
        .env("CARGO_TARGET_DIR", context_target()?)
        .env("RUSTC_WORKSPACE_WRAPPER", "/usr/bin/env")
        .current_dir(&source))?;

    let mut chroot = Command::new("chroot");
    chroot.arg("--userspec=65532:65532").arg(&image).args(["/usr/local/bin/coffer", "--version"]);
    expect(&mut chroot, &format!("coffer {VERSION}"))?;
    // The demo needs /proc and /dev, which a container engine would mount.
    demo(&mut user(directory, image.join("usr/local/bin/coffer")))
}

fn context_target() -> anyhow::Result<PathBuf> {
    Ok(target_directory()?.join("context"))
}

fn context_binary() -> anyhow::Result<PathBuf> {
    Ok(context_target()?.join("release/coffer"))
}

fn unpacked_archive(directory: &Path, native: Build) -> anyhow::Result<()> {
    install(&["kubectl"])?;
    let (out, prefix) = (directory.join("packages"), directory.join("prefix"));
    let time = time()?;
    packages(&out, native, time)?;
    let verify = |directory: &Path, list: &str| {
        run(Command::new("sha256sum").args(["--check", "--strict", "--quiet", list]).current_dir(directory))
    };
    verify(&out, "SHA256SUMS")?;
    std::fs::create_dir(&prefix)?;
    run(Command::new("tar")
        .arg("-xzf")
        .arg(out.join(format!("{}.tar.gz", HOST.stem())))
        .arg("--strip-components=1")
        .current_dir(&prefix))?;
    verify(&prefix, archive::CHECKSUMS)?;

    let kubectl = cache()?.join("bin/kubectl");
    expect(user(&prefix, kubectl).args(["coffer", "--version"]), &format!("coffer {VERSION}"))?;
    let completion = "source share/bash-completion/completions/coffer && complete -p coffer";
    expect(Command::new("bash").args(["-c", completion]).current_dir(&prefix), "-F _coffer")?;
    let page = "share/man/man1/coffer-keys-root-check.1";
    expect(Command::new("cat").arg(prefix.join(page)), ".TH coffer-keys-root-check 1")?;
    demo(&mut user(&prefix, prefix.join("bin/coffer")))?;

    let again = directory.join("again");
    packages(&again, native, time)?;
    verify(&again, "../packages/SHA256SUMS").context("the packages are not reproducible")
}

/// The kubelet finds the image by its short name, and runs it under the `restricted` Pod Security Standard.
fn container(directory: &Path, native: Build) -> anyhow::Result<()> {
    packages(directory, native, time()?)?;
    run_image(directory, &directory.join(format!("{}.oci.tar", HOST.stem())))
}

fn run_image(directory: &Path, image: &Path) -> anyhow::Result<()> {
    let setup = Setup { server: Maker::Upstream, node: Maker::Upstream, node_config: "" };
    // Nothing in this cluster runs Coffer from the machine.
    let cluster = Cluster::start_with(setup, "coffer".into())?;
    cluster.import(image)?;
    let pod = serde_json::json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "demo"},
        "spec": {
            "restartPolicy": "Never",
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "demo",
                "image": format!("coffer:{VERSION}"),
                "imagePullPolicy": "Never",
                "args": ["demo", "--once"],
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
        },
    });
    let manifest = directory.join("pod.json");
    std::fs::write(&manifest, pod.to_string())?;
    let kubectl = |arguments: &[&str]| run(cluster.command("kubectl").args(arguments));
    kubectl(&["label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted"])?;
    kubectl(&["create", "--filename", &manifest.to_string_lossy()])?;
    let ended = kubectl(&["wait", "pod/demo", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=3m"]);
    if ended.is_err() {
        kubectl(&["describe", "pod/demo"])?;
    }
    expect(cluster.command("kubectl").args(["logs", "demo"]), HELD).and(ended)
}

/// qemu-user runs the demo from the arm64 archive and from the files of that image. The kubelet then picks its own
/// platform from the image for both.
fn emulated(directory: &Path, native: Build) -> anyhow::Result<()> {
    anyhow::ensure!(HOST != ARM64, "the other parts test arm64 on this machine");
    let (out, prefix, image) =
        (directory.join("packages"), directory.join("prefix"), directory.join("image"));
    let time = time()?;
    let releases =
        [release(BINARY, native, time)?, release("COFFER_ARM64_BINARY", || cross_build(ARM64), time)?];
    write(&releases, None, time, &out)?;
    std::fs::create_dir(&prefix)?;
    let archive = out.join(format!("{}.tar.gz", ARM64.stem()));
    run(Command::new("tar").arg("-xzf").arg(archive).arg("--strip-components=1").current_dir(&prefix))?;
    demo(ARM64.emulator(&ARM64.sysroot()).arg("bin/coffer").current_dir(&prefix))?;
    releases[1].image_files()?.unpack(&image, time)?;
    demo(ARM64.emulator(&image).arg("usr/local/bin/coffer").current_dir(&image))?;
    run_image(directory, &out.join(format!("coffer-{VERSION}.oci.tar")))
}

/// Links the client for Windows with MinGW. Linking for macOS needs Apple's SDK, so that is only type-checked.
fn clients(_: &Path) -> anyhow::Result<()> {
    check_clients()?;
    run(cargo().args([
        "build",
        "--locked",
        "--package=coffer",
        "--features",
        super::FEATURES,
        "--target",
        WINDOWS,
    ]))
}

fn workflow(_: &Path) -> anyhow::Result<()> {
    install(&["actionlint"])?;
    run(Command::new(cache()?.join("bin/actionlint")).current_dir(root()))
}

/// Installs the last commit. The dependencies are shared with `cargo build --release`.
fn git_install(prefix: &Path) -> anyhow::Result<()> {
    // Cargo never checks a git source for changes, and would take Coffer's crates from an earlier build.
    run(cargo().args(["clean", "--release", "--workspace"]))?;
    let commit = stdout(Command::new("git").args(["rev-parse", "HEAD"]))?;
    run(cargo()
        .args(["install", "--locked", "--git", &format!("file://{}", root().display()), "coffer"])
        .env("CARGO_INSTALL_ROOT", prefix)
        .env("CARGO_TARGET_DIR", target_directory()?)
        .current_dir(prefix))?;
    expect(Command::new(prefix.join("bin/coffer")).arg("version"), &format!("(commit {commit:.12})"))?;
    demo(&mut user(prefix, prefix.join("bin/coffer")))
}

/// Cargo compiles each crate from its package. Packages have no profiles, so debug information is turned off here.
fn crates(directory: &Path) -> anyhow::Result<()> {
    // Cargo unpacks a member's package once per path of the target directory, and would verify the others against
    // that old copy. A new link to the same directory avoids this and keeps the compiled dependencies.
    let (target, link) = (target_directory()?.join("verify"), directory.join("target"));
    std::fs::create_dir_all(&target)?;
    std::os::unix::fs::symlink(&target, &link)?;
    run(cargo()
        .args(["package", "--workspace"])
        .env("CARGO_TARGET_DIR", link)
        .env("CARGO_PROFILE_DEV_DEBUG", "false")
        .env("CARGO_INCREMENTAL", "0"))
}

/// A command of a user who has nothing but what is installed below `prefix`.
fn user(prefix: &Path, program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("HOME", prefix).env("TMPDIR", prefix).env("PATH", prefix.join("bin"));
    command.current_dir(prefix);
    command
}

/// What the demo prints last.
const HELD: &str = "All steps succeeded.";

fn demo(coffer: &mut Command) -> anyhow::Result<()> {
    expect(coffer.args(["demo", "--once"]), HELD)
}

/// Runs a command that must succeed and print a text.
fn expect(command: &mut Command, text: &str) -> anyhow::Result<()> {
    let output =
        command.stderr(Stdio::inherit()).output().with_context(|| format!("cannot start {command:?}"))?;
    let printed = String::from_utf8_lossy(&output.stdout);
    anyhow::ensure!(
        output.status.success() && printed.contains(text),
        "{command:?} should print {text:?}, but ended with {} after:\n{printed}",
        output.status
    );
    Ok(())
}
