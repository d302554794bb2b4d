//! The container image: one layer with the binary and what it needs at run time, and no shell.
//!
//! The CA certificates are Mozilla's, from the crate `webpki-root-certs`, and never the build machine's. The libraries
//! are the build machine's glibc and libgcc. The `Dockerfile` runs `cargo xtask dist --image-root` on Debian.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::VERSION;
use super::platform::{HOST, Platform};
use super::tree::{Tree, gzip, read, sha256};

const ENTRYPOINT: &str = "/usr/local/bin/coffer";
const HOME: &str = "/home/nonroot";
/// The user and the group. Kubernetes can check `runAsNonRoot` only against a number.
const USER: u64 = 65532;
/// glibc before 2.34 loads these to resolve names, so ldd does not list them.
const RESOLVERS: [&str; 3] = ["libnss_files.so.2", "libnss_dns.so.2", "libresolv.so.2"];
/// The texts that the copyright files of glibc and libgcc refer to.
const COMMON_LICENSES: [&str; 3] = ["GPL-2", "GPL-3", "LGPL-2.1"];

/// The image's name as container runtimes store `coffer:VERSION`. containerd imports a name unchanged, and
/// the kubelet finds only this form.
fn stored_name() -> String {
    format!("docker.io/library/coffer:{VERSION}")
}

/// The image's file system.
pub(super) fn files(binary: &Path) -> anyhow::Result<Tree> {
    let mut files = Tree::default();
    let platform = Platform::of(binary)?;
    anyhow::ensure!(platform.is_linux(), "{} is not for Linux", binary.display());
    files.program(&ENTRYPOINT[1..], read(binary)?);

    let libraries = libraries(platform, binary)?;
    for (path, source) in &libraries {
        files.program(&path.to_string_lossy(), read(source)?);
    }
    describe_libraries(&mut files, &libraries.into_values().collect())?;

    files.directory("tmp", 0o1777, 0);
    files.directory(&HOME[1..], 0o755, USER);
    let users = format!("root:x:0:0::/:/sbin/nologin\nnonroot:x:{USER}:{USER}::{HOME}:/sbin/nologin\n");
    files.file("etc/passwd", users);
    files.file("etc/group", format!("root:x:0:\nnonroot:x:{USER}:\n"));
    files.file("etc/nsswitch.conf", "passwd: files\ngroup: files\nhosts: files dns\n");

    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    let roots: Vec<_> = roots.map(|root| pem::Pem::new("CERTIFICATE", root.to_vec())).collect();
    let unix = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    files.file("etc/ssl/certs/ca-certificates.crt", pem::encode_many_config(&roots, unix));
    files.file("usr/share/doc/ca-certificates/copyright", include_str!("roots-license.txt"));
    files.file("usr/share/doc/coffer/LICENSE", read(crate::peers::root().join("LICENSE"))?);
    Ok(files)
}

/// The files of the loader and the shared libraries, by the relative paths at which the loader looks for them.
fn libraries(platform: Platform, binary: &Path) -> anyhow::Result<BTreeMap<PathBuf, PathBuf>> {
    let (mut ldd, root) = match platform {
        HOST => (Command::new("ldd"), PathBuf::from("/")),
        _ => (platform.emulator(&platform.sysroot()), platform.sysroot()),
    };
    if platform != HOST {
        ldd.args(["-E", "LD_TRACE_LOADED_OBJECTS=1"]);
    }
    ldd.arg(binary).env("LC_ALL", "C").env_remove("LD_LIBRARY_PATH").env_remove("LD_PRELOAD");
    let output = ldd.output().with_context(|| format!("cannot start {}", ldd.get_program().display()))?;
    let errors = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(
        errors.contains("not a dynamic executable") || (output.status.success() && errors.is_empty()),
        "ldd cannot list the libraries of {}: {errors}",
        binary.display()
    );
    let mut libraries = listed(str::from_utf8(&output.stdout)?)?;
    let relative = |path: &Path| path.strip_prefix("/").unwrap_or(path).to_owned();
    let Some(libc) = libraries.iter().find(|library| library.ends_with("libc.so.6")).cloned() else {
        anyhow::ensure!(libraries.is_empty(), "{} is neither static nor linked to glibc", binary.display());
        return Ok(BTreeMap::new());
    };
    let resolvers = RESOLVERS.iter().map(|name| libc.with_file_name(name));
    libraries.extend(resolvers.filter(|path| root.join(relative(path)).exists()));
    Ok(libraries
        .iter()
        .map(|path| (relative(&path_in_image(path, &libc)), root.join(relative(path))))
        .collect())
}

/// The binary names its loader by path. The image has no `ld.so.cache`, so that loader finds a library only in its own
/// directories, of which that of `libc` is one.
pub(super) fn path_in_image(library: &Path, libc: &Path) -> PathBuf {
    match library.file_name() {
        Some(name) if !name.to_string_lossy().starts_with("ld-") => libc.with_file_name(name),
        _ => library.to_owned(),
    }
}

/// The paths in the output of ldd.
pub(super) fn listed(ldd: &str) -> anyhow::Result<BTreeSet<PathBuf>> {
    if let Some(missing) = ldd.lines().find(|line| line.contains("not found")) {
        anyhow::bail!("the binary needs a library that is not installed: {}", missing.trim());
    }
    Ok(ldd.split_whitespace().filter(|word| word.starts_with('/')).map(PathBuf::from).collect())
}

/// Adds the libraries' licences, and the package records from which vulnerability scanners learn their versions.
fn describe_libraries(files: &mut Tree, libraries: &BTreeSet<PathBuf>) -> anyhow::Result<()> {
    let query = |option: &str, subject: &str| {
        let output = Command::new("dpkg-query").args([option, subject]).output().ok()?;
        String::from_utf8(output.stdout).ok().filter(|_| output.status.success())
    };
    let mut packages = BTreeSet::new();
    let real: Result<BTreeSet<_>, _> = libraries.iter().map(std::fs::canonicalize).collect();
    for library in real? {
        // Depending on the release, dpkg knows the file below /lib or /usr/lib.
        let path = library.to_string_lossy();
        let found = query("--search", &format!("*{}", path.strip_prefix("/usr").unwrap_or(&path)));
        match found.as_deref().and_then(|found| found.lines().last()?.split_once(": ")) {
            Some((package, _)) => packages.insert(package.to_owned()),
            None => {
                eprintln!("xtask: warning: dpkg does not know {path}, so the image lacks its licence");
                continue;
            }
        };
    }
    let mut copied = Vec::new();
    for package in &packages {
        let name = package.split(':').next().unwrap_or(package);
        let status =
            query("--status", package).with_context(|| format!("dpkg has no record of {package}"))?;
        files.file(&format!("var/lib/dpkg/status.d/{name}"), status);
        copied.push(format!("usr/share/doc/{name}/copyright"));
    }
    if !packages.is_empty() {
        copied.push("etc/os-release".to_owned());
        copied.extend(COMMON_LICENSES.map(|name| format!("usr/share/common-licenses/{name}")));
    }
    for path in copied {
        files.file(&path, read(format!("/{path}"))?);
    }
    Ok(())
}

/// An OCI image layout as a tar archive. For one platform, it also has the `manifest.json` that Docker before 25
/// requires.
pub(super) fn archive(images: &[(Platform, Tree)], time: jiff::Timestamp) -> anyhow::Result<Vec<u8>> {
    const INDEX: &str = "application/vnd.oci.image.index.v1+json";
    let index = |manifests: &[Value]| {
        json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": manifests}).to_string()
    };
    let (mut layout, mut manifests, mut docker) = (Tree::default(), Vec::new(), Vec::new());
    for (platform, files) in images {
        let (manifest, entry) = add_image(&mut layout, *platform, files, time)?;
        manifests.push(manifest);
        docker.push(entry);
    }
    let mut named = match manifests.as_slice() {
        [only] => {
            layout.file("manifest.json", json!(docker).to_string());
            only.clone()
        }
        _ => blob(&mut layout, INDEX, index(&manifests).into()).1,
    };
    named["annotations"] =
        json!({"io.containerd.image.name": stored_name(), "org.opencontainers.image.ref.name": VERSION});
    layout.file("oci-layout", json!({"imageLayoutVersion": "1.0.0"}).to_string());
    layout.file("index.json", index(&[named]));
    layout.tar(time)
}

/// Returns the descriptor of its manifest, and its entry for Docker.
fn add_image(
    layout: &mut Tree,
    platform: Platform,
    files: &Tree,
    time: jiff::Timestamp,
) -> anyhow::Result<(Value, Value)> {
    const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
    let tar = files.tar(time)?;
    let (layer_path, layer) = blob(layout, "application/vnd.oci.image.layer.v1.tar+gzip", gzip(&tar)?);
    let config = json!({
        "created": time.to_string(),
        "architecture": platform.architecture,
        "os": "linux",
        "config": {
            "Entrypoint": [ENTRYPOINT],
            "User": format!("{USER}:{USER}"),
            "WorkingDir": HOME,
            "Env": ["PATH=/usr/local/bin"],
            "Labels": {
                "org.opencontainers.image.title": "coffer",
                "org.opencontainers.image.version": VERSION,
            },
        },
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{}", sha256(&tar))]},
        "history": [{"created": time.to_string(), "created_by": "cargo xtask dist"}],
    });
    let (config_path, config) =
        blob(layout, "application/vnd.oci.image.config.v1+json", config.to_string().into());
    let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config, "layers": [layer]});
    let (_, mut manifest) = blob(layout, MANIFEST, manifest.to_string().into());
    manifest["platform"] = json!({"architecture": platform.architecture, "os": "linux"});
    Ok((
        manifest,
        json!({"Config": config_path, "RepoTags": [format!("coffer:{VERSION}")], "Layers": [layer_path]}),
    ))
}

/// Returns its path and its descriptor.
fn blob(layout: &mut Tree, media_type: &str, content: Vec<u8>) -> (String, Value) {
    let hash = sha256(&content);
    let path = format!("blobs/sha256/{hash}");
    let descriptor =
        json!({"mediaType": media_type, "digest": format!("sha256:{hash}"), "size": content.len()});
    layout.file(&path, content);
    (path, descriptor)
}
