//! The entry point and its options.

use std::collections::BTreeMap;
use std::sync::Arc;

use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use crate::context::Context;
use crate::draws::Draws;
use crate::error::Error;
use crate::functions::PatternCache;
use crate::meter::Meter;
use crate::{execute, syntax};

/// Renders templates. Clones are cheap and share one cache of regular expressions.
#[derive(Clone)]
pub struct Engine {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Arc<dyn Random>,
    pub(crate) patterns: Arc<PatternCache>,
    pub(crate) left: Arc<str>,
    pub(crate) right: Arc<str>,
    pub(crate) missing_key: MissingKey,
    pub(crate) draws: Option<Draws>,
    pub(crate) salt_seed: Option<Arc<str>>,
    meter: Option<Meter>,
}

/// The result of `.name` when the map has no such key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingKey {
    /// The render fails, as with Go's `missingkey=error`. So does printing any other missing value, such as a JSON null.
    #[default]
    Error,
    /// The value prints as `<no value>`: Go's default.
    NoValue,
}

/// The data that a template reads through `.`.
#[derive(Clone, Copy)]
pub enum Data<'a> {
    /// Values by key, which a template reads as `.key`. It sees Go's `map[string]string`.
    Flat(&'a BTreeMap<String, SecretBytes>),
    /// Maps of values by name, which a template reads as `.name.key`. It sees Go's `map[string]map[string]string`.
    Nested(&'a BTreeMap<String, BTreeMap<String, SecretBytes>>),
}

impl Engine {
    /// An engine with the delimiters `{{` and `}}` that fails on a missing key.
    pub fn new(clock: Arc<dyn Clock>, random: Arc<dyn Random>) -> Self {
        Self {
            clock,
            random,
            patterns: Arc::default(),
            left: "{{".into(),
            right: "}}".into(),
            missing_key: MissingKey::Error,
            draws: None,
            salt_seed: None,
            meter: None,
        }
    }

    /// Returns a copy with other delimiters. An empty string selects the default.
    #[must_use]
    pub fn with_delimiters(&self, left: &str, right: &str) -> Self {
        let left = if left.is_empty() { "{{" } else { left }.into();
        let right = if right.is_empty() { "}}" } else { right }.into();
        Self { left, right, ..self.clone() }
    }

    /// Returns a copy that treats missing keys as `missing_key` says.
    #[must_use]
    pub fn with_missing_key(&self, missing_key: MissingKey) -> Self {
        Self { missing_key, ..self.clone() }
    }

    /// Returns a copy whose renders share the limits of `meter`. Otherwise each render has the full limits.
    #[must_use]
    pub fn with_meter(&self, meter: &Meter) -> Self {
        Self { meter: Some(meter.clone()), ..self.clone() }
    }

    /// Returns a copy that records the results of random functions in `draws`, and repeats those that `draws` already
    /// knows.
    #[must_use]
    pub fn with_draws(&self, draws: &Draws) -> Self {
        Self { draws: Some(draws.clone()), ..self.clone() }
    }

    /// Returns a copy that derives the salts of password hashes from `seed` instead of drawing them, so that a hash
    /// changes only with its password. The seed need not be secret, but has to be unique, as an object's UID is.
    #[must_use]
    pub fn with_salt_seed(&self, seed: &str) -> Self {
        Self { salt_seed: Some(seed.into()), ..self.clone() }
    }

    /// Starts a series of renders, in which the recorded random calls give the same results again.
    pub fn rewind(&self) {
        if let Some(draws) = &self.draws {
            draws.rewind();
        }
    }

    /// Returns the meter for the next render: the shared one, or else a new one with the full limits.
    pub fn meter(&self) -> Meter {
        self.meter.clone().unwrap_or_default()
    }

    /// Parses `source` without executing it. `name` appears in errors.
    pub fn check(&self, name: &str, source: &[u8]) -> Result<(), Error> {
        let meter = self.meter();
        meter.freeing(|| syntax::parse(&Context::new(self, &meter, name, source)).map(drop))
    }

    /// Whether `source` calls a function whose name `wanted` accepts. Names in text, comments, strings and
    /// fields do not count. This fails only if the source cannot be split into tokens.
    pub fn calls(&self, source: &[u8], wanted: impl Fn(&str) -> bool) -> Result<bool, Error> {
        let meter = self.meter();
        meter.freeing(|| syntax::calls(&Context::new(self, &meter, "", source), wanted))
    }

    /// Parses and executes `source`. `name` appears in errors.
    pub fn render(&self, name: &str, source: &[u8], data: Data<'_>) -> Result<SecretBytes, Error> {
        let meter = self.meter();
        meter.freeing(|| {
            let context = Context::new(self, &meter, name, source);
            let tree = syntax::parse(&context)?;
            execute::run(&context, &tree, data)
        })
    }
}
