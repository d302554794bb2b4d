//! Decides which of its requested names a CRD gets, and when its resources are served.
//!
//! | Requested names | Established before | NamesAccepted | Established after |
//! |---|---|---|---|
//! | some in use | not True | False, `<Which>Conflict` | False, `NotAccepted` |
//! | no conflict | not True | True, `NoConflicts` | True, `InitialNamesAccepted` |
//! | no conflict, but an invalid `caBundle` | not True | True, `NoConflicts` | False, `InvalidCABundle` |
//! | some in use | True | False, `<Which>Conflict` | True, as before |
//! | no conflict | True | True, `NoConflicts` | True, as before |

use std::collections::BTreeSet;

use coffer_types::Value;
use coffer_types::go::quote::{aggregate, go_quote as quote};
use coffer_types::validation::field::Path;

use crate::ca_bundle::check_bundle;

/// The condition that says whether a CRD got all the names that it requested.
pub const ACCEPTED: &str = "NamesAccepted";

/// The condition that says whether a CRD's resources are served. It never returns to false.
pub const ESTABLISHED: &str = "Established";

/// The status, reason and message to set on a CRD's `NamesAccepted` or `Established` condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// Whether the condition is true.
    pub holds: bool,
    /// The condition's reason.
    pub reason: &'static str,
    /// The condition's message.
    pub message: String,
}

/// Whether the CRD's resources are served.
pub fn is_established(definition: &Value) -> bool {
    let conditions = definition.at(&["status", "conditions"]).and_then(Value::as_array).unwrap_or_default();
    let established = conditions.iter().find(|condition| condition.str_at(&["type"]) == ESTABLISHED);
    established.is_some_and(|condition| condition.str_at(&["status"]) == "True")
}

/// Decides whether a CRD becomes `Established`, so that its resources are served. That needs `accepted` names, and no
/// invalid `caBundle`. Returns `None` if it is already established.
pub fn establish(definition: &Value, accepted: bool) -> Option<Verdict> {
    let bundle = definition.at(&["spec", "conversion", "webhook", "clientConfig", "caBundle"]);
    let readable = || bundle.is_none_or(|bundle| check_bundle(&Path::new(""), bundle).is_empty());
    let (holds, reason, message) = if !accepted {
        (false, "NotAccepted", "not all names are accepted")
    } else if readable() {
        (true, "InitialNamesAccepted", "the initial names have been accepted")
    } else {
        (false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
    };
    (!is_established(definition)).then(|| Verdict { holds, reason, message: message.to_owned() })
}

/// Returns the new `status.acceptedNames` of a CRD and its [`ACCEPTED`] condition, given `all` CRDs.
///
/// A name that another CRD of the group uses is not accepted. If several conflict, the last is reported.
pub fn accept<'a>(definition: &Value, all: impl Iterator<Item = &'a Value>) -> (Value, Verdict) {
    // The names that the group's CRDs have been granted: `resources` has the plural, singular and short ones, and
    // `kinds` the kinds and list kinds. `check` passes a name that is free, or that this CRD has already.
    let (resources, kinds) = names_in_use(definition.str_at(&["spec", "group"]), all);
    let requested = |field: &str| definition.str_at(&["spec", "names", field]);
    let accepted = |field: &str| definition.str_at(&["status", "acceptedNames", field]);
    let check = |requested: &str, accepted: &str, used: &BTreeSet<&str>| {
        if requested == accepted || !used.contains(requested) {
            Ok(())
        } else {
            Err(format!("{} is already in use", quote(requested)))
        }
    };

    // A name that conflicts keeps its previously accepted value.
    let mut names = definition.at(&["status", "acceptedNames"]).cloned().unwrap_or_else(Value::object);
    let mut conflict: Option<(&'static str, String)> = None;
    for (field, used, reason) in
        [("plural", &resources, "PluralConflict"), ("singular", &resources, "SingularConflict")]
    {
        match check(requested(field), accepted(field), used) {
            Ok(()) => names.set_str(&[field], requested(field)),
            Err(message) => conflict = Some((reason, message)),
        }
    }

    // The short names are accepted together or not at all.
    let short_names = name_list(definition, "spec", "shortNames");
    let accepted_short_names = name_list(definition, "status", "shortNames");
    if short_names != accepted_short_names {
        let added = short_names.iter().filter(|name| !accepted_short_names.contains(name));
        let errors: Vec<String> = added.filter_map(|name| check(name, "", &resources).err()).collect();
        if errors.is_empty() {
            set_list(&mut names, "shortNames", &short_names);
        } else {
            conflict = Some(("ShortNamesConflict", aggregate(&errors)));
        }
    }

    for (field, used, reason) in [("kind", &kinds, "KindConflict"), ("listKind", &kinds, "ListKindConflict")]
    {
        match check(requested(field), accepted(field), used) {
            Ok(()) => names.set_str(&[field], requested(field)),
            Err(message) => conflict = Some((reason, message)),
        }
    }
    set_list(&mut names, "categories", &name_list(definition, "spec", "categories"));

    let verdict = match conflict {
        Some((reason, message)) => Verdict { holds: false, reason, message },
        None => Verdict { holds: true, reason: "NoConflicts", message: "no conflicts found".to_owned() },
    };
    (names, verdict)
}

/// Returns the resource names and the kinds that the CRDs of `group` have been granted.
fn names_in_use<'a>(
    group: &str,
    all: impl Iterator<Item = &'a Value>,
) -> (BTreeSet<&'a str>, BTreeSet<&'a str>) {
    let mut resources = BTreeSet::new();
    let mut kinds = BTreeSet::new();
    for definition in all.filter(|definition| definition.str_at(&["spec", "group"]) == group) {
        let accepted = |field: &str| definition.str_at(&["status", "acceptedNames", field]);
        resources.extend([accepted("plural"), accepted("singular")]);
        resources.extend(name_list(definition, "status", "shortNames"));
        kinds.extend([accepted("kind"), accepted("listKind")]);
    }
    (resources, kinds)
}

/// Reads a list from `spec.names` or `status.acceptedNames`, depending on `part`.
fn name_list<'a>(definition: &'a Value, part: &str, field: &str) -> Vec<&'a str> {
    let names = if part == "spec" { "names" } else { "acceptedNames" };
    let items = definition.at(&[part, names, field]).and_then(Value::as_array).unwrap_or_default();
    items.iter().filter_map(Value::as_str).collect()
}

fn set_list(names: &mut Value, field: &str, items: &[&str]) {
    if items.is_empty() {
        names.remove(&[field]);
    } else {
        names.set(&[field], items.iter().map(|item| Value::from(*item)).collect::<Vec<_>>());
    }
}
