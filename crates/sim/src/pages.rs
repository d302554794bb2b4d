//! The repository's Markdown pages, for tests that run or generate them.

use std::path::{Path, PathBuf};

/// The location of a file, given its path from the repository's root.
pub fn path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page)
}

/// Compares a generated page with the committed one, or rewrites it under `COFFER_UPDATE=1`.
///
/// # Panics
/// When the page is stale.
pub fn assert_current(page: &str, generated: &str) {
    if crate::golden::updating() {
        std::fs::write(path(page), generated).expect("the page is writable");
    }
    let committed = std::fs::read_to_string(path(page)).unwrap_or_default();
    assert!(committed == generated, "{page} is stale: run cargo xtask generate");
}
