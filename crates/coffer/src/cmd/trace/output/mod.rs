//! The reports of `trace` as text.

pub(crate) mod overview;

use std::cmp::Reverse;

use coffer_inventory::external::{Entry, Source};
use coffer_inventory::input::InputKind;
use coffer_inventory::list::SearchResult;
use coffer_inventory::pod::uses::UseKind;
use coffer_inventory::text::span;
use coffer_inventory::verdict::Verdict;
use coffer_trace::{
    AtRest, FindingKind, Locations, Part, Severity, Standing, Summary, Trace, Traces, UnderWay,
};
use coffer_types::terminal::{Paint, columns, count, printable};
use jiff::Timestamp;

/// How many up-to-date copies a report lists, unless it is verbose.
const MAX_CURRENT_COPIES: usize = 5;
/// The width to which the summary line is shortened, unless the report is verbose.
pub(crate) const SUMMARY_WIDTH: usize = 120;

/// Formats the report on one Secret or ConfigMap. With `verbose`, it lists every copy and every resource searched.
pub(crate) fn render(trace: &Trace, now: Timestamp, paint: Paint, verbose: bool) -> String {
    let mut printer = Printer::new(paint);
    let is_secret = trace.kind == InputKind::Secret;
    printer.subject(trace);
    printer.findings(trace);

    if is_secret || !trace.owner.is_empty() {
        printer.heading("Source");
        trace.sources().for_each(|source| printer.source(source, now));
        match (&trace.source, trace.owner.as_str()) {
            (Some(_), _) => {}
            (None, "") => printer.line("  no ExternalSecret that writes it was found"),
            (None, owner) => printer.line(&format!("  managed by {owner}")),
        }
        trace.owner_conditions.iter().for_each(|condition| printer.line(&format!("  {condition}")));
    }

    match is_secret {
        true => printer.at_rest(&trace.at_rest),
        false => printer.keys(trace),
    }
    printer.consumers(trace);
    printer.references_and_copies(trace, verbose);
    if verbose {
        printer.searched(trace);
    }

    printer.line("");
    printer.summary(trace.standing, &Summary::new(&trace.result, &trace.not_checked), verbose);
    printer.text
}

/// Formats the reports on several Secrets, a line for each CSI mount, and a summary of all of them.
pub(crate) fn render_each(traces: &Traces, now: Timestamp, paint: Paint, verbose: bool) -> String {
    let mut printer = Printer::new(paint);
    printer.text =
        traces.items.iter().map(|trace| render(trace, now, paint, verbose)).collect::<Vec<_>>().join("\n");
    let has_traces_and_mounts = !traces.items.is_empty() && !traces.csi_mounts.is_empty();
    if 1 < traces.items.len() || has_traces_and_mounts {
        printer.line("");
    }

    printer.csi_mounts(traces);

    match (traces.items.len(), traces.csi_mounts.len()) {
        (0, 0) => printer.line("No Secret is used."),
        (1, 0) => {}
        _ => printer.summary(Standing::Unknown, &traces.summary_in_parts(), verbose),
    }
    printer.text
}

/// Formats the reports on a workload's Secrets. One that is current gets only a row and its warnings, without those
/// about copies, such as the earlier revisions of a Helm release.
pub(crate) fn render_briefly(traces: &Traces, now: Timestamp, paint: Paint) -> String {
    let (current, others): (Vec<_>, Vec<_>) =
        traces.items.iter().partition(|it| it.standing == Standing::Current);
    if current.is_empty() {
        return render_each(traces, now, paint, false);
    }

    let mut printer = Printer::new(paint);
    printer.text.extend(others.into_iter().map(|trace| render(trace, now, paint, false) + "\n"));
    let rows = current.iter().map(|trace| {
        let pods = trace.workloads.iter().map(|it| it.pods.len()).sum::<usize>().to_string();
        let source = trace.source.as_ref().map_or(&trace.owner, |it| &it.external_secret);
        let source = if source.is_empty() { "-" } else { source };
        let remark = match trace.findings.iter().filter(|it| it.copy().is_some()).count() {
            0 => String::new(),
            number => format!("{} about copies; see -v", count(number, "warning")),
        };
        cells(&[&format!("{}/{}", trace.kind, trace.name), trace.standing.label(), &pods, source, &remark])
    });
    printer.table("", &["OBJECT", "VERDICT", "PODS", "SOURCE"], rows.collect());

    for trace in current {
        let subject = format!("{}/{}: ", trace.kind, trace.name);
        trace.under_way.iter().for_each(|change| printer.change(&subject, change));
        for finding in trace.findings.iter().filter(|it| it.copy().is_none()) {
            printer.finding(finding.standing, &format!("{subject}{finding}"));
        }
    }
    printer.csi_mounts(traces);
    printer.line("");
    printer.summary(Standing::of(traces.verdict, false), &traces.summary_in_parts(), false);
    printer.text
}

/// Formats the result of a search for a value, with a row for each object that contains it.
pub(crate) fn locations(found: &Locations, paint: Paint, verbose: bool) -> String {
    let mut printer = Printer::new(paint);
    let (records, others): (Vec<_>, Vec<_>) = found.locations.iter().partition(|it| it.internal && !verbose);
    let rows = others
        .iter()
        .map(|it| cells(&[&it.namespace, &it.object, &it.keys.join(","), &it.workloads.join(",")]));
    printer.table("", &["NAMESPACE", "OBJECT", "KEYS", "USED BY"], rows.collect());
    if !records.is_empty() {
        printer.line(&format!("It is in {} of Coffer's own records; -v lists them.", records.len()));
    }
    for search in found.searched.iter().filter(|search| search.result == SearchResult::Failed) {
        printer.marked("?", &format!("the list of {} failed: {}", search.resource, search.message));
    }
    if !printer.text.is_empty() {
        printer.line("");
    }
    printer.summary(
        Standing::of(found.verdict, true),
        &Summary::new(&found.result, &found.not_checked),
        verbose,
    );

    if !found.locations.is_empty() {
        printer.line("");
        printer.line("If it has leaked, replace it in each place, and then revoke it at its issuer.");
    }
    for location in others.iter().filter(|it| !it.next.is_empty()) {
        printer.line(&format!("  {} in {}: {}", location.object, location.namespace, location.next));
    }
    if found.locations.iter().any(|it| it.internal) {
        printer.line(
            "  Coffer's own records need no step, because the revocation makes the value in them useless.",
        );
    }
    printer.text
}

fn cells(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| printable(text)).collect()
}

/// Builds the text of a report. All text from the cluster passes through [`printable`].
struct Printer {
    text: String,
    paint: Paint,
}

impl Printer {
    fn new(paint: Paint) -> Self {
        Self { text: String::new(), paint }
    }

    fn line(&mut self, line: &str) {
        self.painted(Verdict::Unknown, line);
    }

    /// Adds a line that is green for `Current`, red for `Stale` and plain for `Unknown`.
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

    /// Adds the summary line. It is red only if the user has to act.
    fn summary(&mut self, standing: Standing, summary: &Summary, verbose: bool) {
        let colour = match standing {
            Standing::Current => Verdict::Current,
            Standing::Stale => Verdict::Stale,
            _ => Verdict::Unknown,
        };
        self.painted(
            colour,
            &if verbose { summary.to_string() } else { summary.shortened(SUMMARY_WIDTH, "see -v") },
        );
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

    fn change(&mut self, subject: &str, UnderWay { standing, kind, message, fix, .. }: &UnderWay) {
        let next = if fix.is_empty() { "" } else { "; see: " };
        self.finding(*standing, &format!("{subject}{}: {message}{next}{fix}", kind.label()));
    }

    fn heading(&mut self, heading: &'static str) {
        self.text += &format!("\n{}\n", self.paint.bold(heading));
    }

    /// Adds a table, or nothing if it has no rows. `rows` must have been escaped with [`cells`].
    fn table(&mut self, indent: &str, header: &[&str], mut rows: Vec<Vec<String>>) {
        if !rows.is_empty() && !header.is_empty() {
            rows.insert(0, cells(header));
        }
        self.text += &columns(&rows, indent);
    }

    /// Adds the title of the report, and the traced object's type, number of keys and expiry.
    fn subject(&mut self, trace @ Trace { kind, credential_expires, .. }: &Trace) {
        self.marked(&self.paint.bold(&kind.to_string()), &format!("{}/{}", trace.namespace, trace.name));
        let Some(secret) = &trace.secret else {
            let absent = trace.at_rest == AtRest::default();
            let is_problem = trace.findings_of(Severity::Problem).any(|it| it.part == Part::Secret);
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

    fn keys(&mut self, trace: &Trace) {
        let Some(object) = trace.secret.as_ref().filter(|it| !it.keys.is_empty()) else { return };
        self.heading("Keys");
        let rows = object
            .keys
            .iter()
            .map(|key| cells(&[key, object.changed.get(key).map_or("unknown", String::as_str)]));
        self.table("  ", &["KEY", "UNCHANGED SINCE"], rows.collect());
    }

    fn findings(&mut self, trace: &Trace) {
        if !(trace.findings.is_empty() && trace.under_way.is_empty()) {
            self.line("");
        }
        trace.under_way.iter().for_each(|change| self.change("", change));
        // A stuck change is also among the findings, but it was already printed above.
        let mut findings =
            Vec::from_iter(trace.findings.iter().filter(|it| it.kind != FindingKind::StuckChange));
        findings.sort_by_key(|it| Reverse(it.standing));
        findings.into_iter().for_each(|it| self.finding(it.standing, &it.to_string()));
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
        self.heading("Consumers");
        let rows = trace.consumer_groups().into_iter().map(|group| {
            let first = group[0];
            let verdict = trace.label_of(first);
            let keys =
                if first.keys.len() <= 3 { first.keys.join(",") } else { count(first.keys.len(), "key") };
            let usage = format!("{} {}", first.kind.name(), first.place);
            cells(&[&first.workload, &group.len().to_string(), &usage, &keys, verdict, &first.message])
        });
        self.table("  ", &["WORKLOAD", "PODS", "USE", "KEYS", "VERDICT", "EVIDENCE"], rows.collect());
        for consumer in trace.consumers_of(UseKind::File).filter(|consumer| !consumer.path.is_empty()) {
            self.line(&format!("  pod {} has volume {} at {}", consumer.pod, consumer.place, consumer.path));
        }
        if trace.consumers.is_empty() {
            self.line("  no pod was found");
        }
    }

    fn references_and_copies(&mut self, trace: &Trace, verbose: bool) {
        let located =
            |object: &str, namespace: &str| match namespace.is_empty() || namespace == trace.namespace {
                true => object.to_owned(),
                false => format!("{object} in {namespace}"),
            };
        let references =
            trace.references.iter().map(|it| cells(&[&located(&it.object, &it.namespace), &it.usage]));

        let (current, other): (Vec<_>, Vec<_>) =
            trace.copies.iter().partition(|it| it.verdict == Verdict::Current);
        let hidden = if verbose { 0 } else { current.len().saturating_sub(MAX_CURRENT_COPIES) };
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

    fn csi_mounts(&mut self, traces: &Traces) {
        for mount in &traces.csi_mounts {
            match mount.verdict {
                Verdict::Current => self.line(&mount.to_string()),
                Verdict::Unknown => self.marked("?", &mount.to_string()),
                Verdict::Stale => self.marked(&self.paint.red("✗"), &mount.to_string()),
            }
        }
    }

    fn searched(&mut self, trace: &Trace) {
        self.heading("Searched");
        for (result, label) in [(SearchResult::Searched, ""), (SearchResult::Forbidden, "forbidden: ")] {
            let names: Vec<String> = trace
                .searched
                .iter()
                .filter(|search| search.result == result)
                .map(|search| match search.namespace.is_empty() && search.is_incomplete() {
                    true => format!("{} (cluster-wide)", search.resource),
                    false => search.resource.to_owned(),
                })
                .collect();
            let per_line = if label.is_empty() { 7 } else { 3 };
            names.chunks(per_line).for_each(|names| self.line(&format!("  {label}{}", names.join(", "))));
        }
        for search in trace.searched.iter().filter(|search| search.result == SearchResult::Failed) {
            self.line(&format!("  failed: {}: {}", search.resource, search.message));
        }
    }
}

/// Describes an entry's version at the last sync, and the store's current version if that differs.
fn versions(entry: &Entry) -> String {
    match (entry.version.as_str(), entry.current.as_str()) {
        _ if entry.gone => "deleted at its source".to_owned(),
        ("", "") => String::new(),
        ("", current) => format!("the source has version {current}"),
        (version, current) if current.is_empty() || version == current => format!("version {version}"),
        (version, current) => format!("version {version}, the source has {current}"),
    }
}
