//! `cargo xtask lint`: ruff and mypy for Python, gofmt and go vet for Go, and Deno for JavaScript.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::files;
use crate::generate::upstream;
use crate::peers::{cache, install, root, run, stdout};

const EXEMPT: &str = include_str!("../lint-exempt.txt");

/// Lints every file that is not exempt.
pub(crate) fn check() -> anyhow::Result<()> {
    python(&checked("py")?)?;
    javascript(&checked("js")?)?;
    go(&checked("go")?)
}

fn checked(extension: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = files::with_extension(extension)?;
    files.retain(|file| EXEMPT.lines().all(|exempt| root().join(exempt) != *file));
    Ok(files)
}

fn python(files: &[PathBuf]) -> anyhow::Result<()> {
    install(&["ruff", "mypy"])?;
    let cache = cache()?;
    run(Command::new(cache.join("bin/ruff")).args(["check", "--no-cache"]).args(files))?;

    // Folder by folder, and each with its own cache: mypy rejects two modules of the same name.
    let root = root();
    let sources =
        Vec::from_iter(files.iter().filter_map(|it| it.strip_prefix(&root).ok()).filter(|it| !is_test(it)));
    for folder in BTreeSet::from_iter(sources.iter().filter_map(|file| file.parent())) {
        run(Command::new(cache.join("bin/mypy"))
            .args(["--strict", "--ignore-missing-imports", "--follow-imports=silent", "--cache-dir"])
            .arg(cache.join("mypy").join(folder))
            .args(sources.iter().filter(|file| file.parent() == Some(folder))))?;
    }
    Ok(())
}

fn javascript(files: &[PathBuf]) -> anyhow::Result<()> {
    install(&["deno"])?;
    let cache = cache()?;
    for verb in [&["fmt", "--check"][..], &["lint"], &["check"]] {
        run(Command::new(cache.join("bin/deno"))
            .args(verb)
            .arg("--config")
            .arg(root().join("deno.json"))
            .args(files)
            .env("DENO_DIR", cache.join("deno"))
            .env("DENO_NO_UPDATE_CHECK", "1"))?;
    }
    Ok(())
}

fn is_test(file: &Path) -> bool {
    file.iter().any(|part| part == "tests" || part.as_encoded_bytes().starts_with(b"test_"))
}

fn go(files: &[PathBuf]) -> anyhow::Result<()> {
    if files.is_empty() {
        return Ok(());
    }
    let go = upstream::go()?;
    let toolchain = stdout(Command::new(&go).args(["env", "GOROOT"]))?;
    let unformatted =
        stdout(Command::new(Path::new(toolchain.trim()).join("bin/gofmt")).arg("-l").args(files))?;
    anyhow::ensure!(unformatted.is_empty(), "run gofmt -w on:\n{unformatted}");
    for package in files.iter().filter_map(|file| file.parent()).collect::<BTreeSet<_>>() {
        run(upstream::go_command(&go, package, "vet").arg("."))?;
    }
    Ok(())
}
