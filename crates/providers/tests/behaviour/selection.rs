//! The part of the suite that checks what every writer sends for one key of a Secret.

use super::Suite;
use super::ownership::PROPERTIES;
use crate::world::source;

/// A value that the push does not select. Base64 has the same run for it at every offset.
const UNSELECTED: &str = "zzzzzzzzzzzzzzzz";
const TRACES: [&str; 2] = ["zzzzzzzz", "enp6enp6"];

impl Suite<'_> {
    pub(super) async fn a_push_of_one_key_sends_no_other(&self) {
        let clients = self.open().await;
        let mut secret = source(br#"{"selected":"value"}"#);
        secret.data.insert("tls.key".to_owned(), UNSELECTED.to_owned().into());

        for property in [None, Some(""), Some(PROPERTIES[0])] {
            let name = &self.new_name();
            let mut entry = self.entry(&clients, name);
            if let Some(property) = property {
                property.clone_into(&mut entry.destination.remote.property);
            }
            self.world.network.reset();
            let result = entry.writer.push(&entry.push(&secret)).await;
            // Some stores need a property, or have none.
            assert!(result.is_ok() || property.is_some(), "{result:?}");

            // A request may be encrypted, so the stored value counts too.
            let mut sent = self.subject.stored(name).unwrap_or_default();
            for request in self.world.network.reset() {
                sent.extend(request.uri().to_string().as_bytes());
                sent.extend(request.body());
            }
            let sent = String::from_utf8_lossy(&sent);
            assert!(!TRACES.iter().any(|trace| sent.contains(trace)), "property {property:?}");
        }
    }
}
