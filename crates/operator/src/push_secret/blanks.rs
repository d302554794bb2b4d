//! Keeps an empty value from erasing one in the store. A Secret is often created empty and filled later, and `index`
//! renders a missing key as empty.

use coffer_providers::contract::Found;

use super::entries::Write;
use super::ownership::{Rules, Step};
use super::remote::Remote;
use crate::object::ADOPT;

/// Whether `write` is a whole Secret without keys, or has an empty value for which `rules` have no permission.
pub(super) fn may_erase(write: &Write<'_>, rules: Rules) -> bool {
    write.data.is_empty() && write.entry.route.secret_key.is_empty()
        || !rules.adopt && empty_keys(write).next().is_some()
}

/// Why `step` must not be taken where the store has `found`, if it would empty a value. The error is a failed read.
pub(super) async fn obstacle(
    remote: &Remote,
    write: &Write<'_>,
    (rules, step, found): (Rules, Step, Found),
) -> Result<Option<String>, String> {
    // A store that does not compare would also report a value that was always empty as another.
    let is_proven = remote.compares() || write.data.is_empty();
    let may_differ = matches!(found, Found::Marked { equal: false } | Found::Unknown)
        || found == Found::Foreign && is_proven;
    if !(may_erase(write, rules) && may_differ && matches!(step, Step::Write(_))) {
        return Ok(None);
    }
    let id = write.entry.id();
    let cause = if write.data.is_empty() {
        return Ok(Some(format!("the source has no data, so {id} keeps its value")));
    } else if !write.entry.route.secret_key.is_empty() {
        "the new value is empty".to_owned()
    } else {
        let stored = remote.members(&write.entry).await.map_err(|error| {
            format!(
                "{error}; {id} may have a value for an empty key; to push it anyway, set {ADOPT}: \"true\""
            )
        })?;
        // The kubernetes provider returns the members of a property as JSON.
        let is_filled =
            |key: &&String| stored.get(*key).is_some_and(|it| !matches!(it.expose(), b"" | b"\"\""));
        let Some(key) = empty_keys(write).find(is_filled) else { return Ok(None) };
        format!("the new value of its key {key} is empty")
    };
    Ok(Some(format!("{cause}, so {id} keeps its value; to erase it, set {ADOPT}: \"true\"")))
}

fn empty_keys<'a>(write: &'a Write<'_>) -> impl Iterator<Item = &'a String> {
    let only = &write.entry.route.secret_key;
    let pushed = write.data.iter().filter(move |(key, _)| only.is_empty() || *key == only);
    pushed.filter(|(_, value)| value.expose().is_empty()).map(|(key, _)| key)
}
