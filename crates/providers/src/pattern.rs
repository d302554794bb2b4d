//! The regular expressions of searches and stores, whose work counts against the reconcile's budget.
//!
//! They have the dialect of the crate `regex`, in which `\w` includes all of Unicode.

use std::sync::{Arc, OnceLock};

use coffer_template::{Meter, Regexp};
use regex::bytes::{Regex, RegexBuilder};

use crate::budget::{Budget, INLINE_MEMORY, INLINE_STEPS};
use crate::contract::{Find, ProviderError, Result, SecretMap};

/// The size limits under which a search's regular expression is compiled in turn, each with the steps that the attempt
/// costs of the reconcile's limit on computation. A small pattern thus pays little, and a whole budget of large ones
/// takes about a second.
const SIZES: [(usize, usize); 5] =
    [(32 << 10, 500), (256 << 10, 8000), (1 << 20, 30_000), (4 << 20, 200_000), (10 << 20, 1_200_000)];
/// The steps for a pattern that Go's dialect rejects, as it may after compiling a megabyte.
const REJECTION_STEPS: usize = 32_000;
/// Converts the size of a compiled regular expression to the cost of a match. At worst, each byte of a name costs one
/// step of computation for every this many bytes.
const SIZE_PER_STEP: usize = 16 << 10;
/// The worst-case cost of matching a name is divided by this before it counts against the reconcile's limit on
/// computation, because few patterns come near that case.
const DISCOUNT: usize = 4;

/// The compiled `find.name.regexp` of a search, which need not match the whole name. Its matches count against the
/// computation limit of the reconcile that compiled it.
pub struct NamePattern {
    /// `None` for the empty pattern, which matches every name.
    compiled: Option<Arc<Compiled>>,
    budget: Budget,
}

impl NamePattern {
    /// Compiles `source`, on another thread if that is expensive.
    pub async fn new(source: &str) -> Result<Self> {
        let budget = Budget::current();
        if source.is_empty() {
            return Ok(Self { compiled: None, budget });
        }
        let source = source.to_owned();
        let compiled = budget.run(move |meter| Compiled::new(meter, &source)).await??;
        Ok(Self { compiled: Some(Arc::new(compiled)), budget })
    }

    /// The name pattern of `find`. Without one, every name matches.
    pub async fn of(find: &Find) -> Result<Self> {
        Self::new(find.name.as_deref().unwrap_or_default()).await
    }

    /// Whether `name` matches. Exceeding the reconcile's limit on computation is an error, so that it cannot be
    /// mistaken for a secret that is gone.
    pub async fn matches(&self, name: &str) -> Result<bool> {
        let Some(compiled) = self.compiled.clone() else { return Ok(true) };
        self.budget.spend(compiled.worst_case(name).div_ceil(DISCOUNT))?;
        if !name.is_ascii() {
            let compiled = compiled.clone();
            self.budget.run(move |meter| compiled.unicode(meter).map(drop)).await??;
        }

        // The full price decides when the task yields, and whether the match needs another thread.
        let name = name.to_owned();
        let matched = self.budget.for_rehearsal().run(move |meter| compiled.is_match(meter, &name)).await;
        matched.map_err(|limit| self.budget.exceed(limit))?
    }

    /// The `names` that match.
    pub(crate) async fn select(&self, names: impl IntoIterator<Item = String>) -> Result<Vec<String>> {
        let mut selected = Vec::new();
        for name in names {
            if self.matches(&name).await? {
                selected.push(name);
            }
        }
        Ok(selected)
    }

    /// The `values` whose keys match.
    pub(crate) async fn select_values(&self, values: SecretMap) -> Result<SecretMap> {
        let mut selected = SecretMap::new();
        for (name, value) in values {
            if self.matches(&name).await? {
                selected.insert(name, value);
            }
        }
        Ok(selected)
    }
}

/// Fails if no search could compile the `find.name.regexp` `source`.
pub fn check(meter: &Meter, source: &str) -> Result<()> {
    Compiled::new(meter, source).map(drop)
}

/// Whether the regular expression `source` may match one of `names`, for a caller that cannot wait. If finding out
/// would occupy the caller's thread for long, the result is true.
pub(crate) fn may_match(source: &str, names: &[&str]) -> bool {
    let meter = Meter::new(INLINE_STEPS, INLINE_MEMORY, 0);
    match Compiled::new(&meter, source) {
        Ok(compiled) => names.iter().any(|name| compiled.is_match(&meter, name) != Ok(false)),
        Err(_) => meter.exceeded().is_some(),
    }
}

/// A compiled regular expression with the cost of its matches, so that they can count against a limit on computation.
pub(crate) struct Compiled {
    source: String,
    /// The pattern for ASCII names, if it has such a form. There, `\w` takes a hundredth of the work to compile.
    ascii: Option<Regex>,
    /// The pattern for all names, once one has needed it.
    unicode: OnceLock<Regex>,
    steps_per_byte: usize,
}

impl Compiled {
    pub(crate) fn new(meter: &Meter, source: &str) -> Result<Self> {
        // This pays for parsing. A Unicode class makes a pattern large without making a match slow, so the size in
        // Go's dialect, whose classes are ASCII, is also the better measure of a match.
        let go_size = Regexp::new(meter, source).map(|it| it.size());
        meter.exceeded().map_or(Ok(()), Err)?;
        if go_size.is_err() {
            meter.spend(REJECTION_STEPS)?;
        }

        let ascii = source.is_ascii().then(|| build(meter, source, Alphabet::Ascii).ok()).flatten();
        let (ascii, unicode, size) = match ascii {
            Some((regex, size)) => (Some(regex), OnceLock::new(), size),
            None => {
                build(meter, source, Alphabet::Unicode).map(|(regex, size)| (None, regex.into(), size))?
            }
        };
        let steps_per_byte = go_size.unwrap_or(size).div_ceil(SIZE_PER_STEP);
        Ok(Self { source: source.to_owned(), ascii, unicode, steps_per_byte })
    }

    pub(crate) fn is_match(&self, meter: &Meter, name: &str) -> Result<bool> {
        meter.spend(self.worst_case(name))?;
        let regex = match &self.ascii {
            Some(regex) if name.is_ascii() => regex,
            _ => self.unicode(meter)?,
        };
        Ok(regex.is_match(name.as_bytes()))
    }

    fn unicode(&self, meter: &Meter) -> Result<&Regex> {
        if let Some(regex) = self.unicode.get() {
            return Ok(regex);
        }
        let (regex, _) = build(meter, &self.source, Alphabet::Unicode)?;
        Ok(self.unicode.get_or_init(|| regex))
    }

    fn worst_case(&self, name: &str) -> usize {
        1 + self.steps_per_byte * name.len()
    }
}

/// The characters of which a pattern's classes consist.
#[derive(Clone, Copy, PartialEq)]
enum Alphabet {
    Ascii,
    Unicode,
}

/// Compiles `source` under each of [`SIZES`] in turn, and also returns the size that has sufficed.
fn build(meter: &Meter, source: &str, alphabet: Alphabet) -> Result<(Regex, usize)> {
    let mut failure = regex::Error::CompiledTooBig(0);
    for (size, steps) in SIZES {
        meter.spend(steps)?;
        failure =
            match RegexBuilder::new(source).unicode(alphabet == Alphabet::Unicode).size_limit(size).build() {
                Ok(regex) => return Ok((regex, size)),
                Err(error @ regex::Error::CompiledTooBig(_)) => error,
                Err(error) => return Err(invalid(source, &error)),
            };
    }
    Err(invalid(source, &failure))
}

pub(crate) fn invalid(source: &str, error: &regex::Error) -> ProviderError {
    ProviderError::config(format!("could not compile find.name.regexp [{source}]: {error}"))
}

#[cfg(test)]
mod tests {
    use coffer_template::Limit;

    use super::*;
    use crate::budget::Pool;

    #[tokio::test]
    async fn ordinary_patterns_search_a_large_store() {
        let list = Vec::from_iter((0..40).map(|index| format!("team/service-{index}/password"))).join("|");
        let names = Vec::from_iter((0..20_000).map(|index| format!("team/service-{index}/password")));
        for (source, expected) in
            [(r"^[\w/-]{1,63}-7/", 1), (&format!("^({list})$"), 40), ("(?i)SERVICE-1.?/", 11)]
        {
            let pattern = NamePattern::new(source).await.unwrap();
            assert_eq!(pattern.select(names.clone()).await.unwrap().len(), expected, "{source}");
        }
        assert_eq!(NamePattern::new(r"^\w+$").await.unwrap().matches("clé").await, Ok(true));
    }

    #[tokio::test]
    async fn a_match_beyond_the_budget_is_an_error_and_not_a_mismatch() {
        let pattern = NamePattern::new("a[ab]{1000}c").await.unwrap();
        assert_eq!(pattern.matches(&"a".repeat(8 << 20)).await, Err(Limit::Steps.into()));
    }

    #[test]
    fn a_caller_that_cannot_wait_takes_an_expensive_pattern_for_a_match() {
        for (source, expected) in
            [("^a", true), ("^b", false), (r"^\w+b", false), ("(", false), (r"b\pL{150}", true)]
        {
            assert_eq!(may_match(source, &["a"]), expected, "{source}");
        }
    }

    mod slow {
        use super::*;

        #[tokio::test]
        async fn a_budget_compiles_few_large_patterns_and_many_ordinary_ones() {
            for (source, name, expected) in [
                (r"\pL{60}", "key", 10..25),
                (r"^[\w-]{1,63}$", "clé", 10..25),
                (r"\w{200}", "clé", 1..4),
                (r"^[\w-]{1,63}$", "key", 500..5000),
            ] {
                let count = async {
                    let mut count = 0;
                    while let Ok(pattern) = NamePattern::new(source).await
                        && pattern.matches(name).await.is_ok()
                    {
                        count += 1;
                    }
                    count
                };
                let budget = Arc::<Pool>::default().budget("ns");
                let count = budget.clone().scope(count).await;
                assert!(expected.contains(&count), "{count} times {source} for {name}");
                assert_eq!(budget.exceeded(), Some(Limit::Steps));
            }
        }
    }
}
