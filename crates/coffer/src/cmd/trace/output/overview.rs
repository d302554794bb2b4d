//! The report on many Secrets as text.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coffer_inventory::text::span;
use coffer_inventory::verdict::Verdict;
use coffer_trace::{ListedSecret, Listing, Options, Problem, ProblemKind, Standing, Summary};
use coffer_types::terminal::{Paint, count};
use jiff::Timestamp;

use super::{Printer, cells};

/// How many possibly stale Secrets get a row without `--verify`. Most have only had a harmless write.
const MAX_POSSIBLE: usize = 10;

/// The sections and the style of an overview.
pub(crate) struct Layout {
    /// Whether the overview starts with a table of the problems.
    pub(crate) has_problems: bool,
    /// Whether the overview has a table with a row for every Secret.
    pub(crate) has_rows: bool,
    pub(crate) is_verbose: bool,
    pub(crate) paint: Paint,
}

/// Formats the overview of many Secrets, with the worst first.
pub(crate) fn render(listing: &Listing, layout: &Layout, options: &Options) -> String {
    let mut printer = Printer::new(layout.paint);
    let mut secrets = Vec::from_iter(&listing.secrets);
    secrets.sort_by_key(|it| Reverse(it.standing));
    if layout.has_problems {
        printer.problems(&secrets, options);
    }

    for listed in &secrets {
        let subject = format!("{}/{}: ", listed.namespace, listed.name);
        for change in
            listed.under_way.iter().filter(|it| !layout.has_problems || it.standing != Standing::Stale)
        {
            printer.change(&subject, change);
        }
    }
    printer.paragraph();

    let healthy = secrets.iter().filter(|it| it.problems.is_empty()).count();
    if layout.has_rows {
        printer.rows(&secrets);
        printer.line("");
    } else if 0 < healthy {
        printer
            .line(&format!("No problem was found in {}; --show-all lists them.", count(healthy, "Secret")));
    }

    // A list request that failed worsens the verdict, although no row shows it.
    let least = Standing::of(listing.verdict.min(Verdict::Unknown), true);
    let worst = secrets.first().map_or(least, |it| it.standing.max(least));
    printer.summary(worst, &Summary::new(&listing.result, &listing.not_checked), layout.is_verbose);
    printer.text
}

impl Printer {
    /// Adds a blank line, unless the text is empty or already ends with one.
    fn paragraph(&mut self) {
        if !self.text.is_empty() && !self.text.ends_with("\n\n") {
            self.line("");
        }
    }

    /// Adds a table with a row for each Secret and kind of problem, followed by the causes.
    fn problems(&mut self, secrets: &[&ListedSecret], options: &Options) {
        let now = options.clock.now().as_second();
        let mut lines = Vec::new();
        let mut possible = 0;
        for row @ ListedSecret { problems, .. } in secrets {
            for alike in problems.chunk_by(|a, b| a.kind == b.kind && a.fix == b.fix) {
                let Problem { kind, object, since, fix, .. } = &alike[0];
                if *kind == ProblemKind::PossiblyStale && !options.verify {
                    possible += 1;
                    if MAX_POSSIBLE < possible {
                        continue;
                    }
                }

                let objects = match alike.len() - 1 {
                    _ if object.is_empty() => "-".to_owned(),
                    0 => object.clone(),
                    others => format!("{object} and {others} more"),
                };
                let since =
                    since.parse().map_or("-".to_owned(), |time: Timestamp| span(now - time.as_second()));
                lines.push(cells(&[&row.namespace, &row.name, kind.label(), &objects, &since, fix]));
            }
        }

        self.table("", &["NAMESPACE", "SECRET", "PROBLEM", "OBJECT", "SINCE", "NEXT"], lines);
        self.paragraph();
        self.causes(secrets);

        if 0 < possible {
            let shown =
                if MAX_POSSIBLE < possible { format!(" ({MAX_POSSIBLE} are shown)") } else { String::new() };
            let secrets = count(possible, "possibly stale Secret");
            self.line(&format!("Add --verify to tell a new value from a new label in {secrets}{shown}."));
        }
    }

    /// Adds a line for each distinct cause of a problem. Causes are too long for a table column.
    fn causes(&mut self, secrets: &[&ListedSecret]) {
        let mut by_cause = BTreeMap::<&str, Vec<String>>::new();
        for row @ ListedSecret { problems, .. } in secrets {
            for problem in problems.iter().filter(|problem| !problem.cause.is_empty()) {
                by_cause.entry(&problem.cause).or_default().push(format!("{}/{}", row.namespace, row.name));
            }
        }

        for (cause, names) in by_cause {
            let others =
                if 1 < names.len() { format!(" and {} more", names.len() - 1) } else { String::new() };
            self.line(&format!("{}{others}: {cause}", names[0]));
        }
        self.paragraph();
    }

    fn rows(&mut self, secrets: &[&ListedSecret]) {
        let rows = secrets.iter().map(|listed| {
            let row = &listed;
            let is_unneeded = !row.exists && listed.standing == Standing::Current;
            let verdict = if is_unneeded { "absent" } else { listed.standing.label() };
            let sync = if row.sync.is_empty() { "-" } else { row.sync };
            let [pods, references] = [row.pods, row.references].map(|number| number.to_string());
            let findings = Vec::from_iter(row.findings.iter().map(|it| it.message.as_str())).join("; ");
            cells(&[&row.namespace, &row.name, verdict, &pods, &references, sync, &findings])
        });
        self.table(
            "",
            &["NAMESPACE", "NAME", "VERDICT", "PODS", "REFERENCES", "SYNC", "FINDINGS"],
            rows.collect(),
        );
    }
}
