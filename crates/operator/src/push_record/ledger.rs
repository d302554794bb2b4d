//! The receipts of a PushSecret, and their form in `status.syncedPushSecrets`. Pure.
//!
//! A receipt records a write to an address: its source (`input`), the store's `version` and `identity` of the secret,
//! and the `generation` of a generated value. It has no value, and no digest that a reader could test a guess against.
//! Receipts are in
//! `coffer.dev/receipts` in the `metadata` of each entry, so ESO's CRD works unchanged.
//!
//! For a day, `coffer.dev/left` keeps the receipts of values that were left in a store, so that trace can report those
//! copies, and undoing a typo restores the receipts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coffer_model::eso::push_secret::{Entry, RECORDS, SHELF};
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::address::Location;
use super::generation::GenerationStamp;
use super::listing::Listing;

/// The most bytes that receipts may take in the status: half of etcd's 1.5 MiB for an object. The spec and
/// `managedFields`, which repeats every key, need the rest.
pub(crate) const SIZE_LIMIT: usize = 768 * 1024;
/// How long the receipt of a value that was left in its store is listed.
const LEFT_SECONDS: u64 = 24 * 3600;

/// What is known about one entry at one address. It contains no value.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Receipt {
    /// The store that the entry was pushed through, as `KIND/NAME`.
    #[serde(skip)]
    pub(crate) store: String,
    pub(crate) entry: Entry,
    /// The resolved address. It is `None` for an entry that ESO has listed, until that is resolved.
    #[serde(rename = "address")]
    pub(crate) location: Option<Location>,
    #[serde(rename = "standing")]
    pub(crate) ownership: Ownership,
    /// The PushSecret no longer wants the address.
    #[serde(default)]
    pub(crate) stale: bool,
    /// The source of the value when it was last written or found equal.
    pub(crate) input: Option<Input>,
    /// The credentials in that source. `None` if they are unknown.
    pub(crate) tokens: Option<Tokens>,
    pub(crate) generation: Option<GenerationStamp>,
    /// Under an interval of 0, a digest of the manifest that requested the value.
    pub(crate) request: Option<String>,
    /// The store's version after the write, or "" if it is unknown. `None` if none is needed, because each periodic
    /// push would revert an edit.
    pub(crate) version: Option<String>,
    /// In a store without versions, the keyed fingerprint of the written value, or "" if that could not be read back.
    pub(crate) fingerprint: Option<String>,
    /// The fingerprint of the value that a read returned after the write, if the store cannot compare it or has changed
    /// its form.
    pub(crate) returned: Option<String>,
    /// What distinguishes the remote secret from a recreated one of the same name, if the store has such an ID.
    pub(crate) identity: Option<String>,
    /// The version of the store object at the last push.
    pub(crate) store_version: Option<String>,
    /// Whether the store returned an equal value after the write, although it does not recognize values in general.
    #[serde(default)]
    pub(crate) recognized: bool,
    /// An ExternalSecret has written the source from this address, or may have. The value is then the original.
    #[serde(default)]
    pub(crate) read_back: bool,
    /// Earlier metadata of the entry, whose settings the remote secret may still have.
    pub(crate) restated: Option<Json>,
    /// The members that only earlier releases write, until they are imported.
    #[serde(flatten)]
    pub(crate) earlier: BTreeMap<String, Json>,
}

/// How a PushSecret relates to an address, from the weakest claim to the strongest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Ownership {
    /// The PushSecret wants the address, and has left the value that it found.
    Skipped,
    /// The address already had the value that the PushSecret would write.
    Equal,
    /// ESO has listed the entry under IfNotExists, and may have skipped it.
    Uncertain,
    /// The address was empty, and a write may have followed.
    Intended,
    /// ESO has listed the entry.
    Legacy,
    /// The PushSecret has written over someone else's value.
    Adopted,
    /// The PushSecret has written where ESO had, where it had found an equal value, or where the store shows
    /// nothing.
    Inherited,
    /// The PushSecret has written to an empty address.
    Created,
}

impl Ownership {
    /// Whether this operator or ESO may have pushed the value, as opposed to merely finding it there.
    pub(crate) fn may_be_pushed(self) -> bool {
        Self::Uncertain <= self
    }

    /// Whether this operator or ESO has pushed the value.
    pub(crate) fn is_pushed(self) -> bool {
        Self::Legacy <= self
    }

    /// Whether this operator has pushed the value.
    pub(crate) fn is_written(self) -> bool {
        Self::Adopted <= self
    }
}

/// The source and the spec from which a pushed value was rendered.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Input {
    /// The name of the source Secret, or "" for a generator.
    pub(crate) secret: String,
    /// The resourceVersion of that Secret. It is empty for a generator, and in a receipt from a backup.
    pub(crate) version: String,
    /// The `metadata.generation` of the PushSecret, or 0 if another PushSecret has handed the value over.
    pub(crate) generation: i64,
}

/// The revocable credentials that a remote value may contain. Times are in seconds since 1970.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tokens {
    /// The names of their GeneratorStates.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) states: BTreeSet<String>,
    /// When the oldest and the newest of those were issued.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) issued: Option<[i64; 2]>,
    /// Set if the names are unknown. The value may then contain any credential that was issued up to this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) until: Option<i64>,
}

impl Tokens {
    pub(crate) fn has_names(&self) -> bool {
        !self.states.is_empty()
    }
}

/// Identifies a receipt. Its order keeps the receipts of one remote object adjacent.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    object: String,
    location: Option<Location>,
    store: String,
    id: String,
}

impl Receipt {
    pub(crate) fn new(store: &str, entry: &Entry, location: Option<Location>, ownership: Ownership) -> Self {
        Self {
            store: store.to_owned(),
            entry: entry.clone(),
            location,
            ownership,
            stale: false,
            input: None,
            tokens: None,
            generation: None,
            request: None,
            version: None,
            fingerprint: None,
            returned: None,
            identity: None,
            store_version: None,
            recognized: false,
            read_back: false,
            restated: None,
            earlier: BTreeMap::new(),
        }
    }

    pub(crate) fn key(&self) -> Key {
        Key {
            object: self.location.as_ref().map(|at| at.address.object.clone()).unwrap_or_default(),
            location: self.location.clone(),
            store: self.store.clone(),
            id: self.entry.id(),
        }
    }

    pub(crate) fn source_key(&self) -> &str {
        &self.entry.route.secret_key
    }

    pub(crate) fn remote_key(&self) -> &str {
        &self.entry.route.remote_ref.remote_key
    }

    pub(crate) fn overlaps(&self, location: &Location) -> bool {
        self.location.as_ref().is_some_and(|own| own.overlaps(location))
    }

    /// The name of the Secret that its value was made from, if that is recorded.
    pub(crate) fn source(&self) -> Option<&str> {
        self.input.as_ref().map(|input| input.secret.as_str())
    }

    /// Whether it comes from a backup, and no push has read its source since.
    pub(crate) fn is_restored(&self) -> bool {
        self.input.as_ref().is_some_and(|input| !input.secret.is_empty() && input.version.is_empty())
    }

    /// Whether this operator has written the value to a store whose versions cannot show a later edit.
    pub(crate) fn vouches(&self) -> bool {
        self.ownership.is_written() && self.version.is_none() && !self.is_restored()
    }

    /// The address, or the entry's key while that is unknown.
    pub(crate) fn describe(&self) -> String {
        self.location.as_ref().map_or_else(|| self.entry.id(), |at| at.address.to_string())
    }

    /// The bytes that this receipt takes in the status as an entry of its own.
    pub(crate) fn size(&self) -> usize {
        json!({self.entry.id(): encode_entry(&[self])}).to_string().len()
    }

    /// The receipt as JSON, without defaults. Its entry is left out too if that equals `holder`, the status entry
    /// whose metadata stores the receipt.
    fn encode(&self, holder: &Entry) -> Json {
        let mut json = json!(self);
        if let Json::Object(members) = &mut json {
            members.retain(|name, value| {
                !value.is_null() && *value != false && (name != "entry" || self.entry != *holder)
            });
        }
        json
    }

    fn decode(json: &Json, store: &str, holder: &Entry) -> Option<Self> {
        let mut members = json.as_object()?.clone();
        members.entry("entry").or_insert_with(|| json!(holder));
        Some(Self { store: store.to_owned(), ..serde_json::from_value(Json::Object(members)).ok()? })
    }
}

/// A receipt that was given up while its value stayed in the store. `coffer trace` reports such copies.
#[derive(Clone, PartialEq, Deserialize)]
struct Left {
    /// When the receipt was given up, in seconds since 1970.
    time: i64,
    receipt: Receipt,
}

/// All receipts of one PushSecret. A reconcile has several versions of it, so clones share their receipts.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Ledger {
    receipts: BTreeMap<Arc<Key>, Arc<Receipt>>,
    left: Vec<Left>,
}

impl Ledger {
    /// Reads the receipts from `status.syncedPushSecrets`. An entry without any, as ESO writes it, gets one with
    /// the ownership `legacy`.
    pub(crate) fn decode(listing: &Listing, legacy: Ownership) -> Self {
        let mut ledger = Self::default();
        for (store, entry) in listing.entries() {
            let Some(metadata) = entry.metadata.as_ref().filter(|it| it.get(RECORDS).is_some()) else {
                ledger.put(Receipt::new(store, &entry, None, legacy));
                continue;
            };

            let holder = without_receipts(&entry);
            let stored = metadata[RECORDS].as_array().into_iter().flatten();
            let receipts = Vec::from_iter(stored.filter_map(|it| Receipt::decode(it, store, &holder)));
            if receipts.is_empty() {
                // Receipts that cannot be read permit nothing without an inspection.
                ledger.put(Receipt::new(store, &holder, None, Ownership::Uncertain));
            }
            receipts.into_iter().for_each(|receipt| ledger.put(receipt));
            ledger.left.extend(Vec::<Left>::deserialize(&metadata[SHELF]).unwrap_or_default());
        }
        ledger
    }

    /// The value of `status.syncedPushSecrets`. The receipts that were given up are included only if they fit.
    pub(crate) fn encode(&self) -> Listing {
        let mut listing = self.encode_unless(|_| false);
        let Some(free_bytes) = SIZE_LIMIT.checked_sub(listing.size()) else {
            // A status from ESO may be too large to take a receipt for each entry.
            return self.encode_unless(|it| matches!(it.ownership, Ownership::Legacy | Ownership::Inherited));
        };

        if self.left.is_empty() {
            return listing;
        }

        let encode = |Left { time, receipt }: &Left| {
            let mut encoded = receipt.encode(&receipt.entry);
            encoded["entry"] = json!(receipt.entry);
            json!({"time": time, "receipt": encoded})
        };
        let size = 1 + self.left.iter().map(|it| encode(it).to_string().len() + 1).sum::<usize>();
        let has_receipts =
            |entry: &Entry| entry.metadata.as_ref().is_some_and(|it| it.get(RECORDS).is_some());
        let holder =
            listing.entries().find(|(_, it)| has_receipts(it)).map(|(store, it)| (store.to_owned(), it));
        if let Some((store, mut entry)) = holder.filter(|_| size <= free_bytes) {
            entry.metadata.get_or_insert_default()[SHELF] = self.left.iter().map(encode).collect();
            listing.put(&store, entry);
        }
        listing
    }

    /// Encodes the receipts in the metadata of their status entries. A single current receipt that `stays_bare` becomes
    /// a plain entry instead, as ESO writes it.
    fn encode_unless(&self, stays_bare: impl Fn(&Receipt) -> bool) -> Listing {
        let mut groups = BTreeMap::<(&str, String), Vec<&Receipt>>::new();
        for receipt in self.receipts() {
            groups.entry((&receipt.store, self.holder(receipt).entry.id())).or_default().push(receipt);
        }
        let mut listing = Listing::default();
        for ((store, _), mut receipts) in groups {
            receipts.sort_by_key(|receipt| receipt.stale);
            let is_bare = |it: &Receipt| *it == Receipt::new(store, &it.entry, None, Ownership::Legacy);
            let entry = match receipts[..] {
                [only] if is_bare(only) || !only.stale && stays_bare(only) => only.entry.clone(),
                _ => encode_entry(&receipts),
            };
            listing.put(store, entry);
        }
        listing
    }

    /// The receipt under whose status entry `receipt` is stored. ESO deletes every listed key that it does not want, so
    /// a receipt that the spec no longer wants moves under a current entry that it overlaps.
    fn holder<'a>(&'a self, receipt: &'a Receipt) -> &'a Receipt {
        let Some(at) = receipt.location.as_ref().filter(|_| receipt.stale) else { return receipt };
        self.near(at).find(|it| !it.stale && it.store == receipt.store && it.overlaps(at)).unwrap_or(receipt)
    }

    /// The bytes that are left in the status for new receipts.
    pub(crate) fn free_bytes(&self) -> usize {
        SIZE_LIMIT.saturating_sub(self.receipts().map(Receipt::size).sum())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.receipts.is_empty()
    }

    pub(crate) fn receipts(&self) -> impl Iterator<Item = &Receipt> {
        self.receipts.values().map(Arc::as_ref)
    }

    /// The receipts of the addresses that the last complete push wanted, or a later one.
    pub(crate) fn current(&self) -> impl Iterator<Item = &Receipt> {
        self.receipts().filter(|receipt| !receipt.stale)
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Receipt> {
        self.receipts.get(key).map(Arc::as_ref)
    }

    /// The newest set of generated values that the PushSecret has pushed to an address that it still wants.
    pub(crate) fn generation(&self) -> Option<&GenerationStamp> {
        self.current().filter_map(|it| it.generation.as_ref()).max_by_key(|it| (it.id, it.since))
    }

    /// The written value that expires first, and when.
    pub(crate) fn expiry(&self) -> Option<(&Receipt, Timestamp)> {
        let written = self.current().filter(|it| Ownership::Intended <= it.ownership);
        let expiring = written
            .filter_map(|it| Some((it, Timestamp::from_second(it.generation.as_ref()?.expires?).ok()?)));
        expiring.min_by_key(|(_, time)| *time)
    }

    /// The receipts whose remote object has the name of that at `location`, in any backend.
    pub(crate) fn near(&self, location: &Location) -> impl Iterator<Item = &Receipt> + use<'_> {
        let object = location.address.object.clone();
        let from = self.receipts.range::<Key, _>(Key { object: object.clone(), ..Key::default() }..);
        from.take_while(move |(key, _)| key.object == object).map(|(_, receipt)| &**receipt)
    }

    /// The receipt with the strongest ownership of `location`, preferably through `store`. One for a whole secret
    /// covers its properties.
    pub(crate) fn best(&self, store: &str, location: &Location) -> Option<&Receipt> {
        let covering = self.near(location).filter(|receipt| {
            receipt
                .location
                .as_ref()
                .is_some_and(|at| at == location || receipt.ownership.is_pushed() && at.encloses(location))
        });
        covering.max_by_key(|it| (it.ownership, it.store == store, !it.stale))
    }

    /// Replaces the digest of the manifest that an `earlier` release has put into the receipts with the `present` one,
    /// so that an upgrade causes no push under an interval of 0.
    pub(super) fn rename_request(&mut self, earlier: &str, present: &str) {
        for receipt in self.receipts.values_mut().filter(|it| it.request.as_deref() == Some(earlier)) {
            Arc::make_mut(receipt).request = Some(present.to_owned());
        }
    }

    /// Adds or replaces a receipt.
    pub(crate) fn put(&mut self, receipt: Receipt) {
        self.left.retain(|it| it.receipt.location != receipt.location);
        let key = receipt.key();
        if self.get(&key) != Some(&receipt) {
            self.receipts.insert(Arc::new(key), Arc::new(receipt));
        }
    }

    /// Gives `receipt` another address, unless a receipt there has a claim that is as strong.
    pub(crate) fn relocate(&mut self, receipt: &Receipt, location: Location) {
        let located = Receipt { location: Some(location), ..receipt.clone() };
        self.remove(receipt);
        if self.get(&located.key()).is_none_or(|known| known.ownership < located.ownership) {
            self.put(located);
        }
    }

    pub(crate) fn remove(&mut self, receipt: &Receipt) {
        self.receipts.remove(&receipt.key());
    }

    /// Gives `receipt` up, although its value stays in the store.
    pub(crate) fn leave(&mut self, receipt: &Receipt, now: Timestamp) {
        self.remove(receipt);
        if receipt.ownership.is_pushed() {
            let receipt = Receipt { store: String::new(), stale: false, ..receipt.clone() };
            self.left.push(Left { time: now.as_second(), receipt });
        }
    }

    /// The receipt that was recently given up at `location`, for instance because of a typo that has now been undone.
    /// The result does not count the value as unchanged, because no push has checked it since.
    pub(crate) fn left_at(&self, location: &Location) -> Option<Receipt> {
        let left =
            self.left.iter().map(|it| &it.receipt).rfind(|it| it.location.as_ref() == Some(location))?;
        Some(Receipt {
            version: Some(left.version.clone().unwrap_or_default()),
            request: None,
            ..left.clone()
        })
    }

    pub(crate) fn expire_left(&mut self, now: Timestamp) {
        self.left.retain(|it| now.as_second().abs_diff(it.time) < LEFT_SECONDS);
    }

    /// Applies the changes from `base` to `new`, without weakening a receipt that was handed over since `base`.
    pub(crate) fn merge(&mut self, base: &Self, new: &Self) {
        for key in BTreeSet::from_iter(base.receipts.keys().chain(new.receipts.keys())) {
            let [theirs, before, ours] = [&*self, base, new].map(|it| it.get(key).map(|it| it.ownership));
            match new.receipts.get(key) {
                receipt if receipt == base.receipts.get(key) || theirs != before && ours < theirs => {}
                Some(receipt) => drop(self.receipts.insert(key.clone(), receipt.clone())),
                None => drop(self.receipts.remove(key)),
            }
        }
        self.left.clone_from(&new.left);
    }
}

/// The entry of the first receipt, with all of them in its metadata.
fn encode_entry(receipts: &[&Receipt]) -> Entry {
    let mut holder = without_receipts(&receipts[0].entry);
    let stored = Json::from_iter(receipts.iter().map(|receipt| receipt.encode(&holder)));
    holder.metadata.get_or_insert_with(|| json!({}))[RECORDS] = stored;
    holder
}

/// `entry` without the receipts in its metadata. Metadata that would be empty is removed.
fn without_receipts(entry: &Entry) -> Entry {
    let mut members = entry.metadata.as_ref().and_then(Json::as_object).cloned().unwrap_or_default();
    members.retain(|name, _| name != RECORDS && name != SHELF);
    entry.with_metadata((!members.is_empty()).then_some(Json::Object(members)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_of_a_ledger_hold_each_receipt_once() {
        let receipt = |index: usize| {
            let entry = json!({"match": {"remoteRef": {"remoteKey": index.to_string()}}});
            Receipt::new("SecretStore/s", &Entry::deserialize(entry).unwrap(), None, Ownership::Created)
        };
        let mut base = Ledger::default();
        (0..1000).for_each(|index| base.put(receipt(index)));
        let mut new = base.clone();
        (0..1500).for_each(|index| new.put(receipt(index)));
        let mut merged = base.clone();
        merged.merge(&base, &new);

        assert!(merged == new);
        let held = [&base, &new, &merged].into_iter().flat_map(Ledger::receipts).map(std::ptr::from_ref);
        assert_eq!(BTreeSet::from_iter(held).len(), 1500);
    }
}
