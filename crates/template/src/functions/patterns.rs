//! Regular expressions in Go's dialect.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

use super::Type::{Int, Str};
use super::json::or_else;
use super::{Function, Outcome, function, strings};
use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::meter::{Limit, Meter};
use crate::regexp::Regexp;
use crate::text::utf8;
use crate::value::{ListType, Value};

/// The size at which an engine's cache of compiled patterns is cleared, which is about 128 ordinary patterns.
const MAX_CACHE_BYTES: usize = 2 << 20;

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
        c.string(compile(c, a)?.replace_all(c.meter, a[1].bytes(), a[2].bytes())?.ok_or(Limit::Memory)?)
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

/// Compiled patterns by their source. Compiling one takes far longer than a typical render.
#[derive(Default)]
pub(crate) struct PatternCache(Mutex<BTreeMap<String, Regexp>>);

impl PatternCache {
    /// Returns a clone of the cached pattern, so that its search state is freed when the caller is done.
    fn get(&self, meter: &Meter, source: &str) -> Result<Regexp, String> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pattern) = lock().get(source) {
            return Ok(pattern.clone());
        }

        let pattern = Regexp::new(meter, source)?;
        let mut cache = lock();
        if MAX_CACHE_BYTES < cache.iter().map(|(source, cached)| source.len() + cached.size()).sum::<usize>()
        {
            cache.clear();
        }
        cache.insert(source.to_owned(), pattern.clone());
        Ok(pattern)
    }
}

/// Compiles the first argument. An error quotes the pattern only if it is a literal of the template.
fn compile(context: &Context<'_>, arguments: &[Value<'_>]) -> Fallible<Regexp> {
    let source = arguments[0].bytes();
    let source_text = str::from_utf8(source).map_err(|_| "error parsing regexp: invalid UTF-8")?;
    context.engine.patterns.get(context.meter, source_text).map_err(|message| {
        match message.split_once(": `") {
            None => Fault::Limit(context.meter.exceeded().unwrap_or(Limit::Memory)),
            Some(_) if context.is_literal(source) => message.into(),
            Some((reason, _)) => reason.to_owned().into(),
        }
    })
}

fn is_match<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    Ok(Value::Bool(compile(context, arguments)?.is_match(context.meter, &utf8(arguments[1].bytes()))?))
}

/// Finds up to `count` matches of the first argument in the second. A negative count finds all.
fn find(context: &Context<'_>, arguments: &[Value<'_>], count: i64) -> Fallible<Vec<Range<usize>>> {
    let most = usize::try_from(count).unwrap_or(usize::MAX);
    Ok(compile(context, arguments)?.find_all(context.meter, arguments[1].bytes(), most)?)
}

/// Iterates over the parts of `text` before, between and after the matches.
fn between<'a>(text: &'a [u8], found: &[Range<usize>]) -> impl Iterator<Item = &'a [u8]> {
    let starts = [0].into_iter().chain(found.iter().map(|range| range.end));
    starts
        .zip(found.iter().map(|range| range.start).chain([text.len()]))
        .map(|(start, end)| &text[start..end])
}

fn split<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let text = arguments[1].bytes();
    let count = arguments[2].int();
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
