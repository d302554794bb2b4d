//! Regular expressions in Go's dialect.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use coffer_lang::regex::Pattern;

use super::Type::{Int, Str};
use super::json::or_else;
use super::{Function, Outcome, function, strings};
use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::limits;
use crate::text::utf8;
use crate::value::{ListType, Value};

/// The most patterns that an engine keeps compiled.
const CACHED: usize = 32;
/// Below this length of a subject, the number of matches does not need to be limited.
const SHORT: usize = 512;

pub(super) const FUNCTIONS: &[Function] = &[
    function("mustRegexMatch", &[Str, Str], is_match),
    function("regexMatch", &[Str, Str], |c, a| or_else(is_match(c, a), Value::Bool(false))),
    function("regexFind mustRegexFind", &[Str, Str], |c, a| {
        Ok(Value::Str(&a[1].bytes()[find(c, a, 1)?.pop().unwrap_or_default()]))
    }),
    function("regexFindAll mustRegexFindAll", &[Str, Str, Int], |c, a| match find(c, a, a[2].int())? {
        found if found.is_empty() => Ok(Value::nil_list(ListType::Strings)),
        found => c.list(ListType::Strings, found.into_iter().map(|range| Value::Str(&a[1].bytes()[range]))),
    }),
    function("regexReplaceAll mustRegexReplaceAll", &[Str, Str, Str], |c, a| {
        if SHORT <= a[1].bytes().len() {
            find(c, a, -1)?;
        }
        c.string(compile(c, a)?.replace_all_bytes(a[1].bytes(), a[2].bytes()).ok_or(Fault::Memory)?)
    }),
    function("regexReplaceAllLiteral mustRegexReplaceAllLiteral", &[Str, Str, Str], |c, a| {
        strings::join(c, a[2].bytes(), &mut between(a[1].bytes(), &find(c, a, -1)?))
    }),
    function("regexSplit mustRegexSplit", &[Str, Str, Int], split),
    function("regexQuoteMeta", &[Str], |c, a| {
        let escaped =
            |byte: &u8| br"\.+*?()|[]{}^$".contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        c.string(a[0].bytes().iter().flat_map(escaped).collect::<Vec<_>>())
    }),
];

/// Compiling takes far longer than a whole render.
#[derive(Default)]
pub(crate) struct PatternCache(Mutex<BTreeMap<String, Arc<Pattern>>>);

impl PatternCache {
    fn get(&self, source: &str) -> Result<Arc<Pattern>, String> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pattern) = lock().get(source) {
            return Ok(Arc::clone(pattern));
        }
        let pattern = Arc::new(Pattern::new(source)?);
        let mut cache = lock();
        if CACHED <= cache.len() {
            cache.clear();
        }
        cache.insert(source.to_owned(), Arc::clone(&pattern));
        Ok(pattern)
    }
}

/// Compiles the first argument and pays for searching the second. The price is the same with and without the cache.
fn compile(context: &Context<'_>, arguments: &[Value<'_>]) -> Fallible<Arc<Pattern>> {
    let (source, subject) = (arguments[0].bytes(), arguments[1].bytes());
    context.fits(source.len().saturating_mul(1024))?;
    context.spend(4 * source.len())?;
    let source_text = str::from_utf8(source).map_err(|_| "error parsing regexp: invalid UTF-8")?;
    let pattern =
        context.engine.patterns.get(source_text).map_err(|message| match message.split_once(": `") {
            None => Fault::Memory,
            Some(_) if context.is_literal(source) => message.into(),
            Some((reason, _)) => reason.to_owned().into(),
        })?;
    context.spend((pattern.size() >> 14) * (128 + subject.len() / 2))?;
    Ok(pattern)
}

fn is_match<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    Ok(Value::Bool(compile(context, arguments)?.is_match(&utf8(arguments[1].bytes()))))
}

/// A negative count finds all matches.
fn find(context: &Context<'_>, arguments: &[Value<'_>], count: i64) -> Fallible<Vec<Range<usize>>> {
    // Each search can read to the end of the subject, so finding all matches can be quadratic.
    let price = 2 + arguments[1].bytes().len() / SHORT;
    let most = usize::try_from(count).unwrap_or(usize::MAX).min(limits::STEPS / price + 1);
    let found = compile(context, arguments)?.find_all(arguments[1].bytes(), most);
    context.spend(price * found.len())?;
    Ok(found)
}

fn between<'a>(text: &'a [u8], found: &[Range<usize>]) -> impl Iterator<Item = &'a [u8]> {
    let starts = [0].into_iter().chain(found.iter().map(|range| range.end));
    starts
        .zip(found.iter().map(|range| range.start).chain([text.len()]))
        .map(|(start, end)| &text[start..end])
}

fn split<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let (text, count) = (arguments[1].bytes(), arguments[2].int());
    let mut found = find(context, arguments, count)?;
    if count == 0 {
        return Ok(Value::nil_list(ListType::Strings));
    }
    // An empty match at either end separates nothing.
    found.retain(|range| range.end != 0 && range.start != text.len());
    found.truncate(usize::try_from(count).unwrap_or(usize::MAX) - 1);
    let has_parts = !text.is_empty() || arguments[0].is_true();
    context.list(ListType::Strings, between(text, &found).filter(|_| has_parts).map(Value::Str))
}
