//! The copies of a credential that are searched for without a rotation.
//!
//! In its own namespace, they are found by value: in Secrets, in ConfigMaps, and in the specs of pods and workloads.
//! Elsewhere, only a mirror counts, and only by the times of its writes. A comparison of values would let every tenant
//! test guesses of the others' secrets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_inventory::consumers::reads::Read;
use coffer_inventory::input::InputKind;
use coffer_inventory::secret::{Secret, Subject, Timeline};
use coffer_model::ObjectRef;
use coffer_model::annotations::key_changes;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use coffer_types::time::Clock;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;

use crate::search::copies::readers::Readers;
use crate::search::copies::scan::{Objects, Scan};
use crate::search::copies::values::ValueSearch;
use crate::search::holders::table::ReferenceTable;
use crate::search::options::Options;

/// The seconds by which the recorded time of a replacement can follow the write, and so the write of a mirror.
const RECORDING_DELAY: i64 = 2;

/// A list has failed, so that any value may have a copy. It names the resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the {0} of the namespace cannot be listed")]
pub struct Unlisted(pub &'static str);

/// The objects that have each credential, by its name.
pub type Found = BTreeMap<String, BTreeSet<ObjectRef>>;

/// Finds the objects of `namespace` that contain one of the values of each of the named `credentials`.
///
/// # Errors
/// If a list fails.
pub async fn find(
    client: &Client,
    clock: Arc<dyn Clock>,
    namespace: &str,
    credentials: &BTreeMap<String, SecretMap>,
) -> Result<Found, Unlisted> {
    let options = Options::new(clock);
    // Every value of a Secret that does not exist is an old one.
    let absent = Subject {
        kind: InputKind::Secret,
        key: ObjectKey::new(namespace, ""),
        secret: None,
        earlier: Vec::new(),
        timeline: None,
        unreadable: false,
        is_cut_short: false,
    };
    let needles = Vec::from_iter(credentials.values().map(|values| {
        ValueSearch::default().with_issued(vec![values.clone()]).needles(&absent, &options.reference_table)
    }));

    let limit = [namespace.to_owned()];
    let scope = coffer_inventory::list::Scope::new([namespace], &limit);
    let scan = Scan::read(client, (&scope, Objects::Inputs), &options, &needles, Readers::default()).await;
    if let Some(failed) = scan.searched.iter().find(|it| it.is_incomplete()) {
        tracing::warn!(namespace, cause = failed.message, "cannot search for the copies of a replaced value");
        return Err(Unlisted(failed.resource));
    }
    let found = scan.contained.into_iter().map(|objects| objects.into_keys().collect());
    Ok(credentials.keys().cloned().zip(found).collect())
}

/// The Secret of which the one with this `metadata` declares itself a mirror. Its namespace is empty if the mirror
/// does not state it.
pub fn mirror_source(metadata: &mut ObjectMeta) -> Option<ObjectKey> {
    metadata.annotations.as_ref()?;
    let secret = Secret::of(std::mem::take(metadata), SecretMap::new());
    let source = ReferenceTable::built_in().mirrored_from(&secret).map(|(_, source)| source);
    *metadata = secret.metadata;
    source
}

/// Whether `source` allows `mirror`. Otherwise anybody could keep a credential valid with an annotation.
pub fn is_allowed_mirror(source: &Secret, mirror: &Secret) -> bool {
    let table = ReferenceTable::built_in();
    let controller = table.mirrored_from(mirror).map(|(controller, _)| controller);
    controller.is_some_and(|it| table.allows_mirror(source, it, &mirror.key().namespace))
}

/// The latest Unix time at which the data of a Secret or ConfigMap can have changed, if it shows one.
pub fn last_change(object: &Secret) -> Option<i64> {
    Timeline::new(object, &[]).last_change()
}

/// Whether `read` has taken only keys of `object` that it names, and that have not changed since. Its process then holds
/// nothing that the object has lost. One that takes all keys may have got one that was removed without a trace.
pub fn has_only_present_values(read: &Read<'_>, object: &Secret) -> bool {
    let named = Vec::from_iter(read.usage.named_keys().map(|(key, _)| key));
    let changes = key_changes::read(&object.metadata, &Vec::from_iter(named.iter().map(String::as_str)));
    let is_unchanged = |key: &String| {
        object.data.contains_key(key) && changes.get(key).is_some_and(|it| read.follows(it.time.as_second()))
    };
    !read.usage.takes_any_key() && !named.is_empty() && named.iter().all(is_unchanged)
}

/// Whether a copy still has a credential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Possession {
    /// It has the credential, or may have.
    Has,
    /// It has not had the credential since this Unix time.
    LostBy(i64),
}

impl Possession {
    /// Evaluates a mirror that was last `changed` at this time, for a credential that was `issued` then and that the
    /// `source` of the mirror has or has lost. `source_changed` is the last change of that. `None` if the mirror has
    /// never had the credential.
    pub fn of_mirror(changed: i64, issued: i64, source: Self, source_changed: Option<i64>) -> Option<Self> {
        let Self::LostBy(lost) = source else { return Some(Self::Has) };
        let has_followed =
            source_changed.is_some_and(|it| it <= changed) || lost <= changed + RECORDING_DELAY;
        (issued <= changed).then_some(if has_followed { Self::LostBy(changed) } else { Self::Has })
    }
}

#[cfg(test)]
mod tests {
    use super::Possession::{Has, LostBy};
    use super::*;

    #[test]
    fn a_mirror_has_a_credential_from_its_first_write_after_the_issue_until_one_after_the_replacement() {
        for (name, changed, source, source_changed, expected) in [
            ("stuck before the issue", 99, LostBy(200), Some(200), None),
            ("stuck with it", 100, LostBy(200), Some(200), Some(Has)),
            ("written before the replacement was recorded", 199, LostBy(200), Some(300), Some(LostBy(199))),
            ("as new as its source", 190, LostBy(200), Some(190), Some(LostBy(190))),
            ("late", 250, LostBy(200), Some(300), Some(LostBy(250))),
            ("left by a deleted source", 100, LostBy(200), None, Some(Has)),
            ("of a copy that has it", 250, Has, Some(100), Some(Has)),
        ] {
            assert_eq!(Possession::of_mirror(changed, 100, source, source_changed), expected, "{name}");
        }
    }
}
