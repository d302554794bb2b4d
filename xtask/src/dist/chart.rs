//! The Helm chart as it is published: without links, and with the published image and manual as its defaults.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;

use super::VERSION;
use super::tree::{Tree, read};
use crate::peers::root;

/// The annotation in `Chart.yaml` with the image's name and digest. The templates add the digest to that name only.
/// A default for `image.digest` would instead override a user's tag, and outlast `helm upgrade --reuse-values`.
const PINNED_IMAGE: &str = "coffer.dev/image";
const DEFAULT_IMAGE: &str = "\nimage:\n  repository: coffer\n";
/// The default of `prometheusRule.runbookUrl` in a checkout, which has no address.
const ALERTS_PAGE: &str = "docs/reference/alerts.md";

fn source() -> PathBuf {
    root().join("deploy/charts/coffer")
}

/// Helm tags the chart with its `version`, and the chart takes the image's tag from `appVersion`.
pub(super) fn check_version() -> anyhow::Result<()> {
    let metadata = String::from_utf8(read(source().join("Chart.yaml"))?)?;
    for field in ["version", "appVersion"] {
        let expected = format!("{field}: {VERSION}");
        anyhow::ensure!(metadata.lines().any(|line| line == expected), "Chart.yaml must have `{expected}`");
    }
    Ok(())
}

/// The chart's files, for the image of this version in `repository`.
pub(super) fn files(repository: &str, digest: &str) -> anyhow::Result<Tree> {
    let mut files = Tree::default();
    add_directory(&mut files, &source(), "")?;

    let values = String::from_utf8(read(source().join("values.yaml"))?)?;
    let values = with_runbook_url(&values, repository);
    let (before, after) = values
        .split_once(DEFAULT_IMAGE)
        .with_context(|| format!("the chart's values.yaml must have {DEFAULT_IMAGE:?}"))?;
    // The templates read the second file, a link to the first, to restore a default that a null has removed.
    for path in ["values.yaml", "files/defaults.yaml"] {
        files.file(path, format!("{before}\nimage:\n  repository: {}\n{after}", json!(repository)));
    }

    let metadata = String::from_utf8(read(source().join("Chart.yaml"))?)?;
    anyhow::ensure!(!metadata.contains("\nannotations:"), "merge Chart.yaml's annotations in {}", file!());
    let annotations = json!({PINNED_IMAGE: format!("{repository}:{VERSION}@{digest}")});
    files.file("Chart.yaml", format!("{metadata}\nannotations: {annotations}\n"));
    Ok(files)
}

/// Links the alerts to the manual at this version's tag. Only an image on ghcr.io names its repository on GitHub.
fn with_runbook_url(values: &str, repository: &str) -> String {
    let path = repository.strip_prefix("ghcr.io/").unwrap_or_default();
    let [owner, name, ..] = Vec::from_iter(path.split('/'))[..] else {
        return values.to_owned();
    };

    let url = format!("https://github.com/{owner}/{name}/blob/v{VERSION}/{ALERTS_PAGE}");
    values.replace(&format!("runbookUrl: {ALERTS_PAGE}\n"), &format!("runbookUrl: {url}\n"))
}

/// Follows links, because the chart shares its CRDs and roles with the other folders of `deploy`.
fn add_directory(files: &mut Tree, directory: &Path, prefix: &str) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().display());
        if entry.path().is_dir() {
            add_directory(files, &entry.path(), &format!("{name}/"))?;
        } else {
            files.file(&name, read(entry.path())?);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_chart_is_whole_and_names_the_published_image() {
        check_version().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let chart = files("registry.example.com/coffer", "sha256:00").unwrap();
        chart.unpack(directory.path(), jiff::Timestamp::UNIX_EPOCH).unwrap();
        let text = |path: &str| std::fs::read_to_string(directory.path().join(path)).unwrap();

        let crd = "crds/external-secrets.io_externalsecrets.yaml";
        assert_eq!(text(&format!("files/{crd}")).as_bytes(), read(root().join("deploy").join(crd)).unwrap());
        assert!(text("values.yaml").contains("\nimage:\n  repository: \"registry.example.com/coffer\"\n"));
        assert_eq!(text("files/defaults.yaml"), text("values.yaml"));
        assert!(text("Chart.yaml").contains(&format!("registry.example.com/coffer:{VERSION}@sha256:00")));
    }

    #[test]
    fn the_alerts_of_a_chart_on_ghcr_link_to_the_manual_of_its_tag() {
        let on_github = format!("https://github.com/acme/coffer/blob/v{VERSION}/docs/reference/alerts.md");
        for (repository, expected) in
            [("ghcr.io/acme/coffer", on_github.as_str()), ("registry.example.com/acme/coffer", ALERTS_PAGE)]
        {
            let directory = tempfile::tempdir().unwrap();
            let chart = files(repository, "sha256:00").unwrap();
            chart.unpack(directory.path(), jiff::Timestamp::UNIX_EPOCH).unwrap();

            let values = std::fs::read_to_string(directory.path().join("values.yaml")).unwrap();
            assert!(values.contains(&format!("  runbookUrl: {expected}\n")), "{repository}");
        }
    }
}
