//! The configuration of the EventRateLimit plugin.

use std::num::NonZeroUsize;

use coffer_types::Value;
use coffer_types::codec::json::Decoded;
use coffer_types::validation::field::{FieldError, FieldErrors, Path};

use crate::document::{Fields, Rejected, Schema, Shape};

const DEFAULT_CACHE_SIZE: NonZeroUsize = NonZeroUsize::new(4096).expect("not zero");

const LIMIT: Fields =
    &[("type", Shape::String), ("qps", Shape::Int32), ("burst", Shape::Int32), ("cacheSize", Shape::Int32)];

pub(crate) const SCHEMA: Schema = Schema {
    kind: "Configuration",
    api_versions: &["eventratelimit.admission.k8s.io/v1alpha1"],
    fields: &[("limits", Shape::List(&Shape::Struct("Limit", LIMIT)))],
};

/// One rate limit on Events, enforced with a token bucket for each value of its scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    /// Which Events share a token bucket, such as those of one namespace.
    pub scope: Scope,
    /// How many Events per second each bucket allows on average.
    pub qps: u32,
    /// How many Events each bucket allows at once.
    pub burst: u32,
    /// The maximum number of token buckets that are kept. The least recently used one is dropped first.
    pub cache_size: NonZeroUsize,
}

/// The `type` of a rate limit on Events, which says which of them are counted together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// One bucket for all Events.
    Server,
    /// One bucket per namespace.
    Namespace,
    /// One bucket per user.
    User,
    /// One bucket per source and involved object.
    SourceAndObject,
}

impl Scope {
    const ALL: [Self; 4] = [Self::Server, Self::Namespace, Self::User, Self::SourceAndObject];

    /// Returns the scope's name, as configuration files and error messages spell it.
    pub fn as_str(self) -> &'static str {
        ["Server", "Namespace", "User", "SourceAndObject"][self as usize]
    }
}

pub(super) fn read(document: Decoded) -> Result<Vec<Limit>, Rejected> {
    // Upstream ignores unknown fields in this kind.
    let tree = SCHEMA.check_leniently(document)?;

    let path = Path::new("limits");
    let items = tree.items_at(&["limits"]);
    let mut errors = FieldErrors::new();
    if items.is_empty() {
        errors.push(FieldError::invalid(
            &path,
            tree.get("limits").unwrap_or(&Value::Null),
            "must not be empty",
        ));
    }
    let items = items.iter().enumerate();
    let limits = items.filter_map(|(index, item)| limit(item, &path.index(index), &mut errors)).collect();
    Rejected::unless_empty(errors).map(|()| limits)
}

fn limit(item: &Value, path: &Path, errors: &mut FieldErrors) -> Option<Limit> {
    let number = |name| item.get(name).and_then(Value::as_i64).unwrap_or_default();
    let name = item.str_at(&["type"]);
    let scope = Scope::ALL.into_iter().find(|scope| scope.as_str() == name);
    if scope.is_none() {
        errors.push(FieldError::not_supported(&path.child("type"), name, &Scope::ALL.map(Scope::as_str)));
    }

    for name in ["burst", "qps"] {
        if number(name) <= 0 {
            errors.push(FieldError::invalid(&path.child(name), number(name), "must be positive"));
        }
    }
    let cache_size = number("cacheSize");
    if cache_size < 0 && scope != Some(Scope::Server) {
        errors.push(FieldError::invalid(&path.child("cacheSize"), cache_size, "must not be negative"));
    }

    Some(Limit {
        scope: scope?,
        qps: number("qps").try_into().ok()?,
        burst: number("burst").try_into().ok()?,
        cache_size: cache_size.try_into().ok().and_then(NonZeroUsize::new).unwrap_or(DEFAULT_CACHE_SIZE),
    })
}
