//! The checks of the manual that need no peer: its links, its references, and the README's commands.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use coffer_model::annotations::names::{Form, Name, SECTIONS};
use coffer_sim::pages::path;
use coffer_sim::peers::run;
use coffer_sim::readme;
use regex::Regex;

use super::fixture::coffer;

pub(super) fn read(file: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(file).unwrap_or_else(|why| panic!("{file:?}: {why}"))).into_owned()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).expect("a directory").map(|it| it.expect("an entry").path()).collect()
}

pub(super) fn files_below(top: PathBuf) -> Vec<PathBuf> {
    if top.is_dir() { entries(&top).into_iter().flat_map(files_below).collect() } else { vec![top] }
}

/// `peers/manual.rs` runs the `console` blocks with the `yaml` one, and `peers/at_rest` runs the audit.
#[test]
fn the_readme_has_no_command_that_nothing_runs() {
    let languages = BTreeSet::from_iter(readme::all_blocks().into_iter().map(|it| it.0));
    assert_eq!(Vec::from_iter(languages), ["console", "sh", "shell-session", "text", "yaml"]);
    let rotate = "coffer rotate es/db --wait";
    let excerpts = Vec::from_iter(readme::steps("shell-session").into_iter().map(|it| it.0));
    assert_eq!(excerpts, [rotate, "coffer audit --snapshot snapshot.db --config encryption.yaml"]);

    // `conformance rotate` runs the tutorial.
    let tutorial = read(&path("docs/rotation/tutorial.md"));
    let mut output = tutorial.split_once(&format!("$ {rotate}\n")).expect("the command").1.lines();
    for line in readme::shown_for(rotate).lines() {
        assert!(output.any(|it| it == line), "{line}");
    }
}

/// A test cannot run cargo, so this finds each command where it is run.
#[test]
fn the_cargo_commands_of_the_readme_are_those_of_ci_and_the_suites() {
    let has = |file: &str, text: &str| assert!(read(&path(file)).contains(text), "{file} lacks {text}");
    for line in readme::blocks("sh").lines() {
        match Vec::from_iter(line.split_whitespace().take_while(|word| *word != "#"))[..] {
            ["cargo", "quick", ref arguments @ ..] => {
                has(".cargo/config.toml", r#"quick = "run --profile quick --package coffer --""#);
                has("xtask/src/bench.rs", r#""--profile=quick", "--locked", "--package", "coffer""#);
                let home = tempfile::tempdir().expect("a directory");
                let output = run(coffer(home.path()).args(arguments).arg("--once"));
                assert_eq!((output.code, output.stderr.as_str()), (0, ""), "{}", output.stdout);
                assert_eq!(words(&output.stdout), words(&readme::blocks("text")));
            }
            // The flag only adds the second tier.
            ["cargo", "xtask", "test"] => has(".ci/run", " cargo xtask test --peers\n"),
            // The suite installs the same package from the last commit.
            ["cargo", "install", "--locked", "--path", package] => {
                has(&format!("{package}/Cargo.toml"), "[package]\nname = \"coffer\"\n");
                has("xtask/src/dist/conformance.rs", r#"["install", "--locked", "--git""#);
            }
            _ => panic!("nothing runs {line}"),
        }
    }
}

/// The words of `text` without numbers and units, because ports, times and counts differ between runs.
fn words(text: &str) -> Vec<&str> {
    text.split(|it: char| !it.is_alphabetic()).filter(|word| !["", "s", "min"].contains(word)).collect()
}

/// The lines outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// The anchors that GitHub gives the headings.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for heading in
        prose(page).filter_map(|it| it.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '))
    {
        let mut name = heading.trim().to_lowercase().replace(' ', "-");
        name.retain(|it| it.is_alphanumeric() || "-_".contains(it));
        let mut candidates =
            std::iter::once(name.clone()).chain((1..).map(|number| format!("{name}-{number}")));
        anchors.extend(candidates.find(|it| !anchors.contains(it)));
    }
    anchors
}

#[test]
fn links_and_their_anchors_resolve() {
    let link = Regex::new(r"\]\(([\w./-]*)(?:#([^)\s]+))?\)").expect("a pattern");
    let files = entries(&path("")).into_iter().chain(files_below(path("docs")));
    let mut known = BTreeMap::new();
    let mut broken = Vec::new();
    for page in files.filter(|it| it.extension().is_some_and(|extension| extension == "md")) {
        for found in prose(&read(&page)).flat_map(|line| link.captures_iter(line)) {
            let target = if found[1].is_empty() { page.clone() } else { page.with_file_name(&found[1]) };
            let resolves = target.canonicalize().is_ok_and(|target| {
                found.get(2).is_none_or(|anchor| {
                    known.entry(target).or_insert_with_key(|it| anchors(&read(it))).contains(anchor.as_str())
                })
            });
            if !resolves {
                broken.push(format!("{}: {}", page.display(), &found[0]));
            }
        }
    }
    assert!(!known.is_empty() && broken.is_empty(), "{broken:#?}");
}

/// The rows of each table come from the table of names. The text around them is written by hand.
#[test]
fn the_page_of_names_is_current() {
    let pages = ["docs/reference/names.md", "docs/contributing/internal-names.md"];
    let mut written = Vec::from_iter(pages.into_iter().flat_map(assert_names_are_current));
    let mut titles = Vec::from_iter(SECTIONS.iter().map(|section| section.title));
    written.sort_unstable();
    titles.sort_unstable();
    assert_eq!(written, titles, "each section needs one table on one of {pages:?}");
}

/// Checks the tables whose headings are titles of sections, and returns those titles.
fn assert_names_are_current(file: &str) -> Vec<&'static str> {
    let mut page = String::new();
    let mut titles = Vec::new();
    let mut section = None;
    for line in read(&path(file)).lines() {
        if line.starts_with('#') {
            section = SECTIONS.iter().find(|section| line.trim_start_matches(['#', ' ']) == section.title);
        }
        if section.is_none() || !line.starts_with("| `") {
            page += &format!("{line}\n");
        }
        if let Some(section) = section.filter(|_| line.starts_with("|---")) {
            page.extend(section.names.iter().map(row_of_name));
            titles.push(section.title);
        }
    }
    coffer_sim::pages::assert_current(file, &page);
    titles
}

fn row_of_name(row: &Name) -> String {
    let form = match row.form {
        Form::Label => " (label)".to_owned(),
        Form::Other(form) => format!(" ({form})"),
        _ => String::new(),
    };
    let value =
        row.syntax.map(|syntax| format!(" {} |", syntax.expected.replace('"', "`"))).unwrap_or_default();
    format!("| `{}`{form} | {} |{value} {} |\n", row.name, row.location, row.description)
}

/// The table writes a variable ending in capitals, as in `coffer.dev/merged-HASH`.
#[test]
fn the_table_of_names_has_exactly_those_of_the_source() {
    let name = Regex::new(r"(?:[a-z]+\.)*coffer\.dev/[A-Za-z][A-Za-z0-9-]*").expect("a pattern");
    let names = |file: PathBuf| Vec::from_iter(name.find_iter(&read(&file)).map(|it| it.as_str().to_owned()));
    let rows = SECTIONS.iter().flat_map(|section| section.names);
    let listed = BTreeSet::from_iter(rows.map(|row| row.name.trim_end_matches(char::is_uppercase)));

    let roots = entries(&path("crates")).into_iter().map(|it| it.join("src")).chain([path("deploy/charts")]);
    let files = roots.filter(|it| it.is_dir()).flat_map(files_below);
    let outside_table = files.filter(|file| !file.starts_with(path("crates/model/src/annotations/names")));
    // Tests misspell names on purpose.
    let source = Vec::from_iter(outside_table.filter(|file| !file.ends_with("tests.rs")).flat_map(names));

    let used = BTreeSet::from_iter(source.iter().map(|name| {
        let is_prefix = |it: &&str| it.ends_with('-') && name.starts_with(*it);
        // kubectl removes an annotation with `NAME-`.
        let exact = [name.as_str(), name.trim_end_matches('-')].into_iter().find(|it| listed.contains(it));
        exact.or_else(|| listed.iter().copied().find(is_prefix)).unwrap_or(name)
    }));
    assert!(listed == used, "add {:?} to the table, and remove {:?}", &used - &listed, &listed - &used);
}
