//! Orders, filters and pages the overview, so that the browser never receives all rows. Pure.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use coffer_trace::{Overview, Row, Verdict};
use serde_json::{Value as Json, json};

const ROWS: usize = 50;
/// The namespaces that are offered as suggestions. Any other can be typed.
const NAMESPACES: usize = 1000;

/// An overview whose rows are ordered by urgency.
pub(crate) struct Listing(Overview);

/// The part of a [`Listing`] that a user wants.
pub(crate) struct Selection<'a> {
    /// Words that must all occur in `NAMESPACE/NAME` or the findings, in any case.
    pub(crate) search: &'a str,
    pub(crate) verdict: Option<Verdict>,
    /// Starts at 1. A page beyond the end selects the last one.
    pub(crate) page: usize,
}

impl Listing {
    pub(crate) fn new(mut overview: Overview) -> Self {
        // The sort is stable, so equal rows stay in the order of their names.
        overview.secrets.sort_by_key(|row| {
            let has_warning = !row.findings.is_empty() && 0 < row.pods + row.references;
            Reverse((row.verdict, row.certain, row.stale_pods, has_warning))
        });
        Self(overview)
    }

    pub(crate) fn page(&self, selection: &Selection<'_>) -> Json {
        let Overview { verdict, summary, not_checked, searched, secrets } = &self.0;
        let search = selection.search.to_lowercase();
        let mut rows: Vec<&Row> = secrets.iter().filter(|row| matches(row, &search)).collect();
        let count = |verdict| rows.iter().filter(|row| row.verdict == verdict).count();
        let counts = json!({
            "stale": count(Verdict::Stale),
            "unknown": count(Verdict::Unknown),
            "current": count(Verdict::Current),
        });
        rows.retain(|row| selection.verdict.is_none_or(|wanted| row.verdict == wanted));
        let pages = rows.len().div_ceil(ROWS).max(1);
        let page = selection.page.clamp(1, pages);
        let namespaces: BTreeSet<&str> = secrets.iter().map(|row| row.namespace.as_str()).collect();
        json!({
            "verdict": verdict,
            "summary": summary,
            "notChecked": not_checked,
            "searched": searched,
            "secrets": rows.chunks(ROWS).nth(page - 1).unwrap_or_default(),
            "namespaces": Vec::from_iter(namespaces.into_iter().take(NAMESPACES)),
            "counts": counts,
            "total": secrets.len(),
            "matching": rows.len(),
            "first": (page - 1) * ROWS + 1,
            "page": page,
            "pages": pages,
        })
    }
}

fn matches(row: &Row, search: &str) -> bool {
    search.is_empty() || {
        let text = format!("{}/{} {}", row.namespace, row.name, row.findings.join(" ")).to_lowercase();
        search.split_whitespace().all(|word| text.contains(word))
    }
}
