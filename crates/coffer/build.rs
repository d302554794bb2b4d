//! Records the commit of a release build, and packs the executable's relocations.

use std::env::var;
use std::process::Command;

/// The first glibc that loads `DT_RELR`. A binary needs its build machine's glibc in any case.
const FIRST_GLIBC: (u32, u32) = (2, 36);

fn glibc() -> Option<(u32, u32)> {
    let output = Command::new("getconf").arg("GNU_LIBC_VERSION").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let mut parts = text.trim().strip_prefix("glibc ")?.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|it| it.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}

/// Sets `COFFER_COMMIT`, with `-dirty` after uncommitted changes. `None` outside a checkout of Coffer.
fn record_commit() -> Option<()> {
    // An unpacked archive can lie inside some other repository.
    git(&["rev-parse", "--show-prefix"]).filter(|folder| folder == "crates/coffer/")?;
    let commit = git(&["describe", "--always", "--dirty", "--abbrev=12", "--exclude=*"])?;
    let reflog = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    for path in [&reflog, "..", "../../Cargo.toml", "../../Cargo.lock"] {
        println!("cargo::rerun-if-changed={path}");
    }
    println!("cargo::rustc-env=COFFER_COMMIT={commit}");
    Some(())
}

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // In a debug build, each commit would recompile this package's tests.
    if var("PROFILE").is_ok_and(|profile| profile == "release") {
        record_commit();
    }

    // The loader reads all relocations at startup: 2.5 MiB of resident memory unpacked, and 30 KiB packed.
    let native =
        var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu") && var("HOST") == Ok(target));
    if native && glibc().is_some_and(|version| FIRST_GLIBC <= version) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
