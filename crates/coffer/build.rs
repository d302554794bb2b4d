//! Packs the executable's relocations where the C library supports that.
//!
//! The loader reads all of them at startup: 2.5 MiB of resident memory unpacked, and 30 KiB packed.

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

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let native =
        var("TARGET").is_ok_and(|target| target.ends_with("-linux-gnu") && var("HOST") == Ok(target));
    if native && glibc().is_some_and(|version| FIRST_GLIBC <= version) {
        println!("cargo::rustc-link-arg-bins=-Wl,-z,pack-relative-relocs");
    }
}
