//! The objects that may hold a value where trace cannot look, and a person's acknowledgement of them. Pure.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use coffer_inventory::kinds;
use coffer_inventory::list::{self, Search, SearchResult};
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::Secret;
use coffer_inventory::words::Confidence;
use coffer_model::ObjectRef;
use coffer_model::annotations::names::values;
use coffer_model::annotations::rotation::ACKNOWLEDGED_HOLDERS;
use coffer_runtime::api::PODS;
use serde::Serialize;

use super::{Holds, Match};
use crate::output::waiver::{FORBIDDEN, LIST, Waiver};
use crate::search::holds;
use crate::search::options::Options;

/// The most holders that a summary line names.
const NAMED: usize = 3;
/// The most reasons that are stated for one holder.
const REASONS: usize = 4;
/// The most forbidden lists that are reported one by one.
const NAMED_LISTS: usize = 8;

/// An object that may hold the value, and that trace cannot evaluate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct UncheckedHolder {
    /// The object, as `KIND/NAME`.
    pub object: String,
    /// The object's namespace, or "".
    pub namespace: String,
    /// Why it may hold the value.
    pub usage: String,
    /// How certain it is that the object refers to the Secret or has its value.
    pub confidence: Confidence,
    /// Whether a person has acknowledged it with a flag or an annotation, so that it does not block a revocation.
    pub acknowledged: bool,
}

impl UncheckedHolder {
    /// Returns the name by which a person acknowledges this holder for a Secret of `namespace`.
    pub(crate) fn name(&self, namespace: &str) -> String {
        name(&self.object, &self.namespace, namespace)
    }
}

/// Returns the name by which a person acknowledges an `object` of `namespace` for a Secret of the namespace `home`.
pub(crate) fn name(object: &str, namespace: &str, home: &str) -> String {
    if namespace.is_empty() || namespace == home {
        object.to_owned()
    } else {
        format!("{namespace}:{object}")
    }
}

/// A person's statement that an object does not need the old value: `[NAMESPACE:]KIND[.GROUP]/NAME`. The namespace
/// and the name can be `*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    /// `None` for the namespace of the traced Secret, or a cluster-scoped object.
    namespace: Option<String>,
    kind: String,
    name: String,
}

/// The error of parsing a string that is not an [`Acknowledgement`].
#[derive(Debug, thiserror::Error)]
#[error("expected [NAMESPACE:]KIND/NAME")]
pub struct InvalidAcknowledgement;

impl FromStr for Acknowledgement {
    type Err = InvalidAcknowledgement;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (namespace, kind, name) = values::acknowledged_holder(text).ok_or(InvalidAcknowledgement)?;
        Ok(Self { namespace: namespace.map(str::to_owned), kind: kind.to_owned(), name: name.to_owned() })
    }
}

impl Acknowledgement {
    /// Whether it accepts that a resource cannot be listed (`List/RESOURCE`), rather than excusing one holder.
    pub fn is_of_list(&self) -> bool {
        self.kind.eq_ignore_ascii_case(LIST)
    }

    /// Whether the acknowledgement matches `object`. `home` is the namespace of the traced Secret.
    fn covers(&self, object: &ObjectRef, home: &str) -> bool {
        let short = object.kind.split('.').next().unwrap_or_default();
        let namespace = object.namespace.as_deref();
        [short, &object.kind].iter().any(|kind| kind.eq_ignore_ascii_case(&self.kind))
            && (self.name == "*" || self.name == object.name)
            && match self.namespace.as_deref() {
                None => namespace.is_none_or(|it| it == home),
                wanted => wanted == Some("*") || wanted == namespace,
            }
    }
}

/// The objects that a person has excused, by flags or by an annotation, from blocking the revocation of one Secret's
/// old value.
#[derive(Clone, Default)]
pub(crate) struct Acknowledged {
    home: String,
    /// The acknowledgements from the options and the annotation. An item that cannot be parsed is left out.
    acknowledged: Vec<Acknowledgement>,
    /// The acknowledgements that were given for this very revocation.
    deliberate: Vec<Acknowledgement>,
    ignored: Vec<Acknowledgement>,
}

impl Acknowledged {
    pub(crate) fn new(options: &Options, namespace: &str, secret: Option<&Secret>) -> Self {
        let annotation =
            secret.and_then(|secret| secret.annotation(ACKNOWLEDGED_HOLDERS)).unwrap_or_default();
        let annotated = annotation.split(',').filter_map(|item| item.parse().ok());
        let acknowledged = Vec::from_iter(annotated.chain(options.acknowledged.iter().cloned()));
        let deliberate =
            if options.annotation_passes_old_values { &acknowledged } else { &options.acknowledged }.clone();
        Self { home: namespace.to_owned(), acknowledged, deliberate, ignored: options.ignored_copies.clone() }
    }

    /// Whether any acknowledgement matches `object`. That suffices only for an object that cannot be evaluated: an
    /// acknowledgement outlasts a rotation, so it excuses nothing stale.
    pub(crate) fn covers(&self, object: &ObjectRef) -> bool {
        self.ignores(object) || self.acknowledged.iter().any(|it| it.covers(object, &self.home))
    }

    /// Whether an acknowledgement for this very revocation names `object` without a wildcard. An object with an old
    /// value needs that, because a wildcard was written without knowing of the value.
    pub(crate) fn names(&self, object: &ObjectRef) -> bool {
        let is_exact = |it: &&Acknowledgement| it.name != "*" && it.namespace.as_deref() != Some("*");
        self.ignores(object)
            || self.deliberate.iter().filter(is_exact).any(|it| it.covers(object, &self.home))
    }

    /// Whether an acknowledgement for this very revocation matches `object`. A doubt that this change has raised needs
    /// that, because a standing annotation was written without knowing of it.
    pub(crate) fn waives(&self, object: &ObjectRef) -> bool {
        self.ignores(object) || self.deliberate.iter().any(|it| it.covers(object, &self.home))
    }

    pub(crate) fn ignores(&self, copy: &ObjectRef) -> bool {
        self.ignored.iter().any(|it| it.covers(copy, &self.home))
    }

    /// Returns the failed list requests of an `inventory` that make the verdict unknown. While waiting, a person can
    /// acknowledge any of them except that of the pods.
    pub(crate) fn failures(&self, inventory: &[Search], is_waiting: bool) -> Vec<Gap> {
        let gap = |search: &Search| {
            if is_waiting && search.resource != PODS.plural {
                self.failure(search)
            } else {
                Some(Gap { cause: ListGap::Failed(search.clone()), waiver: None })
            }
        };
        list::failed(inventory).filter_map(gap).collect()
    }

    /// Returns the incomplete list requests that block a rotation or `--wait`, apart from [`Self::failures`]: those of
    /// the `wide` searches for names and values, and the forbidden ones of the `inventory`. A few forbidden custom
    /// kinds are each named, so that one can be acknowledged alone. Otherwise the forbidden lists share a name, because
    /// a user of one namespace has many.
    pub(crate) fn gaps(&self, inventory: &[Search], wide: &[Search]) -> Vec<Gap> {
        let mut gaps = Vec::from_iter(list::failed(wide).filter_map(|it| self.failure(it)));
        let is_custom = |it: &Search| it.resource.contains('.');
        let is_waived = |name: &str| self.covers(&ObjectRef::new(LIST, "", name));

        let holding =
            inventory.iter().filter(|it| kinds::HEALTH.iter().all(|kind| kind.plural != it.resource));
        let mut forbidden =
            Vec::from_iter(holding.chain(wide).filter(|it| it.result == SearchResult::Forbidden));
        forbidden.retain(|it| !(is_custom(it) && is_waived(it.resource)));
        forbidden.dedup_by_key(|it| it.resource);
        let Some(first) = forbidden.first().filter(|_| !is_waived(FORBIDDEN)) else { return gaps };

        if forbidden.len() <= NAMED_LISTS && forbidden.iter().all(|it| is_custom(it)) {
            gaps.extend(forbidden.iter().filter_map(|it| self.failure(it)));
        } else {
            let cause = ListGap::ManyForbidden { example: (*first).clone() };
            gaps.push(Gap { cause, waiver: Some(Waiver::of_list(FORBIDDEN)) });
        }
        gaps
    }

    /// Describes an incomplete list request for the report, or returns `None` if a person has acknowledged it.
    fn failure(&self, search: &Search) -> Option<Gap> {
        if self.covers(&ObjectRef::new(LIST, "", search.resource)) {
            return None;
        }
        Some(Gap { cause: ListGap::Failed(search.clone()), waiver: Some(Waiver::of_list(search.resource)) })
    }

    /// Merges `matches` into one holder for each object. An acknowledgement waives all reasons of a holder, so they
    /// are listed together, the gravest first.
    pub(crate) fn holders(&self, matches: impl IntoIterator<Item = Match>) -> Vec<UncheckedHolder> {
        let mut all: Vec<Match> = matches.into_iter().filter(|it| holds::is_holder(it.holds)).collect();
        all.sort_by(|one, other| {
            (&one.object, other.holds, other.confidence).cmp(&(&other.object, one.holds, one.confidence))
        });

        let report = |reasons: &[Match]| {
            let Match { object, confidence, holds, .. } = &reasons[0];
            let mut seen = BTreeSet::new();
            let mut usages = Vec::from_iter(
                reasons.iter().map(|it| it.usage.clone()).filter(|it| seen.insert(it.clone())),
            );
            if REASONS < usages.len() {
                let more = format!("and {} more", usages.drain(REASONS..).count());
                usages.push(more);
            }
            UncheckedHolder {
                acknowledged: holds::is_acknowledged(object, *holds, self),
                object: object.to_string(),
                namespace: object.namespace.clone().unwrap_or_default(),
                usage: usages.join("; "),
                confidence: *confidence,
            }
        };
        all.chunk_by(|one, other| one.object == other.object).map(report).collect()
    }
}

/// An incomplete list that makes the verdict unknown.
pub(crate) struct Gap {
    pub(crate) cause: ListGap,
    /// What a person can acknowledge so that the incomplete list no longer blocks a revocation, if anything.
    pub(crate) waiver: Option<Waiver>,
}

pub(crate) enum ListGap {
    Failed(Search),
    ManyForbidden { example: Search },
}

impl fmt::Display for ListGap {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(Search { resource, message, .. }) => {
                write!(formatter, "the list of {resource} failed: {message}")
            }
            Self::ManyForbidden { example: Search { resource, namespace, .. } } => {
                let scope = if namespace.is_empty() { "all namespaces" } else { namespace };
                write!(
                    formatter,
                    "you may not list everything that can hold the value, such as {resource} in {scope}"
                )
            }
        }
    }
}

/// Returns a match for each of the `referrers` through which a controller, rather than a pod, receives the value.
pub(crate) fn among<'a>(referrers: &'a [Referrer<'_>]) -> impl Iterator<Item = Match> + 'a {
    let holds =
        |it: &&Referrer<'_>| matches!(it.usage, Usage::Certificate | Usage::Credential(_) | Usage::Field(_));
    referrers.iter().filter(holds).map(|it| Match {
        object: it.object.clone(),
        usage: it.usage.to_string(),
        confidence: Confidence::Certain,
        holds: Holds::Possibly,
    })
}

/// Names the first holders for the last line of a report.
pub(crate) fn phrase<T: fmt::Display>(names: impl IntoIterator<Item = T>) -> Option<String> {
    let names: Vec<String> = names.into_iter().map(|name| name.to_string()).collect();
    let first = names.chunks(NAMED).next()?.join(" and ");
    Some(match names.len().saturating_sub(NAMED) {
        0 => format!("the value in {first}"),
        more => format!("the value in {first} and {more} more"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_covers_only_what_it_names() {
        let objects =
            [("Repo.a.example", "home", "x"), ("Repo.b.example", "far", "x"), ("User", "", "a:b/c")]
                .map(|(kind, namespace, name)| ObjectRef::new(kind, namespace, name));
        for (text, expected) in [
            ("repo/x", [true, false, false]),
            ("far:Repo/*", [false, true, false]),
            ("*:Repo/x", [true, true, false]),
            ("*:Repo.a.example/x", [true, false, false]),
            ("User/a:b/c", [false, false, true]),
            ("Repo/y", [false; 3]),
        ] {
            let parsed: Acknowledgement = text.parse().unwrap();
            assert_eq!(objects.each_ref().map(|it| parsed.covers(it, "home")), expected, "{text}");
        }
        assert!(
            ["x", "/x", "Repo/", ":Repo/x", "*/*"].iter().all(|it| it.parse::<Acknowledgement>().is_err())
        );
    }

    #[test]
    fn in_a_rotation_an_exact_annotation_passes_an_old_value() {
        let mut options = Options::new(std::sync::Arc::new(coffer_runtime::clock::SystemClock::new()));
        for (is_rotation, item, expected) in
            [(true, "App/x", true), (true, "App/*", false), (true, "*:App/x", false), (false, "App/x", false)]
        {
            options.annotation_passes_old_values = is_rotation;
            let metadata =
                serde_json::from_value(serde_json::json!({"annotations": {ACKNOWLEDGED_HOLDERS: item}}));
            let secret = Secret::of(metadata.unwrap(), coffer_providers::contract::SecretMap::new());
            let object = ObjectRef::new("App.example.com", "ns", "x");
            let found = Match {
                object,
                usage: String::new(),
                confidence: Confidence::Certain,
                holds: Holds::OldValue,
            };
            let holders = Acknowledged::new(&options, "ns", Some(&secret)).holders([found]);
            assert_eq!(holders[0].acknowledged, expected, "{is_rotation} {item}");
        }
    }
}
