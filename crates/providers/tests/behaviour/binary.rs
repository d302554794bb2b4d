//! The part of the suite that pushes bytes that are not UTF-8 through every writer.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{Clients, FailureKind, Found, ProviderError, PushRef};

use super::Suite;
use super::ownership::PROPERTIES;
use crate::subject::Feature;
use crate::world::{remote_ref, source};

const BINARY: &[u8] = b"canary\xfe\xed";
/// The key of the source, and what a lossy conversion stores for it.
const ALTERED: [(&str, &str); 2] =
    [("value", "canary\u{fffd}\u{fffd}"), ("", r#"{"value":"canary\ufffd\ufffd"}"#)];

impl Suite<'_> {
    pub(super) async fn pushed_bytes_are_never_altered(&self) {
        let clients = self.open().await;
        let stored = self.is_stored_or_rejected(&clients, "value", None).await;
        assert!(stored || !self.has(Feature::Binary), "the store can hold any bytes");
        for (secret_key, property) in [("value", PROPERTIES[0]), ("", ""), ("", PROPERTIES[0])] {
            self.is_stored_or_rejected(&clients, secret_key, Some(property)).await;
        }
        self.an_altered_value_differs_and_is_retracted(&clients).await;
    }

    /// Returns whether the store accepted the push.
    async fn is_stored_or_rejected(
        &self,
        clients: &Clients,
        secret_key: &str,
        property: Option<&str>,
    ) -> bool {
        let (name, case) = (&self.new_name(), format!("key {secret_key:?}, property {property:?}"));
        let mut entry = self.entry(clients, name);
        secret_key.clone_into(&mut entry.destination.secret_key);
        if let Some(property) = property {
            property.clone_into(&mut entry.destination.remote.property);
        }
        let before = self.subject.stored(name);
        self.world.network.reset();
        let result = entry.writer.push(&entry.push(&source(BINARY))).await;
        let requests = self.world.network.reset().len();
        let Err(error) = result else {
            // Some stores define a whole Secret as an object of base64 strings.
            let bundle = format!(r#"{{"value":"{}"}}"#, BASE64_STANDARD.encode(BINARY));
            let stored = self.subject.stored(name).unwrap_or_default();
            if stored != BINARY && !(secret_key.is_empty() && stored == bundle.as_bytes()) {
                let PushRef { key, property } = &entry.destination.remote;
                let read = clients.reader.get_secret(&remote_ref(key, property)).await.expect(&case);
                assert_eq!(read.expose(), BINARY, "{case}");
            }
            return true;
        };
        self.assert_no_leak(&error);
        let ProviderError { kind: FailureKind::Config, message, .. } = error else {
            panic!("{case}: {error}")
        };
        let is_advice = message.contains("key \"value\" is not valid UTF-8") && message.contains("b64enc");
        let is_unsupported = secret_key.is_empty() && message.contains("whole");
        assert!(is_advice || is_unsupported, "{case}: {message}");
        // A marker or an empty secret would need a request. Kubernetes reads before its only write.
        assert!(requests <= usize::from(self.subject.key() == "kubernetes"), "{case}: {requests} requests");
        assert_eq!(self.subject.stored(name), before, "{case}");
        false
    }

    /// ESO and earlier releases left such values behind.
    async fn an_altered_value_differs_and_is_retracted(&self, clients: &Clients) {
        for (secret_key, altered) in ALTERED {
            let name = &self.new_name();
            let mut entry = self.entry(clients, name);
            let receipt = entry.deliver(altered.as_bytes()).await.unwrap();
            secret_key.clone_into(&mut entry.destination.secret_key);
            let found = entry.inspect(BINARY).await;
            assert!(matches!(found, Ok(Found::Foreign | Found::Marked { equal: false })), "{found:?}");
            if self.can_retract() {
                assert_eq!(entry.writer.retract(&receipt).await, Ok(None));
                assert_eq!(self.subject.stored(name), None);
            }
        }
    }
}
