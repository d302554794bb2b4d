//! The records of what a PushSecret wrote, and their form in `status.syncedPushSecrets`. Pure.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use coffer_model::eso::push_secret::{
    DeletionPolicy, Destination, Entry, Pushed, RECORDS, SHELF, Spec, UpdatePolicy,
};
use coffer_providers::contract::{Address, Found};
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::circle::{ReadBack, Wait};
use super::copies::Tokens;
use super::generated::Origin;
use super::once::without_settings;
use super::ownership::{Standing, differs};
use super::undo::Shelf;

/// Half of etcd's 1.5 MiB for an object. The spec and `managedFields`, which repeats every key, need the rest.
pub(super) const SIZE_LIMIT: usize = 768 * 1024;

/// An address, with the provider that spelled it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Location {
    pub(super) provider: String,
    #[serde(flatten)]
    pub(super) address: Address,
}

impl Location {
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.provider == other.provider && self.address.overlaps(&other.address)
    }

    /// Whether deleting this certainly removes all of `other`. An overlap is only a possibility.
    pub(super) fn encloses(&self, other: &Self) -> bool {
        self == other || *self == other.whole()
    }

    /// The address of the remote secret that this is, or is a property of.
    pub(super) fn whole(&self) -> Self {
        let mut whole = self.clone();
        whole.address.part.clear();
        whole
    }

    /// Whether both may be in one remote secret, and so share its earlier versions.
    pub(super) fn shares_history(&self, other: &Self) -> bool {
        self.overlaps(&other.whole())
    }

    /// Whether the two would overlap if their backends were two names of one server, or their settings completed
    /// their names alike.
    pub(super) fn may_alias(&self, other: &Self) -> bool {
        let mut moved = other.clone();
        moved.address.backend.clone_from(&self.address.backend);
        self.overlaps(&moved) || self.may_be_rewritten(other)
    }

    /// Whether the settings of one may add the text by which their names differ, as the URL of a webhook can.
    fn may_be_rewritten(&self, other: &Self) -> bool {
        let (one, two) = (&self.address, &other.address);
        (&self.provider, &one.backend) == (&other.provider, &two.backend)
            && one.fingerprint != two.fingerprint
            && one.object != two.object
            && (one.object.contains(&two.object) || two.object.contains(&one.object))
    }
}

/// What a value was made from. It does not cover a generator's output or the objects of `templateFrom`, so a change
/// of those counts as another writer's, which blocks the push and destroys nothing.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Input {
    /// The name of the source Secret, and its resource version. Both are empty for a generator, and the version is
    /// empty in a record from a backup.
    pub(super) secret: String,
    pub(super) version: String,
    /// The generation of the PushSecret, or 0 if another one has made the value.
    pub(super) generation: i64,
}

/// What is known about one entry at one address.
#[derive(Clone, PartialEq)]
pub(super) struct Record {
    /// `KIND/NAME`.
    pub(super) store: String,
    pub(super) entry: Entry,
    /// `None` until a legacy entry is resolved.
    pub(super) location: Option<Location>,
    pub(super) standing: Standing,
    /// The PushSecret no longer wants the address.
    pub(super) stale: bool,
    /// Its entry was removed under the deletion policy None, and no push has been complete since.
    pub(super) exempt: bool,
    /// The address has the name of the source Secret, but was absent while the source existed.
    pub(super) replica: bool,
    /// Whether an ExternalSecret has written the source from this address.
    pub(super) read_back: ReadBack,
    /// The UID of the ExternalSecret that owned the source at the last push.
    pub(super) source_owner: Option<String>,
    /// Present if the source is a generator.
    pub(super) origin: Option<Origin>,
    /// As of the last push that wrote the value or found it equal.
    pub(super) input: Option<Input>,
    /// The [`super::PushSecret::request`] of the last complete push, unless another has begun since.
    pub(super) request: Option<String>,
    /// The [`super::PushSecret::recipe`] of the last write.
    pub(super) recipe: Option<String>,
    /// The store's version when the value was written once or found equal, or "" if it is unknown.
    pub(super) version: Option<String>,
    /// A store that may not recognize its values has returned this one after the write.
    pub(super) recognized: bool,
    /// Earlier metadata of the entry, whose settings the remote secret may still have.
    pub(super) restated: Option<Json>,
    /// The identity of the remote secret at the last write, if the store has one.
    pub(super) identity: Option<String>,
    /// The version of the store through which `identity` was last read.
    pub(super) store_version: Option<String>,
    /// Those of the source Secret when the value was last written or found equal. `None` if they are unknown.
    pub(super) tokens: Option<Tokens>,
    /// Present while the next write waits for an ExternalSecret.
    pub(super) wait: Option<Wait>,
}

/// Identifies a record. Records of one remote object are adjacent.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    object: String,
    location: Option<Location>,
    store: String,
    id: String,
}

impl Record {
    pub(super) fn new(store: &str, entry: &Entry, location: Option<Location>, standing: Standing) -> Self {
        Self {
            store: store.to_owned(),
            entry: entry.clone(),
            location,
            standing,
            stale: false,
            exempt: false,
            replica: false,
            read_back: ReadBack::No,
            source_owner: None,
            origin: None,
            input: None,
            request: None,
            recipe: None,
            version: None,
            recognized: false,
            restated: None,
            identity: None,
            store_version: None,
            tokens: None,
            wait: None,
        }
    }

    pub(super) fn key(&self) -> Key {
        Key {
            object: self.location.as_ref().map(|at| at.address.object.clone()).unwrap_or_default(),
            location: self.location.clone(),
            store: self.store.clone(),
            id: self.entry.id(),
        }
    }

    /// The standing, given what the store has now. A value that has changed while `input` has not is another
    /// writer's, unless Replace has a receipt and so reverts the change.
    pub(super) fn standing_at(&self, policy: UpdatePolicy, input: &Input, found: Found) -> Standing {
        let is_changed = self.input.as_ref() == Some(input) && differs(found);
        let is_seed =
            policy == UpdatePolicy::IfNotExists && self.standing.is_receipt() && !input.secret.is_empty();
        if is_changed && (is_seed || self.standing == Standing::Equal) {
            Standing::Skipped
        } else {
            self.standing
        }
    }

    /// The name of the Secret that its value was made from, if that is recorded.
    pub(super) fn source(&self) -> Option<&str> {
        self.input.as_ref().map(|input| input.secret.as_str())
    }

    /// Whether it comes from a backup, and no push has read its source since.
    pub(super) fn is_restored(&self) -> bool {
        self.input.as_ref().is_some_and(|input| !input.secret.is_empty() && input.version.is_empty())
    }

    /// The address, or the entry's key while that is unknown.
    pub(super) fn describe(&self) -> String {
        self.location.as_ref().map_or_else(|| self.entry.id(), |at| at.address.to_string())
    }

    /// The bytes that it takes in the status as an entry of its own.
    pub(super) fn size(&self) -> usize {
        json!({self.entry.id(): encode_entry(&[self])}).to_string().len()
    }
}

#[derive(Serialize, Deserialize)]
struct Stored {
    standing: Standing,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    address: Option<Location>,
    /// Present if it differs from the entry that holds the record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    entry: Option<Entry>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    stale: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    exempt: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    replica: bool,
    #[serde(default, rename = "readBack", skip_serializing_if = "std::ops::Not::not")]
    read_back: bool,
    #[serde(default, rename = "readBackUnknown", skip_serializing_if = "BTreeSet::is_empty")]
    read_back_unknown: BTreeSet<String>,
    #[serde(default, rename = "sourceOwner", skip_serializing_if = "Option::is_none")]
    source_owner: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<Origin>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    input: Option<Input>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    recipe: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    recognized: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    restated: Option<Json>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    identity: Option<String>,
    #[serde(default, rename = "storeVersion", skip_serializing_if = "Option::is_none")]
    store_version: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tokens: Option<Tokens>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    wait: Option<Wait>,
}

impl Stored {
    fn new(record: &Record, holder: Option<&Entry>) -> Self {
        Self {
            standing: record.standing,
            address: record.location.clone(),
            entry: (Some(&record.entry) != holder).then(|| record.entry.clone()),
            stale: record.stale,
            exempt: record.exempt,
            replica: record.replica,
            read_back: record.read_back == ReadBack::Yes,
            read_back_unknown: record.read_back.unknown_except(&[]),
            source_owner: record.source_owner.clone(),
            origin: record.origin.clone(),
            input: record.input.clone(),
            request: record.request.clone(),
            recipe: record.recipe.clone(),
            version: record.version.clone(),
            recognized: record.recognized,
            restated: record.restated.clone(),
            identity: record.identity.clone(),
            store_version: record.identity.as_ref().and(record.store_version.clone()),
            tokens: record.tokens.clone(),
            wait: record.wait.clone(),
        }
    }

    fn into_record(self, store: &str, holder: &Entry) -> Record {
        let Self {
            standing,
            address: location,
            entry,
            stale,
            exempt,
            replica,
            read_back,
            read_back_unknown,
            source_owner,
            origin,
            input,
            request,
            recipe,
            version,
            recognized,
            restated,
            identity,
            store_version,
            tokens,
            wait,
        } = self;
        let (store, entry) = (store.to_owned(), entry.unwrap_or_else(|| holder.clone()));
        let read_back = if read_back { ReadBack::Yes } else { ReadBack::unless_unknown(read_back_unknown) };
        Record {
            store,
            entry,
            location,
            standing,
            stale,
            exempt,
            replica,
            read_back,
            source_owner,
            origin,
            input,
            request,
            recipe,
            version,
            recognized,
            restated,
            identity,
            store_version,
            tokens,
            wait,
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Shelved {
    /// In seconds since 1970.
    time: i64,
    receipt: Stored,
}

/// All records of one PushSecret.
#[derive(Clone, Default)]
pub(super) struct Ledger {
    records: BTreeMap<Key, Record>,
    pub(super) shelf: Shelf,
}

impl Ledger {
    /// An entry without records gets the standing `legacy`.
    pub(super) fn decode(pushed: &Pushed, legacy: Standing) -> Self {
        let mut ledger = Self::default();
        for (store, entry) in pushed.iter().flat_map(|(store, all)| all.values().map(move |one| (store, one)))
        {
            let Some(stored) = entry.metadata.as_ref().and_then(|metadata| metadata.get(RECORDS)) else {
                ledger.put(Record::new(store, entry, None, legacy));
                continue;
            };
            let holder = without_records(entry);
            let stored = Vec::<Stored>::deserialize(stored).unwrap_or_default();
            if stored.is_empty() {
                // Records that cannot be read permit nothing without an inspection.
                ledger.put(Record::new(store, &holder, None, Standing::Uncertain));
            }
            stored.into_iter().for_each(|stored| ledger.put(stored.into_record(store, &holder)));
            let shelf = entry.metadata.as_ref().and_then(|it| Vec::<Shelved>::deserialize(&it[SHELF]).ok());
            for Shelved { time, receipt } in shelf.unwrap_or_default() {
                // The store that leads to the address again takes the record.
                let record = receipt.into_record("", &holder);
                ledger.shelf.0.extend(record.location.clone().map(|at| (at, (time, record))));
            }
        }
        ledger
    }

    pub(super) fn encode(&self) -> Pushed {
        let mut pushed = self.encode_unless(|_| false);
        if let Some(room) = SIZE_LIMIT.checked_sub(json!(pushed).to_string().len()) {
            self.attach_shelf(&mut pushed, room);
            return pushed;
        }
        // A status from upstream may be too large to take a record for each entry.
        self.encode_unless(|record| matches!(record.standing, Standing::Legacy | Standing::Inherited))
    }

    /// The shelf is dropped if it needs more than `room` bytes.
    fn attach_shelf(&self, pushed: &mut Pushed, room: usize) {
        let shelved =
            self.shelf.0.values().map(|(time, it)| Shelved { time: *time, receipt: Stored::new(it, None) });
        let shelf = json!(shelved.collect::<Vec<_>>());
        let mut all =
            pushed.values_mut().flat_map(|store| store.values_mut()).filter_map(|it| it.metadata.as_mut());
        if !self.shelf.0.is_empty()
            && shelf.to_string().len() <= room
            && let Some(metadata) = all.find(|metadata| metadata.get(RECORDS).is_some())
        {
            metadata[SHELF] = shelf;
        }
    }

    fn encode_unless(&self, stays_legacy: impl Fn(&Record) -> bool) -> Pushed {
        let mut groups = BTreeMap::<(&str, String), Vec<&Record>>::new();
        for record in self.records() {
            groups.entry((&record.store, self.holder(record).entry.id())).or_default().push(record);
        }
        let mut pushed = Pushed::new();
        for ((store, id), mut records) in groups {
            records.sort_by_key(|record| record.stale);
            let is_untouched = |only: &Record| {
                only.location.is_none()
                    && only.standing == Standing::Legacy
                    && only.origin.is_none()
                    && only.recipe.is_none()
                    && only.request.is_none()
            };
            let entry = match records[..] {
                [only] if !only.stale && !only.exempt && (is_untouched(only) || stays_legacy(only)) => {
                    only.entry.clone()
                }
                _ => encode_entry(&records),
            };
            pushed.entry(store.to_owned()).or_default().insert(id, entry);
        }
        pushed
    }

    /// Upstream deletes every key that it does not want, so a stale record moves under the entry that it overlaps.
    fn holder<'a>(&'a self, record: &'a Record) -> &'a Record {
        let Some(location) = record.location.as_ref().filter(|_| record.stale) else { return record };
        let is_holder = |other: &&Record| {
            !other.stale
                && other.store == record.store
                && other.location.as_ref().is_some_and(|at| at.overlaps(location))
        };
        self.near(location).find(is_holder).unwrap_or(record)
    }

    /// The bytes that new records may take.
    pub(super) fn room(&self) -> usize {
        SIZE_LIMIT.saturating_sub(self.records().map(Record::size).sum())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    pub(super) fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values()
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Record> {
        self.records.get(key)
    }

    /// Whether a current record has the source key of `record`.
    pub(super) fn continues(&self, record: &Record) -> bool {
        self.records().any(|it| !it.stale && it.entry.route.secret_key == record.entry.route.secret_key)
    }

    /// Notes which entries `spec` has dropped without asking for their deletion. A failing push keeps their records.
    pub(super) fn exempt_removed(&mut self, spec: &Spec) {
        let listed = HashSet::<&Destination>::from_iter(spec.data.iter().map(|it| &it.route.remote_ref));
        let keeps = spec.deletion_policy != DeletionPolicy::Delete && spec.data_to.is_empty();
        for record in self.records.values_mut() {
            record.exempt = (record.exempt || keeps) && !listed.contains(&record.entry.route.remote_ref);
        }
    }

    /// Notes that the current records are those of a complete push for `request`.
    pub(super) fn complete(&mut self, request: Option<&String>) {
        self.records.values_mut().filter(|it| !it.stale).for_each(|it| it.request = request.cloned());
    }

    /// Notes that no value is known to be from the settings of its record.
    pub(super) fn unsettle(&mut self) {
        self.records.values_mut().for_each(|it| it.recipe = it.recipe.as_deref().map(without_settings));
    }

    /// Notes that the current values also stand for this `version` of their source.
    pub(super) fn advance(&mut self, version: &str) {
        let inputs = self.records.values_mut().filter(|it| !it.stale).filter_map(|it| it.input.as_mut());
        inputs.for_each(|input| version.clone_into(&mut input.version));
    }

    /// The written value that expires first, and when.
    pub(super) fn expiry(&self) -> Option<(&Record, Timestamp)> {
        let written = self.records().filter(|record| !record.stale && Standing::Intended <= record.standing);
        let expiring =
            written.filter_map(|it| Some((it, Timestamp::from_second(it.origin.as_ref()?.expires?).ok()?)));
        expiring.min_by_key(|(_, time)| *time)
    }

    /// The records whose remote object has the name of that at `location`, in any backend.
    pub(super) fn near(&self, location: &Location) -> impl Iterator<Item = &Record> + use<'_> {
        let object = location.address.object.clone();
        let from = self.records.range(Key { object: object.clone(), ..Key::default() }..);
        from.take_while(move |(key, _)| key.object == object).map(|(_, record)| record)
    }

    /// The strongest record for `location`, through any store. What covers a whole secret covers its properties.
    pub(super) fn best(&self, location: &Location) -> Option<&Record> {
        self.covering(location).max_by_key(|record| record.standing)
    }

    /// The records among which [`Self::best`] chooses.
    pub(super) fn covering<'a, 'l>(
        &'a self,
        location: &'l Location,
    ) -> impl Iterator<Item = &'a Record> + use<'a, 'l> {
        self.near(location).filter(move |record| {
            let covers = |at: &Location| Standing::Legacy <= record.standing && at.encloses(location);
            record.location.as_ref().is_some_and(|at| at == location || covers(at))
        })
    }

    /// [`Self::near`], and the records that [`Location::may_alias`] can take for `location` despite another name.
    pub(super) fn resembling<'a>(&'a self, location: &'a Location) -> impl Iterator<Item = &'a Record> {
        let all = (!location.address.fingerprint.is_empty()).then(|| self.records()).into_iter().flatten();
        self.near(location)
            .chain(all.filter(|it| it.location.as_ref().is_some_and(|at| at.may_be_rewritten(location))))
    }

    /// Adds or replaces a record. It also replaces the unresolved form of the same entry.
    pub(super) fn put(&mut self, record: Record) {
        let unresolved = Key { object: String::new(), location: None, ..record.key() };
        if self
            .get(&unresolved)
            .is_some_and(|old| old.entry == record.entry && old.standing <= record.standing)
        {
            self.records.remove(&unresolved);
        }
        self.records.insert(record.key(), record);
    }

    pub(super) fn remove(&mut self, record: &Record) {
        self.records.remove(&record.key());
    }

    /// Keeps a copy of `record` for an undo, if it permits a write and no wanted record has its address.
    pub(super) fn shelve(&mut self, record: &Record, now: Timestamp) {
        if let Some(at) = record.location.as_ref().filter(|_| Standing::Legacy <= record.standing)
            && !self
                .near(at)
                .any(|other| !other.stale && other.location.as_ref().is_some_and(|it| it.overlaps(at)))
        {
            let shelved = Record { store: String::new(), stale: false, ..record.clone() };
            self.shelf.0.insert(at.clone(), (now.as_second(), shelved));
        }
    }

    /// Gives `origin` to the records that have none.
    pub(super) fn attribute(&mut self, origin: &Origin) {
        for record in self.records.values_mut() {
            record.origin.get_or_insert_with(|| origin.clone());
        }
    }

    /// Gives `tokens` to the records that have none.
    pub(super) fn assume(&mut self, tokens: &Tokens) {
        for record in self.records.values_mut() {
            record.tokens.get_or_insert_with(|| tokens.clone());
        }
    }

    /// Notes that the generated values that were written are about to be replaced. Returns their number.
    pub(super) fn outdate(&mut self) -> usize {
        let written =
            self.records.values_mut().filter(|record| !record.stale && Standing::Legacy <= record.standing);
        written.filter_map(|record| record.origin.as_mut()).map(Origin::outdate).count()
    }

    /// Notes that all records come from a backup.
    pub(super) fn mark_restored(&mut self) {
        self.shelf = Shelf::default();
        self.records
            .values_mut()
            .filter_map(|record| record.input.as_mut())
            .for_each(|input| input.version.clear());
    }

    /// Marks the records for which `is_unwanted` holds as stale.
    pub(super) fn retire(&mut self, is_unwanted: impl Fn(&Key, &Record) -> bool) {
        for (key, record) in &mut self.records {
            record.stale = record.stale || is_unwanted(key, record);
        }
    }

    /// Applies the changes from `base` to `new`, and the records at `confirmed`, without weakening a record that
    /// another writer changed since `base`.
    pub(super) fn merge(&mut self, base: &Self, new: &Self, confirmed: &BTreeSet<Key>) {
        if base.shelf != new.shelf {
            self.shelf = new.shelf.clone();
        }
        for key in
            base.records.keys().chain(new.records.keys().filter(|key| !base.records.contains_key(*key)))
        {
            let [theirs, before, ours] =
                [&*self, base, new].map(|ledger| ledger.get(key).map(|record| record.standing));
            let unchanged = base.get(key) == new.get(key) && !confirmed.contains(key);
            if unchanged || (theirs != before && ours < theirs) {
                continue;
            }
            match new.get(key) {
                Some(record) => self.put(record.clone()),
                None => drop(self.records.remove(key)),
            }
        }
    }
}

/// The entry of the first record, with all of them in its metadata.
fn encode_entry(records: &[&Record]) -> Entry {
    let mut holder = without_records(&records[0].entry);
    let stored = records.iter().map(|record| Stored::new(record, Some(&holder)));
    let stored = json!(stored.collect::<Vec<_>>());
    holder.metadata.get_or_insert_with(|| json!({}))[RECORDS] = stored;
    holder
}

/// The result's metadata is absent or an object with members.
fn without_records(entry: &Entry) -> Entry {
    let mut members = entry.metadata.as_ref().and_then(Json::as_object).cloned().unwrap_or_default();
    members.retain(|name, _| name != RECORDS && name != SHELF);
    entry.with_metadata((!members.is_empty()).then_some(Json::Object(members)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_covers_only_what_is_certainly_inside_it() {
        let at = |part: &str, account: &str| {
            let address =
                json!({"provider": "p", "backend": "b", "object": "o", "part": part, "account": account});
            Location::deserialize(address).unwrap()
        };
        let whole = at("", "");
        assert!(whole.encloses(&whole) && whole.encloses(&at("a", "")));
        assert!(!at("a", "").encloses(&whole) && !at("a", "").encloses(&at("b", "")));
        assert!(whole.overlaps(&at("", "other")) && !whole.encloses(&at("", "other")));
    }
}
