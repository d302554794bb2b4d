//! The report of `coffer audit` as text.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use coffer_keys::Health;
use coffer_keys::audit::{Copies, Problem, Report};
use coffer_types::terminal::{Paint, columns, escaped};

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
    out.push_str(&verdict(report, configuration, advice, paint));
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
    verdict(report, configuration, None, Paint::new(false)).lines().map(str::to_owned).collect()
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

/// Formats the overall verdict, followed by `advice` and by notes on wrong keys and on plaintext in the history.
/// `configuration` is the result of checking the server's encryption file, or `None` if that found nothing to report.
fn verdict(report: &Report, configuration: Option<Health>, advice: Option<String>, paint: Paint) -> String {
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

    // Warn about earlier revisions of Secrets that are unencrypted, which is what the provider `identity` means.
    let history: u64 = report
        .copies
        .iter()
        .filter(|copies| copies.provider == "identity" && copies.resource == "secrets")
        .filter_map(|copies| copies.old_revisions)
        .sum();
    if history > 0 {
        let finding = match history {
            1 => "1 old revision of a Secret is plaintext; it stays".to_owned(),
            _ => format!("{history} old revisions of Secrets are plaintext; they stay"),
        };
        let _ = writeln!(
            out,
            "{finding} in the store until that is compacted and defragmented (coffer defrag, or etcdctl), \
             and in every copy of its file."
        );
    }
    out
}
