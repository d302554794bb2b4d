//! Writes the sources of the book that mdBook builds.
//!
//! A page keeps its path, except that `README.md` becomes `index.md`. Any other file that a page links to gets a
//! page that shows it, so that the site needs no address of the repository.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;

use super::contents::{Contents, Entry, read_page};
use super::markdown::{replace_targets, resolve, targets};
use crate::files;

const IMAGE_EXTENSIONS: [&str; 4] = [".gif", ".jpg", ".png", ".svg"];

/// Writes the book into a directory. Returns the files that the built site must offer at their [`download_path`].
pub(super) fn write(root: &Path, contents: &Contents, book: &Path) -> anyhow::Result<BTreeSet<String>> {
    create(&book.join("book.toml"), include_str!("book.toml"))?;
    create(&book.join("diagrams.js"), include_str!("diagrams.js"))?;
    create(&book.join("site.css"), include_str!("site.css"))?;

    let source = book.join("src");
    let mut summary = String::new();
    let mut linked = BTreeSet::new();
    for entry in &contents.entries {
        match entry {
            Entry::Part(title) => summary += &format!("\n# {title}\n\n"),
            Entry::Topic(title) => summary += &format!("- [{title}]()\n"),
            Entry::Page { path, depth } => {
                let text = read_page(root, path)?;
                let title = text.lines().find_map(|line| line.strip_prefix("# "));
                let title = title.with_context(|| format!("{path} has no title"))?;
                summary += &format!("{}- [{title}]({})\n", "  ".repeat(*depth), page_path(path));

                linked.extend(linked_files(root, contents, path, &text)?);
                let text = replace_targets(&text, |target| site_target(contents, path, target));
                create(&source.join(page_path(path)), &text)?;
            }
        }
    }

    let mut downloads = BTreeSet::new();
    summary += "\n# Files that the pages link to\n\n";
    for file in linked {
        if is_image(&file) {
            downloads.insert(file);
            continue;
        }
        summary += &format!("- [{file}]({})\n", listing_path(&file));
        create(&source.join(listing_path(&file)), &listing(root, &file, &mut downloads)?)?;
    }

    create(&source.join("SUMMARY.md"), &summary)?;
    Ok(downloads)
}

/// The files other than pages that a page links to. Fails if one of them does not exist.
fn linked_files(root: &Path, contents: &Contents, page: &str, text: &str) -> anyhow::Result<Vec<String>> {
    let mut files = Vec::from_iter(targets(text).filter_map(|target| resolve(page, target)));
    files.retain(|file| !contents.has(file));
    for file in &files {
        anyhow::ensure!(root.join(file).exists(), "{page} links to {file}, which does not exist");
    }
    Ok(files)
}

/// What a target on `page` becomes in the book.
fn site_target(contents: &Contents, page: &str, target: &str) -> String {
    let Some(file) = resolve(page, target) else { return target.to_owned() };
    let anchor = target.find('#').map_or("", |start| &target[start..]);
    let path = if contents.has(&file) {
        page_path(&file)
    } else if is_image(&file) {
        download_path(&file)
    } else {
        listing_path(&file)
    };
    format!("{}{path}{anchor}", path_to_root(page))
}

/// The page that shows a file or lists a directory. Adds what it offers to `downloads`.
fn listing(root: &Path, file: &str, downloads: &mut BTreeSet<String>) -> anyhow::Result<String> {
    let to_root = path_to_root(&listing_path(file));
    let mut offer = |label: &str, file: &str| {
        downloads.insert(file.to_owned());
        format!("<a href=\"{to_root}{}\" download>{label}</a>", download_path(file))
    };
    let mut page = format!("# `{file}`\n\n");

    let path = root.join(file);
    if path.is_dir() {
        for child in files::below(&path)? {
            let name = child.strip_prefix(&path)?.to_string_lossy();
            page += &format!("- {}\n", offer(&format!("`{name}`"), &format!("{file}/{name}")));
        }
        return Ok(page);
    }

    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot show {file} as text"))?;
    let language = path.extension().unwrap_or_default().to_string_lossy();
    let longest_run = text.split(|it| it != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest_run + 3);
    let download = offer("Download this file", file);
    Ok(page + &format!("{download}\n\n{fence}{language}\n{}\n{fence}\n", text.trim_end()))
}

fn is_image(file: &str) -> bool {
    IMAGE_EXTENSIONS.iter().any(|extension| file.ends_with(extension))
}

fn page_path(page: &str) -> String {
    page.strip_suffix("README.md").map_or_else(|| page.to_owned(), |folder| format!("{folder}index.md"))
}

fn listing_path(file: &str) -> String {
    format!("{}.md", download_path(file))
}

/// Where the site has a file of the repository. GitHub Pages leaves out names that start with a dot, and mdBook
/// takes a link to a Markdown file for one to a page.
pub(super) fn download_path(file: &str) -> String {
    let path = format!("files/{file}").replace("/.", "/dot-");
    path.strip_suffix(".md").map(|stem| format!("{stem}.txt")).unwrap_or(path)
}

fn path_to_root(page: &str) -> String {
    "../".repeat(page.matches('/').count())
}

pub(super) fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    create(to, std::fs::read(from).with_context(|| format!("cannot read {}", from.display()))?)
}

fn create(file: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    if let Some(directory) = file.parent() {
        std::fs::create_dir_all(directory)?;
    }
    std::fs::write(file, content).with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::contents::tests::tree;

    #[test]
    fn links_that_leave_the_manual_stay_on_the_site() {
        let index = "# Manual\n[a](../README.md#a) [b](../.ci/run) [c](../deploy) ![d](d.png)";
        let root = tree(&[
            ("README.md", "# Coffer"),
            ("docs/README.md", index),
            ("docs/d.png", ""),
            (".ci/run", "echo ```\n"),
            ("deploy/e.yaml", ""),
        ]);
        let book = tempfile::tempdir().unwrap();

        let downloads = write(root.path(), &Contents::read(root.path()).unwrap(), book.path()).unwrap();

        assert_eq!(Vec::from_iter(downloads), [".ci/run", "deploy/e.yaml", "docs/d.png"]);
        let written = |page| read_page(&book.path().join("src"), page).unwrap();
        assert_eq!(
            Vec::from_iter(targets(&written("docs/index.md"))),
            ["../index.md#a", "../files/dot-ci/run.md", "../files/deploy.md", "../files/docs/d.png"]
        );
        assert!(written("files/dot-ci/run.md").ends_with("\n``````\necho ```\n``````\n"));
    }

    #[test]
    fn a_markdown_file_outside_the_manual_is_offered_as_text() {
        assert_eq!(download_path("peers/README.md"), "files/peers/README.txt");
    }

    #[test]
    fn a_link_to_a_missing_file_is_an_error() {
        let root = tree(&[("README.md", "# Coffer\n[a](deploy/a.yaml)"), ("docs/README.md", "# Manual")]);
        let book = tempfile::tempdir().unwrap();

        let error = write(root.path(), &Contents::read(root.path()).unwrap(), book.path()).unwrap_err();

        assert_eq!(error.to_string(), "README.md links to deploy/a.yaml, which does not exist");
    }
}
