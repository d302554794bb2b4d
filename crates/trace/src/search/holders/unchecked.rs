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
use serde::Serialize;

use super::{Holds, Match};
use crate::output::waiver::{FORBIDDEN, LIST, Waiver};
use crate::search::holds;
use crate::search::options::Options;

/// The annotation of a Secret with acknowledgements, separated by commas.
pub(crate) const ANNOTATION: &str = "coffer.dev/acknowledged-holders";
/// The most holders that a summary line names.
const NAMED: usize = 3;
/// The most reasons that are stated for one holder.
const REASONS: usize = 4;
/// The most forbidden lists that are reported one by one.
const NAMED_LISTS: usize = 8;

/// An object that may hold the value, and that trace cannot evaluate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct UncheckedHolder {
    /// The object, as `KIND/NAME`.
    pub object: String,
    /// The object's namespace, or "".
    pub namespace: String,
    /// Why it may hold the value.
    pub usage: String,
    /// How certain it is that the object refers to the Secret or has its value.
    pub confidence: Confidence,
    /// Whether a flag or an annotation lets a wait pass it.
    pub acknowledged: bool,
}

impl UncheckedHolder {
    /// Returns the holder's name in an [`Acknowledgement`] for a Secret of `namespace`.
    pub(crate) fn name(&self, namespace: &str) -> String {
        name(&self.object, &self.namespace, namespace)
    }
}

/// The name of an object of `namespace` in an [`Acknowledgement`] for a Secret of `home`.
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
#[non_exhaustive]
pub struct InvalidAcknowledgement;

impl FromStr for Acknowledgement {
    type Err = InvalidAcknowledgement;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (namespace, kind, name) = values::acknowledged_holder(text).ok_or(InvalidAcknowledgement)?;
        Ok(Self { namespace: namespace.map(str::to_owned), kind: kind.to_owned(), name: name.to_owned() })
    }
}

impl Acknowledgement {
    /// Whether it waives a kind that cannot be searched, rather than a holder.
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

/// The acknowledgements that apply to one Secret.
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
        let annotation = secret.and_then(|secret| secret.annotation(ANNOTATION)).unwrap_or_default();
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

    /// Whether a deliberate acknowledgement without a wildcard matches `object`. An object with an old value needs
    /// that, because a wildcard was written without knowing of the value.
    pub(crate) fn names(&self, object: &ObjectRef) -> bool {
        let is_exact = |it: &&Acknowledgement| it.name != "*" && it.namespace.as_deref() != Some("*");
        self.ignores(object)
            || self.deliberate.iter().filter(is_exact).any(|it| it.covers(object, &self.home))
    }

    /// Whether a deliberate acknowledgement matches `object`. A doubt that this change has raised needs that, because
    /// a standing annotation was written without knowing of it.
    pub(crate) fn waives(&self, object: &ObjectRef) -> bool {
        self.ignores(object) || self.deliberate.iter().any(|it| it.covers(object, &self.home))
    }

    pub(crate) fn ignores(&self, copy: &ObjectRef) -> bool {
        self.ignored.iter().any(|it| it.covers(copy, &self.home))
    }

    /// Returns a gap for each list of an inventory that has failed, unless a wait has acknowledged it. The list of the
    /// pods cannot be acknowledged.
    pub(crate) fn failures(&self, inventory: &[Search], is_waiting: bool) -> Vec<Gap> {
        let gap = |search: &Search| {
            if is_waiting && search.resource != kinds::PODS.plural {
                self.failure(search)
            } else {
                Some(Gap { cause: ListGap::Failed(search.clone()), waiver: None })
            }
        };
        list::failed(inventory).filter_map(gap).collect()
    }

    /// The other incomplete lists that block a wait: those of the `wide` searches, and the forbidden ones of the
    /// `inventory`. A few forbidden custom kinds are each named, so that one can be waived alone. Otherwise the
    /// forbidden lists share a name, because a user of one namespace has many.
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

    /// The gap that an incomplete list leaves, or `None` if that list is acknowledged.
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
    /// What lets a wait pass it.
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
            let metadata = serde_json::from_value(serde_json::json!({"annotations": {ANNOTATION: item}}));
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
