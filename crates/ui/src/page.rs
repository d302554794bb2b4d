//! Orders, filters and pages the overview, so that the browser never receives all rows. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use coffer_trace::{ListedSecret, Listing, Standing};
use serde_json::{Value as Json, json};

use crate::view::{Badge, row};

/// The number of rows on a page.
const ROWS: usize = 50;
/// The most Secrets whose rotations and restarts are shown above the table. Any others have them as findings.
const CHANGES: usize = 10;
/// The most namespaces that are offered as suggestions. Any other can be typed.
const NAMESPACES: usize = 1000;

/// The columns that can be sorted, with each row's value, or `None` for an empty cell.
const COLUMNS: [(&str, Cell); 7] = [
    ("name", |it| Some(Value::Name(&it.namespace, &it.name))),
    ("findings", |it| text(&it.findings.first()?.message).map(Value::Text)),
    ("owner", |it| text(&it.owner).map(Value::Text)),
    ("sync", |it| text(it.sync).map(Value::Text)),
    ("rotation", |it| {
        it.rotation.as_ref().map(|it| Value::Rotation(!it.stuck, it.stage as u8, &it.delivered))
    }),
    ("pods", |it| (0 < it.pods).then_some(Value::Number(it.pods))),
    ("age", |it| it.age.as_ref().map(|age| Value::Age(Reverse(age.since.as_str())))),
];

type Cell = fn(&ListedSecret) -> Option<Value<'_>>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Value<'a> {
    Name(&'a str, &'a str),
    Text(&'a str),
    Number(usize),
    /// Whether a rotation is not stuck, its stage and the time of its delivery. Stuck rotations therefore sort first,
    /// and the oldest leads among the finished ones.
    Rotation(bool, u8, &'a str),
    /// The time from which the age counts. The reports' times are in UTC, so their strings sort like the times.
    Age(Reverse<&'a str>),
}

/// A listing whose rows are ordered by urgency.
pub(crate) struct Table(Listing);

/// The part of a [`Table`] that a user wants.
pub(crate) struct Selection<'a> {
    /// Words that must all occur in `NAMESPACE/NAME`, the owner, the findings or the problems, in any case.
    pub(crate) search: &'a str,
    pub(crate) verdict: Option<Standing>,
    /// The order of the rows. With `None`, the most urgent come first.
    pub(crate) order: Option<Order>,
    /// The number of the page, from 1. A number beyond the end selects the last page.
    pub(crate) page: usize,
}

/// An order by one column. Empty cells come last, and equal ones stay in the order of urgency.
pub(crate) struct Order {
    cell: Cell,
    descending: bool,
}

impl Order {
    /// Accepts `COLUMN`, or `-COLUMN` for the descending order.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (wanted, descending) = text.strip_prefix('-').map_or((text, false), |name| (name, true));
        COLUMNS.iter().find(|(name, _)| *name == wanted).map(|&(_, cell)| Self { cell, descending })
    }

    fn sort(&self, rows: &mut [&ListedSecret]) {
        rows.sort_by(|one, other| match ((self.cell)(one), (self.cell)(other)) {
            (Some(one), Some(other)) if !self.descending => one.cmp(&other),
            (one, other) => other.cmp(&one),
        });
    }
}

impl Table {
    pub(crate) fn new(mut listing: Listing) -> Self {
        // The sort is stable, so equal rows stay in the order of their names.
        listing.secrets.sort_by_key(|listed @ row @ ListedSecret { .. }| {
            let has_warning = !row.findings.is_empty() && 0 < row.pods + row.references;
            Reverse((listed.standing, row.stale_pods, has_warning))
        });
        Self(listing)
    }

    /// The JSON of the selected page, with the counts and columns of all matching rows.
    pub(crate) fn page(&self, selection: &Selection<'_>) -> Json {
        let Listing { verdict, summary, not_checked, searched, secrets, .. } = &self.0;
        let search = selection.search.to_lowercase();
        let mut rows: Vec<&ListedSecret> = secrets.iter().filter(|it| matches(it, &search)).collect();

        // The counts and the changes under way follow the search, but not the filter by verdict.
        let count = |wanted| rows.iter().filter(|it| it.standing == wanted).count();
        let counts = BTreeMap::from_iter(Standing::ALL.iter().map(|it| (it.name(), count(*it))));
        let changing = Vec::from_iter(
            rows.iter().copied().filter(|it| !it.under_way.is_empty()).take(CHANGES).map(row::of),
        );

        rows.retain(|it| selection.verdict.is_none_or(|wanted| it.standing == wanted));
        if let Some(order) = &selection.order {
            order.sort(&mut rows);
        }

        // All matching rows decide, so that every page has the same columns.
        let columns = COLUMNS.iter().filter(|(_, cell)| rows.iter().any(|it| cell(it).is_some()));
        let pages = rows.len().div_ceil(ROWS).max(1);
        let page = selection.page.clamp(1, pages);
        let shown = rows.chunks(ROWS).nth(page - 1).unwrap_or_default();
        let namespaces: BTreeSet<&str> = secrets.iter().map(|it| it.namespace.as_str()).collect();

        let group = |standing: &Standing| {
            let Badge { tone, label } = (*standing).into();
            json!({"id": standing.name(), "tone": tone, "label": label})
        };
        json!({
            "verdict": verdict,
            "summary": summary,
            "notChecked": not_checked,
            "searched": searched,
            "secrets": Vec::from_iter(shown.iter().copied().map(row::of)),
            "needsOperator": secrets.iter().any(|it| !it.sync.is_empty()),
            "namespaces": Vec::from_iter(namespaces.into_iter().take(NAMESPACES)),
            "columns": Vec::from_iter(columns.map(|(name, _)| name)),
            "changing": changing,
            "counts": counts,
            "groups": Vec::from_iter(Standing::ALL.iter().map(group)),
            "total": secrets.len(),
            "matching": rows.len(),
            "first": (page - 1) * ROWS + 1,
            "page": page,
            "pages": pages,
        })
    }
}

fn text(cell: &str) -> Option<&str> {
    (!cell.is_empty()).then_some(cell)
}

fn matches(row @ ListedSecret { owner, problems, .. }: &ListedSecret, search: &str) -> bool {
    search.is_empty() || {
        let mut text = format!("{}/{} {owner}", row.namespace, row.name);
        text.extend(row.findings.iter().map(|it| format!(" {}", it.message)));
        text.extend(problems.iter().flat_map(|it| [" ", it.kind.label(), " ", it.object.as_str()]));
        let text = text.to_lowercase();
        search.split_whitespace().all(|word| text.contains(word))
    }
}
