//! Lists. They are immutable, so a slice shares its items.

use super::Type::{Any, Int};
use super::numbers::to_int;
use super::{Function, Outcome, function, variadic};
use crate::context::Context;
use crate::error::Fallible;
use crate::format;
use crate::value::{List, ListType, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("list tuple", &[], Any, |c, a| c.list(ListType::Any, a.to_vec())),
    function("append push mustAppend mustPush", &[Any, Any], |c, a| {
        c.list(ListType::Any, [items(a[0], "push on")?, &a[1..]].concat())
    }),
    function("prepend mustPrepend", &[Any, Any], |c, a| {
        c.list(ListType::Any, [&a[1..], items(a[0], "prepend on")?].concat())
    }),
    function("first mustFirst", &[Any], |_, a| {
        Ok(items(a[0], "find first on")?.first().copied().unwrap_or(Value::Nil))
    }),
    function("last mustLast", &[Any], |_, a| {
        Ok(items(a[0], "find last on")?.last().copied().unwrap_or(Value::Nil))
    }),
    function("rest mustRest", &[Any], |_, a| Ok(view(items(a[0], "find rest on")?.get(1..)))),
    function("initial mustInitial", &[Any], |_, a| {
        Ok(view(items(a[0], "find initial on")?.split_last().map(|(_, initial)| initial)))
    }),
    function("reverse mustReverse", &[Any], |c, a| {
        c.list(ListType::Any, items(a[0], "find reverse on")?.iter().rev().copied())
    }),
    function("compact mustCompact", &[Any], |c, a| {
        remove(c, items(a[0], "compact on")?, &|_, item| Ok(!item.is_true()))
    }),
    function("uniq mustUniq", &[Any], |c, a| {
        remove(c, items(a[0], "find uniq on")?, &|kept, item| contains(c, kept, item))
    }),
    variadic("without mustWithout", &[Any], Any, |c, a| {
        remove(c, items(a[0], "find without on")?, &|_, item| contains(c, &a[1..], item))
    }),
    function("has mustHas", &[Any, Any], |c, a| {
        Ok(Value::Bool(!a[1].is_nil() && contains(c, items(a[1], "find has on")?, a[0])?))
    }),
    variadic("slice mustSlice", &[Any], Any, |_, a| slice(a[0], &a[1..])),
    variadic("concat", &[], Any, |c, a| {
        a.iter().try_for_each(|list| items(*list, "concat").map(drop))?;
        let all = c.list(ListType::Any, a.iter().flat_map(|list| list.items()).copied())?;
        Ok(if all.is_true() { all } else { view(None) })
    }),
    function("chunk mustChunk", &[Int, Any], |c, a| {
        let size =
            usize::try_from(a[0].int()).ok().filter(|size| 0 < *size).ok_or("the size must be positive")?;
        c.list(ListType::Lists, items(a[1], "chunk")?.chunks(size).map(Some).map(view))
    }),
    function("toStrings", &[Any], |c, a| {
        c.list(ListType::Strings, strings(c, a[0])?.into_iter().map(Value::Str))
    }),
    function("sortAlpha", &[Any], |c, a| {
        let mut sorted = if a[0].is_nil() { vec![format::to_bytes(c, a[0])?] } else { strings(c, a[0])? };
        sorted.sort_unstable();
        c.list(ListType::Strings, sorted.into_iter().map(Value::Str))
    }),
];

/// Converts a list's items to strings, skipping nil. A value that is not a list counts as a list of one.
pub(super) fn strings<'a>(context: &'a Context<'a>, value: Value<'a>) -> Fallible<Vec<&'a [u8]>> {
    let items = if let Value::List(list) = value { list.items } else { &[value] };
    items.iter().try_for_each(|item| context.scan(item.bytes()))?;
    items.iter().filter(|item| !item.is_nil()).map(|item| format::to_bytes(context, *item)).collect()
}

/// Returns the items of a list. `action` completes sprig's error message for any other type.
fn items<'a>(value: Value<'a>, action: &str) -> Fallible<&'a [Value<'a>]> {
    match value {
        Value::List(list) => Ok(list.items),
        _ => Err(format!("Cannot {action} type {}", value.kind()).into()),
    }
}

/// Makes a list that shares `items`. `None` gives a nil list.
fn view<'a>(items: Option<&'a [Value<'a>]>) -> Value<'a> {
    Value::List(List { of: ListType::Any, nil: items.is_none(), items: items.unwrap_or_default() })
}

fn contains<'a>(context: &Context<'a>, items: &[Value<'a>], wanted: Value<'a>) -> Fallible<bool> {
    for item in items {
        if item.deep_equal(wanted, context, 0)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Decides whether to drop an item, given the items that have been kept so far.
type Unwanted<'f, 'a> = &'f dyn Fn(&[Value<'a>], Value<'a>) -> Fallible<bool>;

fn remove<'a>(context: &'a Context<'a>, items: &[Value<'a>], unwanted: Unwanted<'_, 'a>) -> Outcome<'a> {
    context.spend(items.len())?;
    let mut kept = Vec::new();
    for item in items {
        if !unwanted(&kept, *item)? {
            kept.push(*item);
        }
    }
    context.list(ListType::Any, kept)
}

fn slice<'a>(value: Value<'a>, bounds: &[Value<'a>]) -> Outcome<'a> {
    let Value::List(list) = value else {
        return Err(format!("list should be type of slice or array but {}", value.kind()).into());
    };
    if list.items.is_empty() {
        return Ok(Value::Nil);
    }
    let bound = |at: usize| bounds.get(at).map(|bound| usize::try_from(to_int(*bound)).unwrap_or(usize::MAX));
    let items = list.items.get(bound(0).unwrap_or(0)..bound(1).unwrap_or(list.items.len()));
    Ok(Value::List(List { items: items.ok_or("slice index out of bounds")?, ..list }))
}
