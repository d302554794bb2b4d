//! Checks the [`Evidence`] that a store declares.

use coffer_providers::contract::{Clients, Evidence, FailureKind, ProviderError, RemoteRef};
use coffer_providers::registry;
use coffer_sim::mocks::Response;

use super::Suite;
use crate::network::Fault;

/// These stores have a fixed set of properties, so an unknown one is a mistake.
const FIXED_PROPERTIES: [&str; 2] = ["passbolt", "yandexcertificatemanager"];

impl Suite<'_> {
    pub(super) async fn an_absence_is_reported_as_the_table_says(&self) {
        let key = self.subject.key();
        let evidence = registry::absence(key).expect("the store can be read");
        let clients = self.open().await;

        self.subject.seed("object", br#"{"a":"b"}"#);
        let reference = RemoteRef { property: "missing".to_owned(), ..self.subject.reference("object") };
        let selected =
            clients.reader.get_secret(&reference).await.map_err(ProviderError::for_optional_read).map(drop);
        assert!(
            matches!(selected, Err(ProviderError { kind: FailureKind::NotFound, .. }))
                || self.selectors().check_value(&reference).is_err()
                || FIXED_PROPERTIES.contains(&key),
            "{selected:?}"
        );

        if !matches!(evidence, Evidence::Inconclusive(_)) {
            let error =
                self.read(&clients, "missing").await.map_err(ProviderError::for_optional_read).unwrap_err();
            assert_eq!(error, ProviderError::not_found());
            self.no_fault_is_an_absence(&clients).await;
        }
    }

    /// Applies each fault to each request of a read alone, and to all requests from there on.
    async fn no_fault_is_an_absence(&self, clients: &Clients) {
        let read = async || self.read(clients, "existing").await.map_err(ProviderError::for_optional_read);
        read().await.unwrap();
        self.world.network.reset();
        read().await.unwrap();

        for position in 0..self.world.network.reset().len() {
            for end in [position + 1, usize::MAX] {
                for (name, fault) in self.faults().into_iter().chain(proxy_responses()) {
                    self.world.network.inject(position..end, fault);
                    assert_ne!(read().await, Err(ProviderError::not_found()), "{name} at {position}..{end}");
                }
            }
        }
        self.world.network.reset();
    }
}

/// What gateways send for a path that they cannot route.
fn proxy_responses() -> [(&'static str, Fault); 5] {
    [
        ("Go", "404 page not found"),
        ("Kong", r#"{"message":"no Route matched with those values"}"#),
        ("API Management", r#"{"statusCode":404,"message":"Resource not found"}"#),
        ("Spring", r#"{"path":"/","status":404,"error":"Not Found","message":"Not Found"}"#),
        ("Cloud Endpoints", r#"{"code":404,"message":"The current request is not defined by this API."}"#),
    ]
    .map(|(name, body)| (name, Ok(Response::new(404, body))))
}
