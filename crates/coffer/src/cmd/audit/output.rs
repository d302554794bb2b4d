//! The report of `coffer audit` as text.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::Path;

use coffer_keys::Health;
use coffer_keys::audit::{Copies, Engine, Problem, Report};
use coffer_types::terminal::{Paint, columns, escaped, quote};
use indicatif::HumanBytes;

use crate::flags::storage::StoreFlags;

/// How many findings are shown; `-o json` has them all.
pub(crate) const SHOWN: usize = 50;

/// Formats the report: a table of the stored copies, the problems, and the verdict with the next step.
///
/// `configuration` is the result of checking the server's configuration file, or `None` if that found nothing.
pub(crate) fn render(
    report: &Report,
    configuration: Option<Health>,
    store: &StoreFlags,
    paint: Paint,
) -> String {
    let mut out = copies_table(report, paint);
    if !report.findings.is_empty() {
        out.push_str(&problems_table(report, paint));
    }
    out.push('\n');

    let advice = migration(report).map(|command| match (&store.snapshot, &report.findings[..]) {
        (Some(_), []) => {
            "Every value decrypts. Keep the older keys for as long as you keep this snapshot.".to_owned()
        }
        _ => format!("When every server encrypts them with the key that you want: {command}"),
    });
    out.push_str(&verdict(report, configuration, advice, store.data_dir.as_deref(), paint));
    if store.snapshot.is_some() && !report.residue.is_empty() {
        out.push_str(
            "No command changes this copy, so protect it like the plaintext itself, or replace it.\n",
        );
    }
    out
}

/// Formats a row for each combination of resource, provider and key.
fn copies_table(report: &Report, paint: Paint) -> String {
    let mut rows =
        vec![["RESOURCE", "PROVIDER", "KEY", "LIVE", "OLD REVISIONS", "STATE"].map(str::to_owned).to_vec()];
    for copies in &report.copies {
        let old = copies.old_revisions.map_or_else(|| "?".to_owned(), |count| count.to_string());
        let resource = or_dash(&copies.resource);
        let key = match copies.key_id.as_str() {
            "" => or_dash(&copies.key),
            id => escaped(&format!("{} ({id})", copies.key)),
        };
        let live = copies.live.to_string();
        rows.push(vec![resource, escaped(&copies.provider), key, live, old, state(copies, report, paint)]);
    }
    columns(&rows, "")
}

/// Formats the first [`SHOWN`] findings under a heading.
fn problems_table(report: &Report, paint: Paint) -> String {
    let shown = report.findings.iter().take(SHOWN);
    let rows: Vec<Vec<String>> = shown
        .map(|found| {
            let problem = found.problem.name().to_owned();
            vec![problem, escaped(&found.resource), escaped(&found.name), escaped(&found.reason)]
        })
        .collect();

    let mut out = format!("\n{}\n{}", paint.bold("Problems"), columns(&rows, "  "));
    if report.findings.len() > SHOWN {
        let _ = writeln!(out, "  and {} more: coffer audit -o json", report.findings.len() - SHOWN);
    }
    out
}

/// Returns the STATE column of the audit's table without colours, with one entry for each of `report.copies`.
pub(crate) fn states(report: &Report) -> Vec<String> {
    report.copies.iter().map(|copies| state(copies, report, Paint::new(false))).collect()
}

/// Returns the verdict lines that end the audit's report, without colours and without the [`migration`] command.
pub(crate) fn conclusion(report: &Report, configuration: Option<Health>) -> Vec<String> {
    verdict(report, configuration, None, None, Paint::new(false)).lines().map(str::to_owned).collect()
}

/// Returns the command that rewrites the copies that are plaintext or under an old key, if there are any.
pub(crate) fn migration(report: &Report) -> Option<String> {
    let stale = report.copies.iter().filter(|copies| 0 < copies.old_key).map(|copies| &*copies.resource);
    let plain = report.findings.iter().filter(|found| found.problem == Problem::Plaintext);
    // Only a well-formed resource name can be migrated, and nothing else may reach a command that the user pastes.
    let valid = |name: &&str| {
        !name.starts_with('-')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
    };
    let resources: BTreeSet<&str> = stale.chain(plain.map(|found| &*found.resource)).filter(valid).collect();
    (!resources.is_empty()).then(|| format!("coffer keys migrate {}", Vec::from_iter(resources).join(" ")))
}

fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { escaped(text) }
}

/// Formats the STATE cell of one row: its problems if it has any, and otherwise how it is stored.
fn state(copies: &Copies, report: &Report, paint: Paint) -> String {
    let wrong = report.findings.iter().filter(|found| {
        found.resource == copies.resource
            && found.provider == copies.provider
            && found.key == copies.key
            && found.key_id == copies.key_id
    });

    let mut parts = Vec::new();
    for (problem, count) in counted(wrong.map(|found| found.problem.name())) {
        parts.push(paint.red(&format!("{count} {problem}")));
    }
    if copies.old_key > 0 {
        parts.push(paint.red(&format!("{} not under the write key", copies.old_key)));
    }

    match parts.is_empty() {
        false => parts.join(", "),
        true if copies.live == 0 => "only in the history".to_owned(),
        true if copies.provider == "identity" => "not encrypted".to_owned(),
        true if report.opened => paint.green("good"),
        true => "encrypted".to_owned(),
    }
}

/// Counts how often each name occurs, in the order of first occurrence.
fn counted<'a>(names: impl Iterator<Item = &'a str>) -> Vec<(&'a str, usize)> {
    let mut counts: Vec<(&str, usize)> = Vec::new();
    for name in names {
        match counts.iter_mut().find(|(known, _)| *known == name) {
            Some((_, count)) => *count += 1,
            None => counts.push((name, 1)),
        }
    }
    counts
}

fn tally(problem_count: u64, stale_count: u64, live: u64) -> String {
    let problems = if problem_count == 1 { "has a problem" } else { "have problems" };
    let stale = if stale_count == 1 { "is not under the write key" } else { "are not under the write key" };
    match (problem_count, stale_count) {
        (_, 0) => format!("{problem_count} of {live} copies {problems}"),
        (0, _) => format!("{stale_count} of {live} copies {stale}"),
        _ => format!("{problem_count} of {live} copies {problems}, and {stale_count} {stale}"),
    }
}

/// Formats the overall verdict, followed by `advice` and by notes on wrong keys and on former values.
/// `configuration` is the result of checking the server's encryption file, or `None` if that found nothing to report.
fn verdict(
    report: &Report,
    configuration: Option<Health>,
    advice: Option<String>,
    data_dir: Option<&Path>,
    paint: Paint,
) -> String {
    let mut out = String::new();
    // `report.copies` has counts of stored values, by resource and key. Live values are the present revisions, and
    // stale ones are not under the key that now encrypts.
    let live: u64 = report.copies.iter().map(|copies| copies.live).sum();
    let stale_count: u64 = report.copies.iter().map(|copies| copies.old_key).sum();
    let problem_count = report.findings.len() as u64;

    // `opened` means that the audit had keys, and so has tried to decrypt each value.
    let _ = match (report.clean, report.opened) {
        _ if configuration == Some(Health::Unknown) => {
            writeln!(
                out,
                "Unknown: the loaded keys decrypt all {live} live objects, but the file was not checked."
            )
        }
        _ if configuration.is_some() && problem_count + stale_count == 0 => {
            writeln!(out, "{}: the server's keys differ from its configuration file.", paint.red("Not clean"))
        }
        (true, false) if report.copies.iter().all(|copies| copies.resource != "secrets") => {
            writeln!(
                out,
                "No Secret was found among {live} copies (revision {}). To check the other resources, add --config FILE.",
                report.revision
            )
        }
        (true, true) => writeln!(
            out,
            "{}: all {live} live objects are readable and stored as configured (revision {}).",
            paint.green("Clean"),
            report.revision
        ),
        (true, false) => writeln!(
            out,
            "No Secret is plaintext among {live} stored objects (revision {}). To check that your keys decrypt them, add --config FILE.",
            report.revision
        ),
        (false, _) if !report.has_live_problem() => writeln!(
            out,
            "{}: no live object has a problem, but former values remain in plaintext (revision {}).",
            paint.red("Not clean"),
            report.revision
        ),
        (false, _) => writeln!(
            out,
            "{}: {} (revision {}).",
            paint.red("Not clean"),
            tally(problem_count, stale_count, live),
            report.revision
        ),
    };

    // Explain the errors that come from the cipher itself.
    if report.findings.iter().any(|found| found.wrong_key) {
        let _ = writeln!(
            out,
            "A key has the right name but does not decrypt: its value differs, or the data was damaged or moved."
        );
    }
    if let Some(advice) = advice {
        let _ = writeln!(out, "{advice}");
    }
    out + &residue(report, data_dir)
}

/// Formats what remains of former plaintext, what could not be searched for it, and the step that removes it.
fn residue(report: &Report, data_dir: Option<&Path>) -> String {
    let residue = &report.residue;
    let mut out = String::new();
    for (resource, count) in &residue.old_revisions {
        let revisions = if *count == 1 { "revision" } else { "revisions" };
        let _ =
            writeln!(out, "The history has {count} old {revisions} of {} in plaintext.", escaped(resource));
    }

    match &residue.in_free_pages {
        Some(resources) if resources.is_empty() => {}
        Some(resources) => {
            let names = Vec::from_iter(resources.iter().map(|name| escaped(name))).join(", ");
            let _ =
                writeln!(out, "The file's free pages have held {names} in plaintext, and were not erased.");
        }
        None => {
            let size =
                residue.unread_bytes.map(|bytes| format!(" ({})", HumanBytes(bytes))).unwrap_or_default();
            let lacks_history = report.copies.iter().any(|copies| copies.old_revisions.is_none());
            let history = if lacks_history { ", history" } else { "" };
            let _ = writeln!(
                out,
                "Not checked: the running store's free pages{size}{history} and write-ahead log, which keep any former plaintext."
            );
        }
    }

    if !out.is_empty() {
        let purpose = if residue.is_empty() {
            "If it has ever stored plaintext, remove that with"
        } else {
            "To remove former values"
        };
        let _ = writeln!(out, "{purpose}: {}", purge_command(report, data_dir));
    }
    out
}

/// Returns the step that removes the former values from the history and the file of the audited store.
fn purge_command(report: &Report, data_dir: Option<&Path>) -> String {
    let Report { revision, residue, .. } = report;
    match residue.engine {
        Some(Engine::Etcd) => format!("etcdctl compact --physical {revision}; etcdctl defrag --cluster"),
        Some(Engine::Embedded) => match data_dir {
            Some(directory) => format!("coffer defrag --data-dir {}", quote(&directory.to_string_lossy())),
            None => "coffer defrag, with the kubeconfig or the --data-dir of that server".to_owned(),
        },
        Some(Engine::Kine) => {
            "once kine has compacted them, stop it and run: sqlite3 state.db VACUUM".to_owned()
        }
        None => "coffer defrag, or for etcd, etcdctl compact and etcdctl defrag --cluster".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_verdict_names_former_plaintext_what_was_not_read_and_the_remedy() {
        const CLEAN: &str = "Clean: all 0 live objects are readable and stored as configured (revision 7).";
        const NOT_CLEAN: &str =
            "Not clean: no live object has a problem, but former values remain in plaintext (revision 7).";
        const ETCD: &str = "To remove former values: etcdctl compact --physical 7; etcdctl defrag --cluster";
        for (residue, expected) in [
            (json!({"engine": "etcd", "inFreePages": []}), &[CLEAN][..]),
            (
                json!({"engine": "etcd", "unreadBytes": 3 << 20}),
                &[
                    CLEAN,
                    "Not checked: the running store's free pages (3.00 MiB) and write-ahead log, which keep any former plaintext.",
                    "If it has ever stored plaintext, remove that with: etcdctl compact --physical 7; etcdctl defrag --cluster",
                ],
            ),
            (
                json!({"engine": "etcd", "oldRevisions": {"secrets": 1}, "inFreePages": []}),
                &[NOT_CLEAN, "The history has 1 old revision of secrets in plaintext.", ETCD],
            ),
            (
                json!({"engine": "embedded", "inFreePages": ["secrets"]}),
                &[
                    NOT_CLEAN,
                    "The file's free pages have held secrets in plaintext, and were not erased.",
                    "To remove former values: coffer defrag, with the kubeconfig or the --data-dir of that server",
                ],
            ),
        ] {
            let clean = expected[0] == CLEAN;
            let report = json!({"revision": 7, "opened": true, "clean": clean, "copies": [], "findings": [], "residue": residue});
            assert_eq!(conclusion(&serde_json::from_value(report).expect("a report"), None), expected);
        }
    }
}
