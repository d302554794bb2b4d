//! `cargo xtask generate`: the CRDs, their JSON schemas, the plain manifests, the generated pages and the output of the Go generators.

pub(crate) mod upstream;

use crate::peers::{install, run};
use crate::{binaries, chart, suites};

/// Tests that compare generated files with the committed ones, and rewrite them under `COFFER_UPDATE=1`.
struct Generators {
    /// The tests' binaries, as `folder/target`.
    targets: &'static [&'static str],
    tests: &'static [&'static str],
}

/// The executable embeds the CRDs, so they are written before it is built.
const CRDS: Generators =
    Generators { targets: &["operator/coffer_operator"], tests: &["generated_files_are_current"] };

const PAGES: Generators = Generators {
    targets: &["providers/behaviour", "coffer/command_line", "coffer/server", "coffer/secrets"],
    tests: &[
        "pages_match_the_specs",
        "the_command_reference_is_current",
        "the_json_schemas_are_current",
        "the_list_of_alerts_is_current",
        "the_metrics_reference_is_current",
        "the_page_of_names_is_current",
        "the_reference_of_flags_is_current",
        // It only compares, because `chart::render` writes the manifests.
        "the_plain_manifests_are_current",
    ],
};

const PEERS: &[&str] = &["helm", "kubectl"];

/// Rewrites the generated files, each before those that depend on it.
pub(crate) fn write() -> anyhow::Result<()> {
    install(PEERS)?;
    upstream::write_changed()?;
    CRDS.run("1")?;
    chart::render()?;
    suites::write_table()?;
    PAGES.run("1")
}

/// Fails if a generated file is stale.
pub(crate) fn check() -> anyhow::Result<()> {
    install(PEERS)?;
    upstream::check()?;
    suites::check_table()?;
    CRDS.run("0")?;
    PAGES.run("0")
}

impl Generators {
    fn run(&self, update: &str) -> anyhow::Result<()> {
        let mut missing = self.tests.to_vec();
        for binary in binaries::build(binaries::Build::Full, |it| self.targets.contains(&&*it.name))? {
            let mut tests = binary.tests()?;
            tests.retain(|test| self.tests.contains(&function(test)));
            missing.retain(|name| tests.iter().all(|test| function(test) != *name));
            if !tests.is_empty() {
                run(binary.command()?.arg("--exact").args(tests).env("COFFER_UPDATE", update))?;
            }
        }
        anyhow::ensure!(missing.is_empty(), "the tests {missing:?} do not exist; update {}", file!());
        Ok(())
    }
}

fn function(test: &str) -> &str {
    test.rsplit_once("::").map_or(test, |(_, function)| function)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_generator_exists() {
        let files = crate::files::with_extension("rs").unwrap();
        let sources: String = files.iter().map(|file| std::fs::read_to_string(file).unwrap()).collect();
        for test in [CRDS.tests, PAGES.tests].concat() {
            assert_eq!(sources.matches(&format!("fn {test}()")).count(), 1, "{test}");
        }
    }
}
