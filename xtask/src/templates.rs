//! Tasks that need `peers/go/templates`, which imports External Secrets and is too heavy for CI.

use std::process::Command;

use crate::peers::{cache, install, root, run};
use crate::test;

/// Rewrites the golden files and tests against them.
pub(crate) fn conformance() -> anyhow::Result<()> {
    install(&["templates"])?;
    run(Command::new(cache()?.join("bin/templates")).arg("-root").arg(root()))?;
    test::only(&["template/it::golden::"])?;
    test::only(&["providers/coffer_providers::property::"])
}

/// Times both engines.
pub(crate) fn bench() -> anyhow::Result<()> {
    install(&["templates"])?;
    crate::bench::measure_library(&["--bench", "render"])
}
