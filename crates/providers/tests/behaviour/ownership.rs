//! The part of the suite that tests every writer beside foreign secrets and properties.

use std::sync::atomic::{AtomicUsize, Ordering};

use coffer_providers::contract::{
    Address, Clients, FailureKind, Found, Leftover, ProviderError, Receipt, RemoteKey, SourceSecret,
};

use super::{MIN_CREDENTIAL_LENGTH, Suite, VALUE};
use crate::subject::Feature;
use crate::world::{Entry, text};

const OURS: &[u8] = b"canary-ours";
/// Two fields that every subject can store, including those with a fixed template.
pub(super) const PROPERTIES: [&str; 2] = ["data", "password"];

impl Suite<'_> {
    pub(super) async fn only_what_was_delivered_is_retracted(&self) {
        let clients = self.open().await;
        self.a_foreign_secret_is_recognized(&clients).await;
        self.a_receipt_removes_its_own_value(&clients).await;
        self.an_empty_value_is_not_taken_for_another(&clients).await;
        if self.can_retract() {
            self.a_version_shows_a_later_write(&clients).await;
            self.a_successor_is_told_from_the_secret_that_was_written(&clients).await;
            self.a_move_destroys_no_earlier_version(&clients).await;
            self.a_property_is_retracted_alone(&clients).await;
            self.moved_properties_stay_or_go_together(&clients).await;
            self.a_foreign_property_is_kept(&clients).await;
        }
        assert_eq!(self.subject.stored("existing").as_deref(), Some(VALUE));
    }

    async fn a_foreign_secret_is_recognized(&self, clients: &Clients) {
        let entry = self.entry(clients, "existing");
        assert_eq!(entry.inspect(OURS).await, Ok(Found::Foreign));
        assert_eq!(entry.writer.inspect(&entry.push(&SourceSecret::default())).await, Ok(Found::Foreign));
        self.under_each_fault("inspect", async || entry.inspect(OURS).await).await;
        if self.has(Feature::Ownership)
            && matches!(self.subject.key(), "aws" | "azurekv" | "gcpsm" | "vault" | "openBao")
        {
            assert_eq!(entry.writer.delete_at(&entry.destination).await, Ok(Some(Leftover::Unmarked)));
            let error = entry.deliver(OURS).await.unwrap_err().to_string();
            assert!(error.contains("existing\" over, add managed-by=external-secrets"), "{error}");
        }
    }

    async fn a_receipt_removes_its_own_value(&self, clients: &Clients) {
        let name = &self.new_name();
        let entry = self.entry(clients, name);
        let address = entry.address().await.unwrap();
        self.assert_is_resolved_and_public(&address);
        assert!(!address.overlaps(&self.entry(clients, "existing").address().await.unwrap()), "{address}");
        assert_eq!(entry.inspect(OURS).await, Ok(Found::Absent));

        let receipt = entry.deliver(OURS).await.unwrap();
        assert_eq!(receipt.address, address);
        assert_eq!(self.entry(&self.open().await, name).address().await.unwrap(), address);
        let found = [entry.inspect(OURS).await.unwrap(), entry.inspect(b"canary-other").await.unwrap()];
        match found {
            [Found::Marked { equal: true }, Found::Marked { equal: false }] => {}
            [Found::Equal, Found::Foreign] if !self.has(Feature::Ownership) => {}
            [Found::Foreign, Found::Foreign] if self.has(Feature::Opaque) => {}
            _ => panic!("the pushed value and another one are {found:?}"),
        }
        // A webhook's templates and the permissions in Devolutions Server decide whether a read returns what was pushed.
        let recognizes = !self.has(Feature::Opaque) && !["webhook", "dvls"].contains(&self.subject.key());
        assert_eq!(entry.writer.recognizes_values(), recognizes, "{}", self.subject.key());

        let mut elsewhere = [address.clone(), address.clone(), address];
        elsewhere[0].backend.push('2');
        elsewhere[1].object.push('2');
        elsewhere[2].part.push('2');
        for address in elsewhere {
            let error = entry.writer.retract(&Receipt::new(address, entry.destination.clone())).await;
            assert!(error.unwrap_err().to_string().contains("the store now leads to"));
        }
        assert_eq!(self.subject.stored(name).as_deref(), Some(OURS));

        // A crash can repeat a retraction.
        for _ in 0..2 {
            let result = entry.writer.retract(&receipt).await;
            assert!(result == Ok(None) || !self.can_retract(), "{result:?}");
            assert_eq!(self.subject.stored(name).as_deref(), (!self.can_retract()).then_some(OURS));
        }
    }

    /// The operator would block every later push of it, unless the store is write-only.
    async fn an_empty_value_is_not_taken_for_another(&self, clients: &Clients) {
        let entry = self.entry(clients, &self.new_name());
        let is_stored = entry.deliver(b"").await.is_ok();
        match entry.inspect(b"").await.unwrap() {
            Found::Absent => {}
            Found::Equal | Found::Marked { equal: true } if is_stored => {}
            Found::Foreign if self.subject.key() == "github" => {}
            found => panic!("{}: an empty value is {found:?}", self.subject.key()),
        }
    }

    async fn a_version_shows_a_later_write(&self, clients: &Clients) {
        let entry = self.entry(clients, &self.new_name());
        let Some(prefix) = entry.writer.version_prefix() else {
            return assert!(!matches!(self.subject.key(), "ovh" | "scaleway"), "the store has versions");
        };
        let key = &entry.destination.remote.key;
        let fetch = async |version: String| {
            clients.reader.fetch(&RemoteKey { key: key.clone(), version, metadata: false }).await
        };
        let receipt = entry.deliver(OURS).await.unwrap();
        let written = clients.reader.current_version(key).await.unwrap().unwrap();
        let first = fetch(String::new()).await.unwrap();
        assert_eq!(first.version, written);
        entry.deliver(b"canary-later").await.unwrap();
        assert_ne!(fetch(String::new()).await.unwrap().version, written);
        let earlier = fetch(format!("{prefix}{written}")).await;
        if ["scaleway", "kubernetes"].contains(&self.subject.key()) {
            // Scaleway's push has disabled it, and Kubernetes keeps none. A transient error would hold the deletion.
            assert!(
                matches!(earlier, Err(ProviderError { kind: FailureKind::Config, .. })),
                "{:?}",
                earlier.err()
            );
        } else {
            let earlier = earlier.unwrap();
            assert!(earlier.version == written && earlier.content == first.content);
        }
        entry.writer.retract(&receipt).await.unwrap();
        // A transient error would hold a repeated deletion. Secrets Manager rejects a read in its recovery window.
        let gone = fetch(String::new()).await.err();
        assert!(
            matches!(
                gone,
                Some(
                    ProviderError { kind: FailureKind::NotFound, .. }
                        | ProviderError { kind: FailureKind::Config, .. }
                )
            ),
            "{gone:?}"
        );
        assert_eq!(entry.inspect(OURS).await, Ok(Found::Absent));
    }

    /// Most stores number versions from 1 again.
    async fn a_successor_is_told_from_the_secret_that_was_written(&self, clients: &Clients) {
        let entry = self.entry(clients, &self.new_name());
        // Azure's versions are random, and a deleted name stays taken.
        if entry.writer.version_prefix().is_none() || self.subject.key() == "azurekv" {
            return;
        }
        let mut states = Vec::new();
        for value in [OURS, b"canary-theirs"] {
            let receipt = entry.deliver(value).await.unwrap();
            let identity = entry.writer.identity(&entry.destination).await.unwrap();
            assert!(identity.is_some(), "{}", self.subject.key());
            let version = clients.reader.current_version(&entry.destination.remote.key).await.unwrap();
            states.push((identity.clone(), version));
            entry.deliver(b"canary-later").await.unwrap();
            assert_eq!(entry.writer.identity(&entry.destination).await.unwrap(), identity);
            entry.writer.retract(&receipt).await.unwrap();
        }
        assert_ne!(states[0], states[1], "{}", self.subject.key());
    }

    async fn a_move_destroys_no_earlier_version(&self, clients: &Clients) {
        for values in [&[OURS][..], &[OURS, b"canary-later"]] {
            let entry = self.entry(clients, &self.new_name());
            let (Some(prefix), key) = (entry.writer.version_prefix(), &entry.destination.remote.key) else {
                return;
            };
            let mut receipt = entry.deliver(values[0]).await.unwrap();
            let first = clients.reader.current_version(key).await.unwrap().unwrap();
            for value in &values[1..] {
                entry.deliver(value).await.unwrap();
            }
            receipt.moved = true;
            // Azure and Secrets Manager can recover a deleted secret, and Kubernetes has no history.
            let expected = match self.subject.key() {
                _ if values.len() == 1 => None,
                "vault" | "openBao" | "gcpsm" | "aws" | "ovh" | "scaleway" if first == "1" => {
                    Some(Leftover::Irrecoverable)
                }
                _ => None,
            };
            assert_eq!(entry.writer.retract(&receipt).await, Ok(expected));
            let is_absent = entry.inspect(OURS).await == Ok(Found::Absent);
            assert_eq!(is_absent, expected.is_none());
            let earlier =
                RemoteKey { key: key.clone(), version: format!("{prefix}{first}"), metadata: false };
            let is_readable = expected.is_some() && self.subject.key() != "scaleway";
            assert_eq!(clients.reader.fetch(&earlier).await.is_ok(), is_readable);
        }
    }

    async fn a_property_is_retracted_alone(&self, clients: &Clients) {
        let name = self.new_name();
        let [first, second] = PROPERTIES.map(|property| self.property(clients, &name, property));
        let receipts = [first.deliver(b"canary-first").await.unwrap(), second.deliver(OURS).await.unwrap()];
        if receipts[0].address.overlaps(&receipts[1].address) {
            assert_eq!(receipts[0].address, receipts[1].address, "the store ignores the property");
            let is_rejected = first.writer.check_property(PROPERTIES[0]).is_err();
            assert!(is_rejected || self.subject.key() == "fake", "the store ignores the property silently");
            return;
        }
        assert_eq!(first.writer.check_property(PROPERTIES[0]), Ok(()));
        let is_intact = |found| matches!(found, Ok(Found::Equal | Found::Marked { equal: true }));
        assert!(is_intact(first.inspect(b"canary-first").await), "a push keeps other properties");
        first.writer.retract(&receipts[0]).await.unwrap();
        assert_eq!(first.inspect(b"canary-first").await, Ok(Found::Absent));
        assert!(is_intact(second.inspect(OURS).await), "a retraction keeps other properties");
        second.writer.retract(&receipts[1]).await.unwrap();
        assert_eq!(second.inspect(OURS).await, Ok(Found::Absent));
    }

    async fn moved_properties_stay_or_go_together(&self, clients: &Clients) {
        let name = self.new_name();
        let entries = PROPERTIES.map(|property| self.property(clients, &name, property));
        let (writer, key) = (&entries[0].writer, &entries[0].destination.remote.key);
        let mut receipts = [entries[0].deliver(OURS).await.unwrap(), entries[1].deliver(OURS).await.unwrap()];
        if receipts[0].address.overlaps(&receipts[1].address) {
            return;
        }
        receipts.iter_mut().for_each(|receipt| receipt.moved = true);
        assert_eq!(writer.keeps_last_of(key, &[PROPERTIES[0], "absent"]).await, Ok(false));
        let stays = writer.keeps_last_of(key, &PROPERTIES).await.unwrap();
        assert_eq!(writer.retract_properties(&receipts).await, Ok(stays.then_some(Leftover::Irrecoverable)));
        assert_eq!(entries[0].inspect(OURS).await != Ok(Found::Absent), stays && writer.joins_properties());
        assert_eq!(entries[1].inspect(OURS).await != Ok(Found::Absent), stays);
    }

    async fn a_foreign_property_is_kept(&self, clients: &Clients) {
        let name = &self.new_name();
        self.subject.seed(name, VALUE);
        let entry = self.property(clients, name, PROPERTIES[0]);
        if entry.inspect(OURS).await.unwrap() == Found::Absent {
            let left = (self.subject.key() == "akeyless").then_some(Leftover::Untagged);
            match entry.deliver(OURS).await {
                Ok(receipt) => assert_eq!(entry.writer.retract(&receipt).await, Ok(left)),
                Err(error) => assert!(self.has(Feature::Ownership), "{error}"),
            }
        }
        assert_eq!(self.subject.stored(name).as_deref(), Some(VALUE));
    }

    fn assert_is_resolved_and_public(&self, address: &Address) {
        assert_ne!(address.backend, "", "the writer keeps the default `address_of`");
        let stored = serde_json::to_string(address).unwrap();
        for value in self.world.cluster.secrets.lock().values().flat_map(|secret| secret.values()) {
            assert!(
                value.len() < MIN_CREDENTIAL_LENGTH || !stored.contains(&text(value)),
                "{}",
                self.subject.key()
            );
        }
    }

    pub(super) fn can_retract(&self) -> bool {
        self.has(Feature::Delete) || self.has(Feature::Retract)
    }

    /// Some subjects run the suite twice on one server.
    pub(super) fn new_name(&self) -> String {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("owned{:04}", COUNT.fetch_add(1, Ordering::Relaxed));
        self.subject.prepare_push(&name);
        name
    }

    pub(super) fn entry(&self, clients: &Clients, name: &str) -> Entry {
        let remote = self.subject.destination(name);
        let mut entry = Entry::new(clients, &remote.key, &remote.property);
        entry.destination.metadata = self.subject.metadata(name);
        entry
    }

    fn property(&self, clients: &Clients, name: &str, property: &str) -> Entry {
        let mut entry = self.entry(clients, name);
        property.clone_into(&mut entry.destination.remote.property);
        entry
    }
}
