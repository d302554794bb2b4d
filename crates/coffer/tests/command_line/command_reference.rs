//! Generates `docs/reference/cli.md` from the help.

use std::collections::BTreeSet;

use super::help;

const INTRODUCTION: &str = "# Commands

Generated from each command's help; `--help` and `coffer man COMMAND` add details.
The `--pkcs11-*` flags need a build with `--features pkcs11`.
The *shared flags* are described once, as the options of [`coffer`](#coffer), and each command names those that it takes.
";

/// The most columns by which the help indents the name of a flag. A wrapped description has more.
const FLAG_INDENT: usize = 6;

#[test]
fn the_command_reference_is_current() {
    let root = help::of("coffer");
    let options = root.split("\n\n").find(|it| it.starts_with("Options:")).expect("the options");
    let shared = BTreeSet::from_iter(entries(options).iter().skip(1).map(|flag| unwrapped(flag)));

    let mut page = format!("{INTRODUCTION}\n## coffer\n\n```text\n{root}```\n");
    for name in help::commands(&root) {
        describe(&format!("coffer {name}"), &shared, &mut page);
    }

    assert_eq!(page.matches("User to impersonate").count(), 1, "a shared flag is repeated");
    coffer_sim::pages::assert_current("docs/reference/cli.md", &page);
}

/// Adds the sections of a command and its subcommands. A shared flag stays in the help if it has another meaning there.
fn describe(command: &str, shared: &BTreeSet<String>, page: &mut String) {
    let help = help::of(command);
    let mut paragraphs = Vec::new();
    let mut shared_names = Vec::new();
    for paragraph in help.trim_end().split("\n\n") {
        let mut entries = entries(paragraph);
        let has_flags = 1 < entries.len();
        entries.retain(|entry| flag_name(entry) != "--help");

        let (omitted, kept): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|it| shared.contains(&unwrapped(it)));
        shared_names.extend(omitted.iter().map(|flag| format!("`{}`", flag_name(flag))));
        let is_bare_heading = has_flags && kept.len() == 1;
        if !is_bare_heading {
            paragraphs.push(kept.join("\n"));
        }
    }

    *page += &format!("\n## {command}\n\n```text\n{}\n```\n", paragraphs.join("\n\n"));
    if !shared_names.is_empty() {
        *page += &format!("\n[Shared flags](#coffer): {}.\n", shared_names.join(", "));
    }
    for name in help::commands(&help) {
        describe(&format!("{command} {name}"), shared, page);
    }
}

/// Splits a paragraph of the help into the text before its first flag, and each flag with its description.
fn entries(paragraph: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in paragraph.lines() {
        let indent = line.len() - line.trim_start().len();
        let starts_flag = (1..=FLAG_INDENT).contains(&indent) && line.trim_start().starts_with('-');
        match entries.last_mut() {
            Some(entry) if !starts_flag => *entry += &format!("\n{line}"),
            _ => entries.push(line.to_owned()),
        }
    }
    entries
}

/// The long name of a flag, or its short one if it has no other.
fn flag_name(entry: &str) -> &str {
    entry.split_whitespace().find(|word| !word.ends_with(',')).unwrap_or_default().trim_end_matches('.')
}

/// Each command aligns and wraps the same description differently.
fn unwrapped(entry: &str) -> String {
    Vec::from_iter(entry.split_whitespace()).join(" ")
}
