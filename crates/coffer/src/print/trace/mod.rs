//! The reports of `trace` as text.

pub(crate) mod overview;

use std::cmp::Reverse;

use coffer_trace::text::{count, printable, span};
use coffer_trace::{
    AtRest, Entry, FindingKind, InputKind, Life, Locations, Part, SearchResult, Severity, Source, Standing,
    Summary, Trace, Traces, UnderWay, UseKind, Verdict,
};
use jiff::Timestamp;

use crate::print::{Paint, columns};

/// The current copies that a report lists, unless it is verbose.
const CURRENT_COPIES: usize = 5;
/// The columns of a last line, unless the report is verbose.
const LINE: usize = 120;

/// The report on one Secret or ConfigMap. A `verbose` one has every copy and every list request.
pub(crate) fn render(trace: &Trace, now: Timestamp, paint: Paint, verbose: bool) -> String {
    let (life, mut page) = (&trace.life, Page::new(paint));
    let is_secret = trace.kind == InputKind::Secret;
    page.subject(trace);
    page.findings(trace);
    if is_secret || !life.owner.is_empty() {
        page.heading("Source");
        life.sources().for_each(|source| page.source(source, now));
        match (&life.source, life.owner.as_str()) {
            (Some(_), _) => {}
            (None, "") => page.line("  no ExternalSecret that writes it was found"),
            (None, owner) => page.line(&format!("  managed by {owner}")),
        }
        trace.owner_conditions.iter().for_each(|condition| page.line(&format!("  {condition}")));
    }
    match is_secret {
        true => page.at_rest(&life.at_rest),
        false => page.keys(life),
    }
    page.consumers(trace);
    page.elsewhere(trace, verbose);
    if verbose {
        page.searched(life);
    }
    page.line("");
    page.summary(trace.standing, &Summary::new(&trace.result, &life.not_checked), verbose);
    page.text
}

/// The reports on several Secrets, a line for each CSI mount, and one that covers all of them.
pub(crate) fn render_each(traces: &Traces, now: Timestamp, paint: Paint, verbose: bool) -> String {
    let mut page = Page::new(paint);
    page.text =
        traces.items.iter().map(|trace| render(trace, now, paint, verbose)).collect::<Vec<_>>().join("\n");
    if 1 < traces.items.len() || !(traces.items.is_empty() || traces.csi_mounts.is_empty()) {
        page.line("");
    }
    for mount in &traces.csi_mounts {
        match mount.verdict {
            Verdict::Current => page.line(&mount.to_string()),
            Verdict::Unknown => page.marked("?", &mount.to_string()),
            Verdict::Stale => page.marked(&paint.red("✗"), &mount.to_string()),
        }
    }
    match (traces.items.len(), traces.csi_mounts.len()) {
        (0, 0) => page.line("No Secret is used."),
        (1, 0) => {}
        _ => page.summary(Standing::Unknown, &traces.summary_in_parts(), verbose),
    }
    page.text
}

/// One row for each object that contains a value.
pub(crate) fn locations(found: &Locations, paint: Paint, verbose: bool) -> String {
    let mut page = Page::new(paint);
    let rows = found
        .locations
        .iter()
        .map(|it| cells(&[&it.namespace, &it.object, &it.keys.join(","), &it.workloads.join(",")]));
    page.table("", &["NAMESPACE", "OBJECT", "KEYS", "USED BY"], rows.collect());
    for search in found.searched.iter().filter(|search| search.result == SearchResult::Failed) {
        page.marked("?", &format!("the list of {} failed: {}", search.resource, search.message));
    }
    if !page.text.is_empty() {
        page.line("");
    }
    page.summary(
        Standing::of(found.verdict, true),
        &Summary::new(&found.result, &found.not_checked),
        verbose,
    );
    page.text
}

fn cells(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| printable(text)).collect()
}

/// Output in which all text from the cluster passes through [`printable`].
struct Page {
    text: String,
    paint: Paint,
}

impl Page {
    fn new(paint: Paint) -> Self {
        Self { text: String::new(), paint }
    }

    fn line(&mut self, line: &str) {
        self.painted(Verdict::Unknown, line);
    }

    fn painted(&mut self, verdict: Verdict, line: &str) {
        let line = printable(line);
        self.text += &match verdict {
            Verdict::Current => self.paint.green(&line),
            Verdict::Stale => self.paint.red(&line),
            Verdict::Unknown => line,
        };
        self.text.push('\n');
    }

    fn marked(&mut self, mark: &str, line: &str) {
        self.text += mark;
        self.line(&format!(" {line}"));
    }

    /// Red means that a person has to act.
    fn summary(&mut self, standing: Standing, summary: &Summary, verbose: bool) {
        let colour = match standing {
            Standing::Current => Verdict::Current,
            Standing::Stale => Verdict::Stale,
            _ => Verdict::Unknown,
        };
        self.painted(colour, &if verbose { summary.to_string() } else { summary.shortened(LINE, "see -v") });
    }

    fn finding(&mut self, standing: Standing, line: &str) {
        let mark = match standing {
            Standing::Stale => &self.paint.red("✗"),
            Standing::PossiblyStale => "~",
            Standing::InProgress => "→",
            Standing::Current => "!",
            _ => "?",
        };
        self.marked(mark, line);
    }

    fn change(&mut self, subject: &str, UnderWay { standing, title, message, fix, .. }: &UnderWay) {
        let next = if fix.is_empty() { "" } else { "; see: " };
        self.finding(*standing, &format!("{subject}{title}: {message}{next}{fix}"));
    }

    fn heading(&mut self, heading: &'static str) {
        self.text += &format!("\n{}\n", self.paint.bold(heading));
    }

    /// `rows` come from [`cells`].
    fn table(&mut self, indent: &str, header: &[&str], mut rows: Vec<Vec<String>>) {
        if !rows.is_empty() && !header.is_empty() {
            rows.insert(0, cells(header));
        }
        self.text += &columns(&rows, indent);
    }

    fn subject(&mut self, Trace { kind, life, credential_expires, .. }: &Trace) {
        self.marked(&self.paint.bold(&kind.to_string()), &format!("{}/{}", life.namespace, life.name));
        let Some(secret) = &life.secret else {
            let absent = life.at_rest == AtRest::default();
            let is_problem = life.findings_of(Severity::Problem).any(|it| it.part == Part::Secret);
            return self.painted(
                if is_problem { Verdict::Stale } else { Verdict::Unknown },
                if absent { "  does not exist" } else { "  is stored but cannot be read" },
            );
        };
        let keys = count(secret.keys.len(), "key");
        let secret_type =
            if *kind == InputKind::Secret { format!("{}, ", secret.secret_type) } else { String::new() };
        self.line(&format!("  {secret_type}{keys}, resourceVersion {}", secret.resource_version));
        if !secret.certificate_expires.is_empty() {
            self.line(&format!("  certificate valid until {}", secret.certificate_expires));
        }
        if !credential_expires.is_empty() {
            self.line(&format!("  credential valid until {credential_expires}"));
        }
    }

    fn keys(&mut self, life: &Life) {
        let Some(object) = life.secret.as_ref().filter(|it| !it.keys.is_empty()) else { return };
        self.heading("Keys");
        let rows = object
            .keys
            .iter()
            .map(|key| cells(&[key, object.changed.get(key).map_or("unknown", String::as_str)]));
        self.table("  ", &["KEY", "UNCHANGED SINCE"], rows.collect());
    }

    fn findings(&mut self, trace: &Trace) {
        if !(trace.life.findings.is_empty() && trace.under_way.is_empty()) {
            self.line("");
        }
        trace.under_way.iter().for_each(|change| self.change("", change));
        let all = trace.life.findings.iter().zip(&trace.finding_standings).zip(&trace.details);
        // A change that needs a person is a finding too.
        let mut findings =
            Vec::from_iter(all.filter(|(_, detail)| detail.kind != FindingKind::StuckChange).map(|it| it.0));
        findings.sort_by_key(|(_, standing)| Reverse(**standing));
        findings.into_iter().for_each(|(finding, standing)| self.finding(*standing, &finding.to_string()));
        if trace.needs_verification() {
            self.line("Add --verify to read the values in the containers.");
        }
    }

    fn source(&mut self, source: &Source, now: Timestamp) {
        let ago = |time: Timestamp| format!("{} ago", span(now.as_second() - time.as_second()));
        let last = source.last_sync.parse().map_or("never".to_owned(), ago);
        self.line(&format!("  {}  {}, last sync {last}", source.external_secret, source.reason));
        if !source.store.is_empty() {
            self.line(&format!("  {}  {}", source.store, source.provider));
        }
        let rows =
            source.entries.iter().map(|entry| cells(&[&entry.key, "←", &entry.remote, &versions(entry)]));
        self.table("  ", &[], rows.collect());
        self.painted(source.verdict, &format!("  {}: {}", source.verdict.label(true), source.evidence));
    }

    fn at_rest(&mut self, at_rest: &AtRest) {
        self.heading("At rest");
        let (verdict, text) = match at_rest {
            AtRest::Encrypted { provider, key, readable, stale, only_in_memory } => {
                let (verdict, state) = match (readable, only_in_memory, stale) {
                    (false, ..) => (Verdict::Stale, "which no available key decrypts"),
                    (_, true, _) => (Verdict::Stale, "which is only in the server's memory"),
                    (.., true) => (Verdict::Stale, "not the write key"),
                    _ => (Verdict::Current, "the write key"),
                };
                (verdict, format!("{provider}, key {key}, {state}"))
            }
            AtRest::Unverified { provider, key } => {
                (Verdict::Unknown, format!("{provider}, key {key}; add --config to decrypt it"))
            }
            AtRest::Plaintext => (Verdict::Stale, "plaintext".to_owned()),
            AtRest::Unknown { why } => (Verdict::Unknown, format!("not checked: {why}")),
        };
        self.painted(verdict, &format!("  {text}"));
    }

    fn consumers(&mut self, trace: &Trace) {
        let life = &trace.life;
        self.heading("Consumers");
        let rows = life.consumer_groups().into_iter().map(|group| {
            let first = group[0];
            let verdict = life.label_of(first);
            let keys =
                if first.keys.len() <= 3 { first.keys.join(",") } else { count(first.keys.len(), "key") };
            let usage = format!("{} {}", first.kind, first.place);
            cells(&[&first.workload, &group.len().to_string(), &usage, &keys, verdict, &first.message])
        });
        self.table("  ", &["WORKLOAD", "PODS", "USE", "KEYS", "VERDICT", "EVIDENCE"], rows.collect());
        for it in trace.consumers_of(UseKind::File).filter(|it| !it.path.is_empty()) {
            self.line(&format!("  pod {} has volume {} at {}", it.pod, it.place, it.path));
        }
        if life.consumers.is_empty() {
            self.line("  no pod was found");
        }
    }

    fn elsewhere(&mut self, trace: &Trace, verbose: bool) {
        let life = &trace.life;
        let located =
            |object: &str, namespace: &str| match namespace.is_empty() || namespace == life.namespace {
                true => object.to_owned(),
                false => format!("{object} in {namespace}"),
            };
        let references =
            life.references.iter().map(|it| cells(&[&located(&it.object, &it.namespace), &it.usage]));
        let (current, other): (Vec<_>, Vec<_>) =
            life.copies.iter().partition(|it| it.verdict == Verdict::Current);
        let hidden = if verbose { 0 } else { current.len().saturating_sub(CURRENT_COPIES) };
        let copies = other.iter().chain(&current[..current.len() - hidden]);
        let copies = copies
            .map(|it| cells(&[&located(&it.object, &it.namespace), it.verdict.label(true), &it.message]));
        for (heading, rows) in [("References", references.collect::<Vec<_>>()), ("Copies", copies.collect())]
        {
            if !rows.is_empty() {
                self.heading(heading);
                self.table("  ", &[], rows);
            }
        }
        if 0 < hidden {
            self.line(&format!("  and {hidden} more that are current; -v lists them"));
        }
    }

    fn searched(&mut self, life: &Life) {
        self.heading("Searched");
        for (result, label) in [(SearchResult::Searched, ""), (SearchResult::Forbidden, "forbidden: ")] {
            let names: Vec<String> = life
                .searched
                .iter()
                .filter(|it| it.result == result)
                .map(|it| match it.namespace.is_empty() && it.is_incomplete() {
                    true => format!("{} (cluster-wide)", it.resource),
                    false => it.resource.to_owned(),
                })
                .collect();
            let per_line = if label.is_empty() { 7 } else { 3 };
            names.chunks(per_line).for_each(|names| self.line(&format!("  {label}{}", names.join(", "))));
        }
        for search in life.searched.iter().filter(|search| search.result == SearchResult::Failed) {
            self.line(&format!("  failed: {}: {}", search.resource, search.message));
        }
    }
}

/// The version of the last sync, and the store's.
fn versions(entry: &Entry) -> String {
    match (entry.version.as_str(), entry.current.as_str()) {
        _ if entry.gone => "deleted at its source".to_owned(),
        ("", "") => String::new(),
        ("", current) => format!("the source has version {current}"),
        (version, current) if current.is_empty() || version == current => format!("version {version}"),
        (version, current) => format!("version {version}, the source has {current}"),
    }
}
