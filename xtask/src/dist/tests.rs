use std::collections::BTreeMap;
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::platform::{ALL, AMD64, ARM64, HOST, Platform};
use super::tree::{Tree, sha256};
use super::{Arguments, VERSION, archive, check_complete, image, krew, sbom, task};

const TIME: Timestamp = Timestamp::constant(1_700_000_000, 0);

/// Stands in for Coffer. Its arguments select a file next to it, which it prints.
fn stand_in(directory: &Path, answers: &[(&str, &str)]) -> PathBuf {
    for (arguments, answer) in answers {
        std::fs::write(directory.join(arguments), answer).unwrap();
    }
    let program = directory.join("coffer");
    // A child writes it: a descriptor that another test's fork inherits would make it "text file busy".
    let script = "#!/bin/sh\ncat \"${0%/*}/$*\"\n";
    assert!(
        Command::new("sh")
            .args(["-c", "printf %s \"$1\" >\"$0\""])
            .arg(&program)
            .arg(script)
            .status()
            .unwrap()
            .success()
    );
    std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
    program
}

fn entries(tar: &[u8]) -> BTreeMap<String, (tar::Header, Vec<u8>)> {
    let mut archive = tar::Archive::new(tar);
    let entries = archive.entries().unwrap().map(|entry| {
        let (mut entry, mut content) = (entry.unwrap(), Vec::new());
        entry.read_to_end(&mut content).unwrap();
        (entry.path().unwrap().display().to_string(), (entry.header().clone(), content))
    });
    entries.collect()
}

#[test]
fn the_order_of_additions_does_not_change_an_archive() {
    let tar = |paths: [&str; 3]| {
        let mut files = Tree::default();
        paths.iter().for_each(|path| files.file(path, *path));
        files.tar(TIME).unwrap()
    };
    let archive = tar(["b/c/d", "a", "b/e"]);
    assert_eq!(archive, tar(["b/e", "b/c/d", "a"]));
    let entries = entries(&archive);
    assert_eq!(Vec::from_iter(entries.keys()), ["a", "b", "b/c", "b/c/d", "b/e"]);
    for (header, _) in entries.values() {
        assert_eq!((header.mtime().unwrap(), header.uid().unwrap()), (1_700_000_000, 0));
    }
}

#[test]
fn the_archive_has_the_plugin_a_page_for_each_command_and_checksums() {
    let directory = tempfile::tempdir().unwrap();
    let answers = [
        ("completion bash", "bash"),
        ("completion fish", "fish"),
        ("completion zsh", "zsh"),
        ("man", ".SH SUBCOMMANDS\ncoffer\\-kms\\-plugin(1)\ncoffer\\-help(1)\n"),
        ("man kms-plugin", ".SH SUBCOMMANDS\ncoffer\\-kms\\-plugin\\-check(1)\n"),
        ("man kms-plugin check", "leaf"),
    ];
    let binary = stand_in(directory.path(), &answers);
    let files = archive::files(HOST, &binary, &[("LICENSE", b"terms".to_vec())]).unwrap();
    let tar = directory.path().join("archive.tar");
    std::fs::write(&tar, files.below("top").tar(TIME).unwrap()).unwrap();
    let prefix = directory.path().join("prefix");
    std::fs::create_dir_all(prefix.join("elsewhere")).unwrap();
    std::os::unix::fs::symlink("elsewhere", prefix.join("bin")).unwrap();
    let unpacked =
        Command::new("tar").arg("-xf").arg(tar).arg("--strip-components=1").current_dir(&prefix).status();
    assert!(unpacked.unwrap().success());
    assert!(prefix.join("bin").is_symlink(), "an existing link to a directory is kept");

    let text = |path: &str| std::fs::read_to_string(prefix.join(path)).unwrap();
    assert_eq!(text("share/man/man1/coffer-kms-plugin-check.1"), "leaf");
    assert_eq!(text("share/zsh/site-functions/_coffer"), "zsh");
    assert_eq!(text("bin/kubectl-coffer"), std::fs::read_to_string(binary).unwrap());
    assert_eq!(
        std::fs::metadata(prefix.join("bin/kubectl-coffer")).unwrap().permissions().mode() & 0o777,
        0o755
    );
    // The binary, three completions, three pages and the licence.
    assert_eq!(text(archive::CHECKSUMS).lines().count(), 8);
    let verifies = || {
        let mut sha256sum = Command::new("sha256sum");
        sha256sum.args(["--check", "--strict", "--status", archive::CHECKSUMS]).current_dir(&prefix);
        sha256sum.status().unwrap().success()
    };
    assert!(verifies());
    std::fs::write(prefix.join("share/doc/coffer/LICENSE"), "other terms").unwrap();
    assert!(!verifies());
}

#[test]
fn the_image_runs_its_binary_as_a_user_with_libraries_and_roots() {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("image.tar");
    image(Path::new("/bin/true"), &archive).unwrap();
    let layout = entries(&std::fs::read(archive).unwrap());
    let parse = |content: &[u8]| serde_json::from_slice::<Value>(content).unwrap();
    let path =
        |descriptor: &Value| format!("blobs/{}", descriptor["digest"].as_str().unwrap().replace(':', "/"));
    let blob = |descriptor: &Value| {
        let content = layout[&path(descriptor)].1.as_slice();
        assert_eq!(descriptor["digest"], format!("sha256:{}", sha256(content)));
        assert_eq!(descriptor["size"], content.len());
        content
    };

    assert_eq!(parse(&layout["oci-layout"].1), json!({"imageLayoutVersion": "1.0.0"}));
    let manifest = parse(blob(&parse(&layout["index.json"].1)["manifests"][0]));
    let (config, layer) = (&manifest["config"], &manifest["layers"][0]);
    assert_eq!(
        parse(&layout["manifest.json"].1),
        json!([{"Config": path(config), "RepoTags": [format!("coffer:{VERSION}")], "Layers": [path(layer)]}])
    );
    let config = parse(blob(config));
    assert_eq!(config["config"]["User"], "65532:65532");
    assert_eq!(config["config"]["Entrypoint"], json!(["/usr/local/bin/coffer"]));
    let mut tar = Vec::new();
    flate2::read::GzDecoder::new(blob(layer)).read_to_end(&mut tar).unwrap();
    assert_eq!(config["rootfs"]["diff_ids"], json!([format!("sha256:{}", sha256(&tar))]));

    let files = entries(&tar);
    assert_eq!(Vec::from_iter(files.keys().filter(|path| path.contains("bin/"))), ["usr/local/bin/coffer"]);
    assert_eq!(files["usr/local/bin/coffer"].1, std::fs::read("/bin/true").unwrap());
    for part in ["/libc.so.6", "/ld-linux"] {
        assert!(files.keys().any(|path| path.contains(part)), "{part}");
    }
    assert_eq!(files["tmp"].0.mode().unwrap(), 0o1777);
    assert_eq!(files["home/nonroot"].0.uid().unwrap(), 65532);
    let roots = pem::parse_many(&files["etc/ssl/certs/ca-certificates.crt"].1).unwrap();
    assert_eq!(roots.len(), webpki_root_certs::TLS_SERVER_ROOT_CERTS.len());
    let isrg_root_x1 = "96bcec06264976f37460779acf28c5a7cfe8a3c0aae11a8ffcee05c0bddf08c6";
    assert!(roots.iter().any(|root| sha256(root.contents()) == isrg_root_x1));
}

#[test]
fn the_image_has_each_library_where_its_loader_finds_it_without_a_cache() {
    let libc = Path::new("/lib/x86_64-linux-gnu/libc.so.6");
    for (library, expected) in [
        ("/opt/gcc/lib/libgcc_s.so.1", "/lib/x86_64-linux-gnu/libgcc_s.so.1"),
        ("/lib/x86_64-linux-gnu/libm.so.6", "/lib/x86_64-linux-gnu/libm.so.6"),
        ("/lib64/ld-linux-x86-64.so.2", "/lib64/ld-linux-x86-64.so.2"),
    ] {
        assert_eq!(image::path_in_image(Path::new(library), libc), Path::new(expected));
    }
}

#[test]
fn the_dockerfile_configures_the_same_container() {
    let layout = entries(&image::archive(&[(HOST, Tree::default())], TIME).unwrap());
    let documents = layout.values().filter_map(|(_, content)| serde_json::from_slice::<Value>(content).ok());
    let config = &documents.into_iter().find(|document| document["rootfs"].is_object()).unwrap()["config"];
    let dockerfile = std::fs::read_to_string(crate::peers::root().join("Dockerfile")).unwrap();
    for line in [
        format!("ENV {}", config["Env"][0].as_str().unwrap()),
        format!("USER {}", config["User"].as_str().unwrap()),
        format!("WORKDIR {}", config["WorkingDir"].as_str().unwrap()),
        format!("ENTRYPOINT {}", config["Entrypoint"]),
        format!("FROM rust:{}-bookworm AS build", env!("CARGO_PKG_RUST_VERSION")),
    ] {
        assert!(dockerfile.lines().any(|found| found == line), "the Dockerfile lacks {line}");
    }
}

#[test]
fn a_binary_that_could_not_start_gets_no_image() {
    let directory = tempfile::tempdir().unwrap();
    let error = image::files(&stand_in(directory.path(), &[])).err().unwrap();
    assert!(error.to_string().ends_with("is not an executable for a platform of Coffer"), "{error}");
    let error = image::listed("\tlibc.so.6 => /lib/libc.so.6 (0x1)\n\tlibz.so.1 => not found\n").unwrap_err();
    assert!(error.to_string().ends_with("libz.so.1 => not found"), "{error}");
}

#[test]
fn only_a_complete_binary_of_this_version_is_packaged() {
    let check = |version: &str, status: &str, flag: &str, expected: Option<&str>| {
        let directory = tempfile::tempdir().unwrap();
        let catalog =
            json!({"providers": [{"name": "passbolt", "status": status}], "generators": []}).to_string();
        let version = format!("coffer {version}\n");
        let answers =
            [("--version", &*version), ("providers --output=json", &catalog), ("kms-plugin --help", flag)];
        match (check_complete(&stand_in(directory.path(), &answers)), expected) {
            (Ok(()), None) => {}
            (Err(error), Some(expected)) => assert!(error.to_string().contains(expected), "{error}"),
            (result, _) => panic!("expected {expected:?}, got {result:?}"),
        }
    };
    check(VERSION, "available", "--pkcs11-module", None);
    check("0.0.1", "available", "--pkcs11-module", Some("is \"coffer 0.0.1\""));
    check(VERSION, "notBuilt", "--pkcs11-module", Some("lacks passbolt;"));
    check(VERSION, "available", "--key-file", Some("lacks PKCS#11;"));
}

#[test]
fn an_existing_image_root_fails_before_the_build() {
    let directory = tempfile::tempdir().unwrap();
    let error =
        task(Arguments { image_root: Some(directory.path().into()), ..Arguments::default() }).unwrap_err();
    assert!(error.to_string().contains("name a new directory"), "{error}");
}

#[test]
fn the_sbom_lists_the_crates_of_the_packaged_build_only() {
    let crates = sbom::Crates::resolve(HOST.triple).unwrap();
    let sbom = crates.sbom(b"binary", true, TIME).unwrap();
    let components = sbom["components"].as_array().unwrap();
    let component = |name: &str| components.iter().find(|component| component["name"] == name);
    for (name, scope) in [
        ("coffer-server", Some("required")),
        ("pgp", Some("required")),
        ("cryptoki", Some("required")),
        ("serde_derive", Some("excluded")),
        ("cc", Some("excluded")),
        ("coffer-sim", None),
        ("proptest", None),
        ("libfuzzer-sys", None),
        ("windows-sys", None),
    ] {
        assert_eq!(component(name).map(|component| component["scope"].as_str().unwrap()), scope, "{name}");
    }

    let tar = component("tar").unwrap();
    let (version, checksum) = (tar["version"].as_str().unwrap(), &tar["hashes"][0]["content"]);
    assert_eq!(tar["purl"], format!("pkg:cargo/tar@{version}"));
    assert_eq!(tar["licenses"], json!([{"expression": "MIT OR Apache-2.0"}]));
    let lock = std::fs::read_to_string(crate::peers::root().join("Cargo.lock")).unwrap();
    assert!(
        lock.split("\n\n")
            .any(|table| table.contains("name = \"tar\"") && table.contains(&checksum.to_string()))
    );
    let keys = &component("coffer-keys").unwrap()["bom-ref"];
    let keys = sbom["dependencies"].as_array().unwrap().iter().find(|entry| entry["ref"] == *keys).unwrap();
    assert!(keys["dependsOn"].as_array().unwrap().contains(&tar["bom-ref"]));

    let notices = crates.notices().unwrap();
    assert!(notices.contains(&format!("\ntar {version}: MIT OR Apache-2.0\n")));
    assert!(notices.contains("Permission is hereby granted"));
}

#[test]
fn the_release_profile_leaves_no_crate_unoptimized() {
    let manifest = std::fs::read_to_string(crate::peers::root().join("Cargo.toml")).unwrap();
    let table = |name: &str| {
        let (_, table) = manifest.split_once(&format!("[profile.{name}]\n")).unwrap();
        table.lines().take_while(|line| !line.starts_with('['))
    };
    assert!(table("release").all(|line| !line.starts_with("opt-level")));
    let mut effective: BTreeMap<&str, &str> =
        table("release.package").filter_map(|line| line.split_once(".opt-level = ")).collect();
    assert!(effective.contains_key("coffer"));
    effective.retain(|_, level| !matches!(*level, "3" | "\"s\""));
    assert_eq!(effective, BTreeMap::new());
}

#[test]
fn one_name_stands_for_the_images_of_both_processors() {
    let layout =
        entries(&image::archive(&[(AMD64, Tree::default()), (ARM64, Tree::default())], TIME).unwrap());
    let follow = |descriptor: &Value| {
        let path = format!("blobs/{}", descriptor["digest"].as_str().unwrap().replace(':', "/"));
        serde_json::from_slice::<Value>(&layout[&path].1).unwrap()
    };
    let index: Value = serde_json::from_slice(&layout["index.json"].1).unwrap();
    assert_eq!(index["manifests"][0]["annotations"]["org.opencontainers.image.ref.name"], VERSION);
    for (position, architecture) in ["amd64", "arm64"].into_iter().enumerate() {
        let manifest = &follow(&index["manifests"][0])["manifests"][position];
        assert_eq!(manifest["platform"]["architecture"], architecture);
        assert_eq!(follow(&follow(manifest)["config"])["architecture"], architecture);
    }
}

#[test]
fn krew_binstall_and_the_workflow_name_the_files_of_each_platform() {
    let directory = tempfile::tempdir().unwrap();
    let text = |path: &str| std::fs::read_to_string(crate::peers::root().join(path)).unwrap();
    let elf = |machine: u8| [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0]].concat();
    let mach = |processor: u8| vec![0xcf, 0xfa, 0xed, 0xfe, processor, 0, 0, 1];
    let headers = [elf(62), elf(183), mach(7), mach(12), b"MZ..PE\0\0\x64\x86".to_vec()];
    for (platform, header) in ALL.into_iter().zip(headers) {
        let binary = directory.path().join(platform.triple);
        std::fs::write(&binary, header).unwrap();
        assert_eq!(Platform::of(&binary).unwrap(), platform);
        assert!(text(".github/workflows/release.yml").contains(&format!("target: {} }}", platform.triple)));
        let stem = platform.stem().replace(VERSION, "{ version }");
        let binstall = format!(
            "[package.metadata.binstall.overrides.{}]\npkg-url = \"{{ repo }}/releases/download/v{{ version }}/{stem}.tar.gz\"\nbin-dir = \"{stem}/{}\"\n",
            platform.triple,
            platform.executable()
        );
        assert!(text("crates/coffer/Cargo.toml").contains(&binstall), "{binstall}");
        let entry =
            &krew::manifest("https://example.com/v/", &[(platform, "00".into())])["spec"]["platforms"][0];
        assert_eq!(entry["uri"], format!("https://example.com/v/{}.tar.gz", platform.stem()));
        if !platform.is_linux() {
            let documents = [("LICENSE", Vec::new()), ("THIRD-PARTY-LICENSES", Vec::new())];
            let files = archive::files(platform, &binary, &documents).unwrap().below(&platform.stem());
            let files = entries(&files.tar(TIME).unwrap());
            assert!(
                entry["files"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .all(|it| files.contains_key(it["from"].as_str().unwrap()))
            );
        }
    }
}
