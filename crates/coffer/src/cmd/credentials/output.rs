//! The credentials as a table, as names, and by Secret. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use coffer_inventory::secret::lifetimes::Basis;
use coffer_inventory::text::{span, time};
use coffer_trace::{Age, Credential, Credentials, Dated, ExpiryBasis, KeyLocation, Replacement, Summary};
use coffer_types::terminal::{Paint, columns, printable};
use serde_json::{Value as Json, json};

use crate::cmd::trace::output::SUMMARY_WIDTH;

const HEADER: [&str; 12] = [
    "STATE",
    "NAMESPACE",
    "SECRET",
    "KEY",
    "COPIES",
    "KIND",
    "SOURCE",
    "AGE",
    "EXPIRES",
    "ROTATION",
    "USED BY",
    "NEXT",
];

/// The optional parts and the style of the table.
pub(super) struct Layout {
    pub(super) has_namespaces: bool,
    /// Whether an age that is only a lower bound is followed by that of the Secret.
    pub(super) has_creation: bool,
    /// Whether every copy and workload is named.
    pub(super) is_verbose: bool,
    pub(super) paint: Paint,
}

/// Formats the summary, a table without its empty columns, and the causes of unknown states.
pub(super) fn table(report: &Credentials, layout: &Layout) -> String {
    let summary = Summary::new(&report.result, &report.not_checked);
    let summary =
        if layout.is_verbose { summary.to_string() } else { summary.shortened(SUMMARY_WIDTH, "see -v") };
    let mut text = layout.paint.bold(&printable(&summary)) + "\n";
    if report.credentials.is_empty() {
        return text;
    }

    let rows = Vec::from_iter(report.credentials.iter().map(|it| row(it, report.now, layout)));
    let filled = Vec::from_iter((0..HEADER.len()).filter(|at| rows.iter().any(|row| !row[*at].is_empty())));
    let cell = |text: &String| if text.is_empty() { "-".to_owned() } else { printable(text) };
    let rows = [HEADER.map(str::to_owned)].into_iter().chain(rows);
    let rows = Vec::from_iter(rows.map(|row| Vec::from_iter(filled.iter().map(|at| cell(&row[*at])))));
    text += &format!("\n{}", columns(&rows, ""));

    let unknown = report.credentials.iter().filter(|it| !it.cause.is_empty());
    let causes = String::from_iter(
        unknown.map(|it| printable(&format!("{}: {}", location(&it.location), it.cause)) + "\n"),
    );
    if causes.is_empty() { text } else { format!("{text}\n{causes}") }
}

fn row(credential: &Credential, now: i64, layout: &Layout) -> [String; HEADER.len()] {
    let KeyLocation { namespace, secret, created, .. } = &credential.location;
    let relative = |time: i64| {
        if now < time { format!("in {}", span(time - now)) } else { format!("{} ago", span(now - time)) }
    };
    let age = credential.age.map_or("unknown".to_owned(), |Dated { time, basis }| {
        let age = span(now - time);
        match basis {
            Basis::AtLeast if layout.has_creation && *created < time => {
                format!("at least {age} (created {})", relative(*created))
            }
            Basis::AtLeast => format!("at least {age}"),
            Basis::Value => format!("{age} (value)"),
            Basis::Store => format!("{age} (store)"),
            Basis::Record => format!("{age} (record)"),
            Basis::Write => format!("{age} (write)"),
        }
    });
    let expiry = match credential.expiry {
        Some(Dated { time, basis: ExpiryBasis::ReplaceBy }) => format!("{} (replace-by)", relative(time)),
        Some(Dated { time, .. }) => relative(time),
        None if credential.is_due().is_none() => "unknown".to_owned(),
        None => String::new(),
    };
    let rotation = match credential.rotation {
        Replacement::Scheduled => credential.next_rotation.map_or("before its expiry".to_owned(), |next| {
            if now < next { relative(next) } else { format!("due {}", relative(next)) }
        }),
        Replacement::Paused => "paused".to_owned(),
        Replacement::Elsewhere => "elsewhere".to_owned(),
        Replacement::ByHand => "by hand".to_owned(),
        Replacement::Never => "never".to_owned(),
    };
    let copies = match credential.copies.len() {
        0 => String::new(),
        _ if layout.is_verbose => Vec::from_iter(credential.copies.iter().map(location)).join(","),
        number => number.to_string(),
    };
    let workloads = match credential.workloads.as_slice() {
        [first, others @ ..] if !others.is_empty() && !layout.is_verbose => {
            format!("{first} and {} more", others.len())
        }
        all => all.join(","),
    };
    [
        credential.state.label().to_owned(),
        if layout.has_namespaces { namespace.clone() } else { String::new() },
        secret.clone(),
        key(&credential.location),
        copies,
        credential.kind.name().to_owned(),
        credential.source.clone(),
        age,
        expiry,
        rotation,
        workloads,
        credential.next.clone(),
    ]
}

fn key(KeyLocation { key, line, position, .. }: &KeyLocation) -> String {
    let line = line.map(|it| format!(":{it}")).unwrap_or_default();
    let position = position.map(|it| format!("#{it}")).unwrap_or_default();
    format!("{key}{line}{position}")
}

/// Formats a location as `NAMESPACE/SECRET/KEY[:LINE][#POSITION]`.
pub(super) fn location(location: &KeyLocation) -> String {
    format!("{}/{}/{}", location.namespace, location.secret, key(location))
}

fn locations(credential: &Credential) -> impl Iterator<Item = &KeyLocation> {
    [&credential.location].into_iter().chain(&credential.copies)
}

/// Names each Secret that has one of the credentials.
pub(super) fn names(report: &Credentials) -> String {
    let all =
        report.credentials.iter().flat_map(locations).map(|it| format!("{}/{}", it.namespace, it.secret));
    BTreeSet::from_iter(all).iter().map(|name| printable(name) + "\n").collect()
}

/// The document of `coffer trace --older-than`, which has the oldest of the credentials in each Secret.
pub(super) fn by_secret(report: &Credentials, limit: Duration) -> Json {
    let mut oldest_first = Vec::from_iter(&report.credentials);
    let is_certain = |it: &Credential| it.is_older_than(limit, report.now).is_some();
    oldest_first.sort_by_key(|it| (!is_certain(it), it.age.map(|it| it.time)));

    let mut seen = BTreeSet::new();
    let all =
        oldest_first.into_iter().flat_map(|credential| locations(credential).map(move |it| (credential, it)));
    let secrets = all.filter(|(_, it)| seen.insert((&it.namespace, &it.secret))).map(|(credential, it)| {
        let age = credential.age.map(|age| Age { key: it.key.clone(), since: time(age.time), basis: age.basis });
        let certain = is_certain(credential);
        json!({"namespace": it.namespace, "name": it.secret, "created": time(it.created), "age": age, "certain": certain})
    });
    json!({"summary": report.summary, "secrets": Vec::from_iter(secrets)})
}
