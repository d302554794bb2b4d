//! The annotation in which a target describes its last write. Pure.
//!
//! It is written in the same request as the data, so it travels with every backup. Trace and the import read it.
//!
//! In `coffer.dev/provenance-HASH`, `HASH` stands for the name of the ExternalSecret. The annotation has the time and
//! version of the refresh, the written keys, the position of each generated value, and SHA3 hashes.
//!
//! A `CreatedOnce` Secret that its ExternalSecret does not own has the annotation too.

use std::ops::Deref;
use std::sync::Arc;

use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::annotations::refresh::{Generated, Record};
use coffer_model::secret::{Secret, SecretMap};
use coffer_model::{annotations, hash};
use coffer_resolver::spec::{CreationPolicy, ExternalSecret, RefreshPolicy, Spec};
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::generation::{Entry, Generation, Source};
use super::writer;

/// The largest annotation that is written. All annotations of an object share 256 KiB.
const MAX_BYTES: usize = 64 * 1024;
/// The most values of a generator that are located, because each is searched for in the whole Secret. Real generators
/// return fewer than twenty.
const MAX_VALUES: usize = 64;

/// The annotation in which a target describes its last write: by whom, from which spec, and where the generated values
/// are. This wraps its [`Record`] with the operator's rules.
#[derive(Serialize, Deserialize)]
pub(crate) struct Provenance(Record);

impl Deref for Provenance {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.0
    }
}

/// Whether the target gets the annotation that describes its last write. An owner reference is evidence enough for a
/// Secret that is only written once.
pub(crate) fn is_needed(spec: &Spec) -> bool {
    writer::generates(spec)
        || (spec.refresh == RefreshPolicy::CreatedOnce && spec.target.creation != CreationPolicy::Owner)
}

impl Provenance {
    /// Describes a write of `data` by `owner`, with the offsets of the values of `generation` in it.
    pub(crate) fn new(
        owner: &ExternalSecret,
        spec: &Spec,
        generation: Option<&Generation>,
        data: &SecretMap,
        now: Timestamp,
    ) -> Self {
        let mut record = Record {
            uid: owner.uid.clone(),
            version: owner.current(),
            spec: spec.digest.as_deref().unwrap_or_default().to_owned(),
            time: generation.map_or(now, |it| it.since).to_string(),
            keys: data.keys().cloned().collect(),
            hash: hash::data_hash(data),
            rotates: writer::interval(spec).is_some(),
            ..Record::default()
        };

        for entry in generation.iter().flat_map(|it| &it.entries) {
            let is_usable = |located: &Generated| {
                // The import takes no token through a template, so a part of one serves only the login of an undo.
                let may_be_partial =
                    entry.revocable && spec.target.template.is_some() && !located.values.is_empty();
                !entry.opaque && (may_be_partial || located.values.len() == entry.values.len())
            };
            if let Some(located) = locate(entry, data).filter(is_usable) {
                record.generated.insert(entry.source.index.to_string(), located);
            }
            if entry.revocable {
                record.revocable.insert(identity(&entry.source));
            }
        }
        Self(record)
    }

    /// Reads from `secret` the provenance of `owner`, or of an earlier ExternalSecret of its name.
    pub(crate) fn of(secret: &Secret, owner: &ExternalSecret) -> Option<Self> {
        Record::of(secret, &owner.key.name).map(Self)
    }

    /// The provenances of ExternalSecrets that no longer write `secret`, each with the name of its annotation.
    pub(super) fn of_departed(
        secret: &Secret,
        owner: &ExternalSecret,
        neighbours: &[Arc<ExternalSecret>],
    ) -> Vec<(String, Self)> {
        let living = Vec::from_iter(neighbours.iter().map(Arc::as_ref).chain([owner]).map(annotation));
        let all = secret.metadata.annotations.iter().flatten();
        let others = all
            .filter(|(name, _)| name.starts_with(annotations::PROVENANCE_PREFIX) && !living.contains(name));
        others.filter_map(|(name, text)| Some((name.clone(), serde_json::from_str(text).ok()?))).collect()
    }

    /// Puts this provenance on `wanted`, and removes those of the predecessors whose keys it takes over. If the values
    /// stay the same, the provenance of `current` stays too, and a target without one gets none.
    pub(crate) fn write(
        self,
        owner: &ExternalSecret,
        neighbours: &[Arc<ExternalSecret>],
        current: Option<&Secret>,
        wanted: &mut Secret,
    ) {
        let mut departed = Self::of_departed(wanted, owner, neighbours);
        departed.retain(|(_, it)| {
            it.keys.iter().all(|key| self.keys.contains(key) || !wanted.data.contains_key(key))
        });
        let earlier = current.and_then(|current| Self::of(current, owner));
        let has_same_values = |current: &Secret| {
            self.is_in(current) && current.annotation(annotations::HASH_ANNOTATION).is_some()
        };
        if earlier.is_none() && departed.is_empty() && current.is_some_and(has_same_values) {
            return;
        }

        let annotations = wanted.metadata.annotations.get_or_insert_default();
        for (name, _) in &departed {
            annotations.remove(name);
            let beside = credentials_beside(name);
            let record = annotations.get(&beside).and_then(|it| serde_json::from_str::<Credentials>(it).ok());
            // The predecessor's credentials annotation goes too, unless a rotation needs the GeneratorStates in it.
            if record.is_some_and(|it| it.companion.is_empty() && it.entries.values().all(has_no_state)) {
                annotations.remove(&beside);
            }
        }

        let earlier = earlier.filter(|it| {
            (&it.hash, &it.uid, &it.spec) == (&self.hash, &self.uid, &self.spec)
                && (it.time == self.time || self.revocable.is_empty())
        });
        earlier.unwrap_or(self).annotate(owner, wanted);
    }

    /// Annotates `secret` as if `owner` had written `values` at `time`, as an undo needs. The operator then keeps them
    /// as its generated values, tokens included.
    pub(crate) fn restate(
        owner: &ExternalSecret,
        spec: &Spec,
        values: &SecretMap,
        time: Timestamp,
        secret: &mut Secret,
    ) {
        let found = Self::of(secret, owner).filter(|it| it.is_in(secret));
        let Some(Self(mut record)) =
            found.or_else(|| is_needed(spec).then(|| Self::new(owner, spec, None, values, time)))
        else {
            return;
        };

        record.uid = owner.uid.clone();
        record.version = owner.current();
        record.time = time.to_string();
        Self(record).annotate(owner, secret);
    }

    /// Sets the annotation of `owner` on `secret`, unless it would be too large.
    fn annotate(&self, owner: &ExternalSecret, secret: &mut Secret) {
        let text = serde_json::to_string(self).ok().filter(|text| text.len() <= MAX_BYTES);
        let annotations = secret.metadata.annotations.get_or_insert_default();
        if let Some(text) = text {
            annotations.insert(annotation(owner), text);
        }
    }

    pub(crate) fn keys(&self) -> &[String] {
        &self.keys
    }

    pub(crate) fn time(&self) -> Option<Timestamp> {
        self.time.parse().ok()
    }

    /// Whether `secret` has every recorded value.
    pub(crate) fn is_in(&self, secret: &Secret) -> bool {
        let own = self.keys.iter().filter_map(|key| Some((key.clone(), secret.data.get(key)?.clone())));
        hash::data_hash(&own.collect()) == self.hash
    }

    /// Whether the spec of the described write had a generator or rendered random values.
    pub(crate) fn is_generated(&self) -> bool {
        !self.spec.is_empty()
    }

    pub(crate) fn is_by(&self, owner: &ExternalSecret) -> bool {
        self.uid == owner.uid
    }

    /// Whether the described write came from the same spec as `spec`, also if the object was restored since.
    pub(crate) fn has_spec(&self, spec: &Spec) -> bool {
        spec.digest.as_deref() == Some(&self.spec)
    }

    /// Whether the written credentials may have been revoked since, as in a Secret from a backup: by a later refresh of
    /// `owner`, or with the deletion of the ExternalSecret that wrote them.
    pub(crate) fn is_superseded(&self, owner: &ExternalSecret, spec: &Spec) -> bool {
        !self.revocable.is_empty()
            && !spec.target.immutable
            && (self.time() < owner.status.refresh_time || !self.is_by(owner))
    }

    /// Whether the value of `source` is a credential that gets revoked.
    pub(super) fn revokes(&self, source: &Source) -> bool {
        self.revocable.contains(&identity(source))
    }

    /// The values of `source` that `secret` still has, and the keys that hold them.
    pub(crate) fn recover(&self, source: &Source, secret: &Secret) -> Option<(SecretMap, Vec<String>)> {
        let mut entries =
            self.generated.get_key_value(&source.index.to_string()).into_iter().chain(&self.generated);
        let (index, _) = entries.find(|(_, it)| it.generator == identity(source))?;
        self.recover_at(index, secret)
    }

    /// The values that `secret` still has from the generator entry that had this `index` at the write, and the keys
    /// that hold them. The spec may no longer have that entry.
    pub(crate) fn recover_at(&self, index: &str, secret: &Secret) -> Option<(SecretMap, Vec<String>)> {
        let entry = self.generated.get(index)?;
        Some((extract(entry, &secret.data)?, entry.values.values().map(|(key, ..)| key.clone()).collect()))
    }
}

/// The name of the annotation in which `owner` describes its last write to its target.
pub(crate) fn annotation(owner: &ExternalSecret) -> String {
    annotations::provenance(&owner.key.name)
}

/// Whether `credential` has no GeneratorState. One that carries its lease only names the state that it would get.
fn has_no_state(credential: &Credential) -> bool {
    credential.state.is_empty() || credential.lease.is_some()
}

/// The name of the credentials annotation of the writer whose provenance annotation is called `name`.
fn credentials_beside(name: &str) -> String {
    name.replacen(annotations::PROVENANCE_PREFIX, annotations::credentials::PREFIX, 1)
}

/// The key, offset and length at which `data` contains each of the entry's values. Values that it lacks are left out.
fn locate(Entry { source, values, revocable, .. }: &Entry, data: &SecretMap) -> Option<Generated> {
    if MAX_VALUES < values.len() {
        return None;
    }
    let located = values.iter().filter_map(|(name, value)| {
        let whole = data.iter().find(|(_, stored)| *stored == value).map(|(key, _)| (key, 0));
        let (key, offset) = whole.or_else(|| {
            let finder = memchr::memmem::Finder::new(value.expose());
            data.iter().find_map(|(key, stored)| {
                let may_tell = |at: &usize| !(*revocable && is_chance(stored.expose(), *at, value.len()));
                Some((key, finder.find_iter(stored.expose()).find(may_tell)?))
            })
        })?;
        Some((name.clone(), (key.clone(), offset, value.expose().len())))
    });

    let mut entry =
        Generated { generator: identity(source), values: located.collect(), ..Generated::default() };
    let mut found = values.clone();
    found.retain(|name, _| entry.values.contains_key(name));
    entry.hash = hash::data_hash(&found);
    Some(entry)
}

/// Whether the match `at` this offset is a short part of a longer word. Recording where a port or an ID occurs inside a
/// token would reveal that part of the token.
fn is_chance(text: &[u8], at: usize, length: usize) -> bool {
    length < 8
        && [text[..at].last(), text.get(at + length)].into_iter().flatten().any(u8::is_ascii_alphanumeric)
}

/// Reads the values at the recorded offsets of `data`. Returns `None` unless they have the recorded hash.
fn extract(entry: &Generated, data: &SecretMap) -> Option<SecretMap> {
    let values = entry.values.iter().map(|(name, (key, offset, length))| {
        let value = data.get(key)?.expose().get(*offset..offset.checked_add(*length)?)?;
        Some((name.clone(), value.to_vec().into()))
    });
    values.collect::<Option<SecretMap>>().filter(|values| hash::data_hash(values) == entry.hash)
}

/// How the provenance names a generator entry: `KIND/NAME`, with `#` and a digest if it has a rewrite.
fn identity(Source { generator, rewrite, .. }: &Source) -> String {
    if rewrite.is_empty() { generator.clone() } else { format!("{generator}#{rewrite}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_not_located_inside_its_token() {
        let values =
            [("id", "42"), ("token", "9f42c07be1")].map(|(key, it)| (key.to_owned(), it.to_owned().into()));
        let entry = Entry { values: values.into(), revocable: true, ..Entry::default() };
        for (text, expected) in [("9f42c07be1", None), ("9f42c07be1:42", Some(11))] {
            let data = SecretMap::from([("key".to_owned(), text.to_owned().into())]);
            let located = locate(&entry, &data).unwrap();
            assert_eq!(located.values.get("id").map(|it| it.1), expected);
            assert!(extract(&located, &data).unwrap()["token"] == entry.values["token"]);
        }
    }
}
