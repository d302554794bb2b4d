//! Keeps a PersistentVolume off the target unless its claim is there to stay.
//!
//! The Standby's controller would otherwise reclaim storage that the Active uses, or give it to another claim.
//! Removing a volume from etcd reclaims nothing, so a volume leaves before its claim does.

mod stored;

use std::collections::HashSet;

use bytes::Bytes;
use coffer_store::kv::{KeyValue, RangeRequest};
use prost::Message;
use serde::de::DeserializeOwned;

use super::batch::Change;
use super::diff::Entry;
use super::gate::Gate;
use super::object::Metadata;
use super::withheld::Waiting;
use super::writer::Writer;
use super::{Error, Link, Side, printable};
use stored::{Claim, Object, Volume};

const VOLUMES: &str = "persistentvolumes/";
const CLAIMS: &str = "persistentvolumeclaims/";
const NAMESPACES: &str = "namespaces/";
/// How many volumes are read from the target in one request.
const PAGE: i64 = 500;

pub(super) fn is_volume(link: &Link, key: &[u8]) -> bool {
    below(link, key, VOLUMES).is_some()
}

/// Returns the rest of the key, such as `NAMESPACE/NAME`, if it belongs to `resource`.
fn below<'k>(link: &Link, key: &'k [u8], resource: &str) -> Option<&'k str> {
    str::from_utf8(key.strip_prefix(link.root.as_bytes())?.strip_prefix(resource.as_bytes())?).ok()
}

fn claim_key(link: &Link, claim: &Claim) -> Bytes {
    link.key(&format!("{CLAIMS}{}/{}", claim.namespace, claim.name))
}

/// Whether only one site has this volume, for a claim that only a Pod owns. Each site creates its own.
pub(super) async fn is_ephemeral(link: &Link, gate: &Gate, entry: &Entry) -> Result<bool, Error> {
    let (side, item) = match entry {
        Entry::Missed(item) if is_volume(link, &item.key) => (Side::Source, item),
        Entry::Surplus(item) if is_volume(link, &item.key) => (Side::Target, item),
        _ => return Ok(false),
    };
    let volume = parse::<Volume>(link, gate, &item.key, &item.value);
    serves_pod(link, gate, side, volume.as_ref()).await
}

/// Whether the volume is bound to a claim of `side` that only Pods own.
async fn serves_pod(link: &Link, gate: &Gate, side: Side, volume: Option<&Volume>) -> Result<bool, Error> {
    let Some(wanted) = volume.and_then(Volume::claim) else { return Ok(false) };
    let Some(item) = link.get(side, claim_key(link, wanted)).await? else { return Ok(false) };
    let claim = parse::<Object>(link, gate, &item.key, &item.value);
    Ok(claim.is_some_and(|claim| claim.metadata.uid == wanted.uid && claim.metadata.is_owned_by_pods()))
}

/// Parses a stored value, after decrypting it if the Standby's configuration is available.
fn parse<T>(link: &Link, gate: &Gate, key: &[u8], value: &[u8]) -> Option<T>
where
    T: Message + Default + DeserializeOwned,
{
    let plain = gate.decrypt(link, key, value);
    stored::parse(plain.as_ref().map_or(value, |plain| plain.expose()))
}

/// Adjusts the replicator's transactions so that the Standby never has a PersistentVolume without its claim. Its
/// controller would otherwise reclaim storage that the Active uses.
pub(super) struct VolumeGuard<'a> {
    writer: &'a Writer<'a>,
}

impl<'a> VolumeGuard<'a> {
    pub(super) fn new(writer: &'a Writer<'a>) -> Self {
        Self { writer }
    }

    /// Adjusts a batch so that the Standby never has a PersistentVolume without its claim, which would make it reclaim
    /// storage that the Active uses. The write of such a volume becomes a deletion.
    ///
    /// Volumes whose claims the changes take away are removed from the target before this returns.
    pub(super) async fn screen(&self, received: &[Change]) -> Result<Vec<Change>, Error> {
        let Writer { link, replicator, .. } = self.writer;

        // `leaving` collects the keys of the claims and namespaces that are deleted or replaced.
        let mut changes = Vec::with_capacity(received.len());
        let mut leaving = HashSet::new();
        for change in received {
            // Drop a change that would delete or replace the ephemeral claim of one of the Standby's own Pods.
            if self.hits_ephemeral_claim(change).await? && !leaving.contains(&change.key) {
                continue;
            }
            if self.takes_claims_away(change).await? {
                leaving.insert(change.key.clone());
            }
            changes.push(change.clone());
        }

        let is_leaving = |claim: &Claim| {
            leaving.contains(&claim_key(link, claim))
                || leaving.contains(&link.key(&format!("{NAMESPACES}{}", claim.namespace)))
        };
        // A volume is removed before its claim. Removing it from etcd reclaims nothing.
        if !leaving.is_empty() {
            for (key, volume) in self.unreleased_on_target().await? {
                if volume.claim().is_some_and(is_leaving) {
                    self.evict(key).await?;
                }
            }
        }

        // An arriving volume whose claim is absent or leaving is set aside until the claim is there.
        for change in changes.iter_mut().filter(|change| is_volume(link, &change.key)) {
            replicator.withheld.lock().volumes.remove(&change.key);
            let Some(value) = &change.value else { continue };
            let volume = self.parse::<Volume>(&change.key, value).await?;
            if volume.as_ref().and_then(Volume::claim).is_some_and(is_leaving)
                || !self.is_safe(volume.as_ref()).await?
            {
                self.withhold(change, volume.as_ref()).await?;
                change.value = None;
            }
        }
        Ok(changes)
    }

    /// Writes the PersistentVolumes that were set aside, if the Standby now has their claims: those whose claims are
    /// among `written`, or all with `None`.
    pub(super) async fn admit(&self, written: Option<&[Change]>) -> Result<(), Error> {
        let Writer { link, replicator, .. } = self.writer;
        let claims = written.map(|changes| {
            let keys = changes.iter().map(|change| &change.key);
            keys.filter(|key| below(link, key, CLAIMS).is_some()).collect::<HashSet<_>>()
        });
        if claims.as_ref().is_some_and(HashSet::is_empty) {
            return Ok(());
        }

        let is_due = |waiting: &&Waiting| {
            claims
                .as_ref()
                .is_none_or(|claims| waiting.claim.as_ref().is_some_and(|key| claims.contains(key)))
        };
        let due: Vec<_> = replicator.withheld.lock().volumes.values().filter(is_due).cloned().collect();
        for Waiting { change, .. } in due {
            let volume = self.parse(&change.key, change.value.as_deref().unwrap_or_default()).await?;
            if self.is_safe(volume.as_ref()).await? {
                self.writer.store(vec![change.clone()], None).await?;
                replicator.withheld.lock().volumes.remove(&change.key);
            }
        }
        Ok(())
    }

    /// Removes the source's volumes that an earlier run left on the target without their claims.
    pub(super) async fn sweep(&self, was_replicated: impl Fn(&[u8]) -> bool) -> Result<(), Error> {
        for (key, volume) in self.unreleased_on_target().await? {
            if was_replicated(&key)
                && !self.is_safe(Some(&volume)).await?
                && self.is_copy_of_source(&key, &volume).await?
            {
                self.evict(key).await?;
            }
        }
        Ok(())
    }

    /// Whether the source has a volume with this key and the same UID.
    async fn is_copy_of_source(&self, key: &Bytes, volume: &Volume) -> Result<bool, Error> {
        let original = self.metadata(Side::Source, key.clone()).await?;
        Ok(original.is_some_and(|original| original.uid == volume.metadata.uid))
    }

    /// Whether the change would delete the claim of one of the target's Pods, or replace it with that of a source Pod.
    async fn hits_ephemeral_claim(&self, change: &Change) -> Result<bool, Error> {
        if below(self.writer.link, &change.key, CLAIMS).is_none() {
            return Ok(false);
        }
        let own = self.metadata(Side::Target, change.key.clone()).await?;
        let Some(own) = own.filter(Metadata::is_owned_by_pods) else { return Ok(false) };
        let Some(value) = &change.value else { return Ok(true) };
        let new = self.parse::<Object>(&change.key, value).await?;
        Ok(new.is_some_and(|new| new.metadata.is_owned_by_pods() && new.metadata.uid != own.uid))
    }

    /// Whether the change deletes or replaces a claim, or makes the Standby delete a claim or a namespace. The bound
    /// volumes must then be removed first.
    async fn takes_claims_away(&self, change: &Change) -> Result<bool, Error> {
        let link = self.writer.link;
        let claim = below(link, &change.key, CLAIMS);
        if claim.is_none() && below(link, &change.key, NAMESPACES).is_none() {
            return Ok(false);
        }
        let Some(value) = &change.value else { return Ok(true) };

        let new = self.parse::<Object>(&change.key, value).await?.map(|object| object.metadata);
        let Some((namespace, _)) = claim.and_then(|path| path.split_once('/')) else {
            return Ok(new.is_some_and(|namespace| namespace.deletion_timestamp.is_some()));
        };
        Ok(match (self.metadata(Side::Target, change.key.clone()).await?, new) {
            (None, _) => false,
            (Some(old), Some(new)) if old.uid == new.uid => !self.stays(namespace, &new).await?,
            (Some(_), _) => true,
        })
    }

    /// Whether the target may have the volume: it is already released, or its claim is there and will stay.
    async fn is_safe(&self, volume: Option<&Volume>) -> Result<bool, Error> {
        let Some(volume) = volume else { return Ok(false) };
        let Some(wanted) = volume.claim() else { return Ok(volume.is_released()) };
        let link = self.writer.link;
        let claim = self.metadata(Side::Target, claim_key(link, wanted)).await?;
        let Some(claim) = claim.filter(|claim| claim.uid == wanted.uid) else { return Ok(false) };

        let namespace =
            self.metadata(Side::Target, link.key(&format!("{NAMESPACES}{}", wanted.namespace))).await?;
        Ok(namespace.is_none_or(|namespace| namespace.deletion_timestamp.is_none())
            && self.stays(&wanted.namespace, &claim).await?)
    }

    /// Whether the Standby will keep the PersistentVolumeClaim. No Pod protects it there, so if it names owners, one of
    /// them must exist.
    async fn stays(&self, namespace: &str, claim: &Metadata) -> Result<bool, Error> {
        if claim.deletion_timestamp.is_some() {
            return Ok(false);
        }
        for owner in &claim.owner_references {
            for path in owner.paths(namespace) {
                let found = self.metadata(Side::Target, self.writer.link.key(&path)).await?;
                if found.is_some_and(|found| found.uid == owner.uid) {
                    return Ok(true);
                }
            }
        }
        Ok(claim.owner_references.is_empty())
    }

    /// Deletes a volume from the target. If the source still has it, it waits to be written again.
    async fn evict(&self, key: Bytes) -> Result<(), Error> {
        tracing::warn!("removing {} from the target, where it would have no claim", printable(&key));
        if self.writer.rules.copies(&key)
            && let Some(item) = self.writer.link.get(Side::Source, key.clone()).await?
        {
            let volume = self.parse(&key, &item.value).await?;
            self.withhold(&Change::put(item), volume.as_ref()).await?;
        }
        self.writer.store(vec![Change { key, value: None, revision: 0 }], None).await
    }

    /// Puts a volume on the list of those that wait for their claims.
    async fn withhold(&self, change: &Change, volume: Option<&Volume>) -> Result<(), Error> {
        let claim = volume.and_then(Volume::claim).map(|claim| claim_key(self.writer.link, claim));
        // A volume without a replicated claim would wait forever. The check reports it as an omission instead.
        if volume.is_some_and(Volume::is_unbound)
            || claim.as_ref().is_some_and(|key| !self.writer.rules.copies(key))
        {
            return Ok(());
        }

        let gate = self.writer.gate().await?;
        let ephemeral = serves_pod(self.writer.link, &gate, Side::Source, volume).await?;
        let change = change.detached();
        let waiting = Waiting { change, claim, ephemeral };
        self.writer.replicator.withheld.lock().volumes.insert(waiting.change.key.clone(), waiting);
        Ok(())
    }

    /// Reads the target's volumes whose phase is neither Released nor Failed, with their keys.
    async fn unreleased_on_target(&self) -> Result<Vec<(Bytes, Volume)>, Error> {
        let mut span = self.writer.rules.span(VOLUMES);
        let mut found = Vec::new();
        loop {
            let request = RangeRequest {
                start: span.start,
                end: span.end.clone(),
                limit: PAGE,
                ..RangeRequest::default()
            };
            let page = self.writer.link.range(Side::Target, request).await?;
            for KeyValue { key, value, .. } in &page.items {
                let volume = self.parse::<Volume>(key, value).await?.filter(|volume| !volume.is_released());
                found.extend(volume.map(|volume| (Bytes::copy_from_slice(key), volume)));
            }
            let Some(last) = page.items.last().filter(|_| page.more) else { return Ok(found) };
            span.start = [&last.key[..], &[0]].concat().into();
        }
    }

    async fn metadata(&self, side: Side, key: Bytes) -> Result<Option<Metadata>, Error> {
        let Some(item) = self.writer.link.get(side, key).await? else { return Ok(None) };
        Ok(self.parse::<Object>(&item.key, &item.value).await?.map(|object| object.metadata))
    }

    async fn parse<T>(&self, key: &[u8], value: &[u8]) -> Result<Option<T>, Error>
    where
        T: Message + Default + DeserializeOwned,
    {
        let gate = self.writer.gate().await?;
        Ok(parse(self.writer.link, &gate, key, value))
    }
}
