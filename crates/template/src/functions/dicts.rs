//! Dictionaries. `set`, `unset` and the merges change their first argument in place.

use super::Type::{Any, Dict, Str};
use super::{Function, Outcome, function, variadic};
use crate::context::{Context, ENTRY};
use crate::error::Fallible;
use crate::format;
use crate::value::{Entries, ListType, Map, MapType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("dict", &[], Any, |c, a| {
        let entries = a
            .chunks(2)
            .map(|pair| Ok((format::to_bytes(c, pair[0])?, pair.get(1).copied().unwrap_or(Value::EMPTY))));
        c.map(MapType::Any, entries.collect::<Fallible<_>>()?)
    }),
    function("get", &[Dict, Str], |_, a| Ok(a[0].map().get(a[1].bytes()).unwrap_or(Value::EMPTY))),
    function("hasKey", &[Dict, Str], |_, a| Ok(Value::Bool(a[0].map().get(a[1].bytes()).is_some()))),
    function("set", &[Dict, Str, Any], |c, a| set(c, a[0].map(), a[1].bytes(), a[2]).map(|()| a[0])),
    function("unset", &[Dict, Str], |c, a| {
        if let Map::Built(_, entries) = a[0].map() {
            entries.borrow_mut().remove(a[1].bytes());
        }
        or_empty(c, a[0])
    }),
    variadic("pluck", &[Str], Dict, |c, a| {
        c.list(ListType::Any, a[1..].iter().filter_map(|dict| dict.map().get(a[0].bytes())))
    }),
    variadic("keys", &[], Dict, |c, a| {
        let all = a.iter().map(|dict| dict.map().entries(c)).collect::<Fallible<Vec<_>>>()?;
        c.list(ListType::Strings, all.into_iter().flatten().map(|(key, _)| Value::Str(key)))
    }),
    function("values", &[Dict], |c, a| {
        c.list(ListType::Any, a[0].map().entries(c)?.into_iter().map(|(_, value)| value))
    }),
    variadic("pick", &[Dict], Str, |c, a| {
        c.map(
            MapType::Any,
            a[1..].iter().filter_map(|key| Some((key.bytes(), a[0].map().get(key.bytes())?))).collect(),
        )
    }),
    variadic("omit", &[Dict], Str, |c, a| {
        let mut entries = Entries::from_iter(a[0].map().entries(c)?);
        for key in &a[1..] {
            entries.remove(key.bytes());
        }
        c.map(MapType::Any, entries)
    }),
    variadic("merge mustMerge", &[Dict], Dict, |c, a| merge_all(c, a, false)),
    variadic("mergeOverwrite mustMergeOverwrite", &[Dict], Dict, |c, a| merge_all(c, a, true)),
    variadic("dig", &[], Any, |_, a| dig(a)),
    function("deepCopy mustDeepCopy", &[Any], |c, a| {
        if a[0].is_nil() { Err("cannot copy nil".into()) } else { copy(c, a[0], 0) }
    }),
];

fn or_empty<'a>(context: &'a Context<'a>, dict: Value<'a>) -> Outcome<'a> {
    if dict.is_nil() { context.map(MapType::Any, Entries::new()) } else { Ok(dict) }
}

fn set<'a>(context: &Context<'a>, map: Map<'a>, key: &'a [u8], value: Value<'a>) -> Fallible {
    let Map::Built(_, entries) = map else {
        return Err("assignment to entry in nil or read-only map".into());
    };
    let is_new = entries.borrow_mut().insert(key, value).is_none();
    context.allocate(if is_new { ENTRY } else { 0 })
}

fn merge_all<'a>(context: &'a Context<'a>, dicts: &[Value<'a>], overwrite: bool) -> Outcome<'a> {
    let target = or_empty(context, dicts[0])?;
    dicts[1..].iter().try_for_each(|source| merge(context, target.map(), source.map(), overwrite, 0))?;
    Ok(target)
}

/// Merges `source` into `target` recursively. Even without `overwrite`, an empty value such as `false` or
/// `0` is replaced.
fn merge<'a>(
    context: &Context<'a>,
    target: Map<'a>,
    source: Map<'a>,
    overwrite: bool,
    depth: usize,
) -> Fallible {
    context.visit(depth)?;
    for (key, new) in source.entries(context)? {
        match (target.get(key), new) {
            (Some(Value::Map(old)), Value::Map(new)) => merge(context, old, new, overwrite, depth + 1)?,
            (old, _) if overwrite || !(new.is_nil() || old.is_some_and(Value::is_true)) => {
                set(context, target, key, new)?
            }
            _ => {}
        }
    }
    Ok(())
}

/// Follows keys through nested dictionaries. The last two arguments are the default and the dictionary.
fn dig<'a>(arguments: &[Value<'a>]) -> Outcome<'a> {
    let [_, .., default, mut current] = *arguments else {
        return Err("dig needs at least three arguments".into());
    };
    let keys = &arguments[..arguments.len() - 2];
    keys.iter().try_for_each(|key| Str.accept(*key).map(drop))?;
    for key in keys {
        let Some(next) = Dict.accept(current)?.map().get(key.bytes()) else { return Ok(default) };
        current = next;
    }
    Ok(current)
}

fn copy<'a>(context: &'a Context<'a>, value: Value<'a>, depth: usize) -> Outcome<'a> {
    context.visit(depth)?;
    match value {
        Value::List(list) if !list.nil => {
            let items = list.items.iter().map(|item| copy(context, *item, depth + 1));
            context.list(list.of, items.collect::<Fallible<Vec<_>>>()?)
        }
        Value::Map(map) => {
            let mut entries = Entries::new();
            for (key, item) in map.entries(context)? {
                entries.insert(key, copy(context, item, depth + 1)?);
            }
            context.map(map.of(), entries)
        }
        _ => Ok(value),
    }
}
