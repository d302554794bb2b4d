//! The Yandex providers against a mock, over HTTP/2.

use std::sync::Arc;

use coffer_providers::contract::{FailureKind, ProviderError};
use coffer_sim::mocks::yandex::Yandex;
use coffer_sim::mocks::{MockServer, Response};
use serde_json::{Value as Json, json};

use crate::world::{World, read, remote_ref, shown};

struct Cloud {
    world: World,
    server: Arc<MockServer<Yandex>>,
    spec: Json,
}

fn cloud(key_id: &str) -> Cloud {
    let (world, server) = (World::default(), Arc::new(MockServer::https(Yandex::default())));
    let address = server.url().trim_start_matches("https://");
    server.mock().address = Some(address.to_owned());
    let spec = json!({
        "apiEndpoint": address,
        "auth": {"authorizedKeySecretRef": world.secret("yandex", "key", Yandex::authorized_key(key_id))},
        "caProvider": {"certSecretRef": world.secret("ca", "pem", server.ca_pem())},
    });
    Cloud { world, server, spec }
}

#[cfg(feature = "yandexlockbox")]
mod lockbox {
    use coffer_providers::contract::RemoteRef;

    use super::*;
    use crate::subject::{Feature, Subject};
    use crate::suite;

    impl Subject for Cloud {
        fn key(&self) -> &'static str {
            "yandexlockbox"
        }

        fn features(&self) -> &'static [Feature] {
            &[Feature::Read, Feature::Empty, Feature::Binary, Feature::Login]
        }

        fn spec(&self) -> Json {
            self.spec.clone()
        }

        fn seed(&self, name: &str, value: &[u8]) {
            let version = [("entry".to_owned(), value.to_vec())].into();
            self.server.mock().secrets.entry(name.to_owned()).or_default().push(version);
        }

        fn reference(&self, name: &str) -> RemoteRef {
            let prefix = if self.spec["fetching"]["byName"].is_null() { "" } else { "name-" };
            remote_ref(&format!("{prefix}{name}"), "entry")
        }

        fn expire_tokens(&self) {
            self.server.mock().sessions.clear();
        }
    }

    #[tokio::test]
    async fn passes_the_suite_with_an_authorized_key() {
        let cloud = cloud("key");
        suite::run(&cloud.world, &cloud).await;
        assert_eq!(cloud.server.unknown(), [""; 0]);
    }

    #[tokio::test]
    async fn passes_the_suite_with_the_instance_account_and_names() {
        let mut cloud = cloud("key");
        cloud.spec["auth"] = json!({});
        cloud.spec["fetching"] = json!({"byName": {"folderID": "folder"}});
        cloud.world.environment.variables.insert("YC_METADATA_ADDR".to_owned(), "metadata.test".to_owned());
        let server = cloud.server.clone();
        cloud.world.network.route("metadata.test", move |request| server.handle(request));
        suite::run(&cloud.world, &cloud).await;
        assert_eq!(cloud.server.unknown(), [""; 0]);
    }

    #[tokio::test]
    async fn exchanges_the_token_of_a_service_account_for_its_audience() {
        let mut cloud = cloud("key");
        cloud.seed("id", b"value");
        cloud.spec["auth"] = json!({"workloadIdentity": {
            "iamServiceAccountID": "account", "tokenExchangeEndpoint": cloud.spec["apiEndpoint"],
            "serviceAccountRef": cloud.world.service_account("reader", &[], Yandex::SUBJECT),
        }});
        assert!(
            cloud.world.open(cloud.key(), &cloud.spec).await.err().unwrap().message.contains("audiences")
        );
        cloud.spec["auth"]["workloadIdentity"]["serviceAccountRef"]["audiences"] = json!(["federation"]);
        let clients = cloud.world.open(cloud.key(), &cloud.spec).await.unwrap();
        cloud.expire_tokens();
        assert_eq!(read(&clients, "id", "entry").await.unwrap(), "value");
        assert_eq!(*cloud.world.cluster.token_requests.lock(), vec![(vec!["federation".to_owned()], 600); 2]);
    }

    #[tokio::test]
    async fn a_whole_secret_is_json_with_binary_values_in_base64() {
        let mut cloud = cloud("key");
        cloud.seed("id", b"<old>");
        cloud.seed("id", b"\xff");
        let mut old = remote_ref("id", "");
        old.remote.version = "v1".to_owned();
        let clients = cloud.world.open(cloud.key(), &cloud.spec).await.unwrap();
        assert_eq!(read(&clients, "id", "").await.unwrap(), r#"{"entry":"/w=="}"#);
        assert_eq!(
            clients.reader.get_secret(&old).await.unwrap().expose(),
            br#"{"entry":"\u003cold\u003e"}"#
        );
        assert_eq!(shown(&clients.reader.get_secret_map(&old).await.unwrap()), json!({"entry": "<old>"}));
        assert!(matches!(
            read(&clients, "id", "other").await,
            Err(ProviderError { kind: FailureKind::Config, .. })
        ));

        cloud.spec["fetching"] = json!({"byName": {"folderID": "folder"}});
        old.remote.key = "name-id".to_owned();
        let clients = cloud.world.open(cloud.key(), &cloud.spec).await.unwrap();
        assert_eq!(
            clients.reader.get_secret(&old).await.unwrap().expose(),
            br#"{"entry":"\u003cold\u003e"}"#
        );
        assert_eq!(read(&clients, "name-id", "").await.unwrap(), r#"{"entry":"/w=="}"#);
        cloud.world.network.inject(0..1, Ok(Response::grpc(&())));
        clients.reader.get_secret_map(&old).await.expect_err("an empty message is not an empty secret");
    }

    #[tokio::test]
    async fn rejects_unknown_keys_and_invalid_specs() {
        let cloud = cloud("unknown");
        assert!(matches!(
            cloud.world.open(cloud.key(), &cloud.spec).await,
            Err(ProviderError { kind: FailureKind::Auth, .. })
        ));
        for (field, value) in [
            ("apiEndpoint", json!("localhost/path")),
            ("fetching", json!({})),
            ("fetching", json!({"byName": {"folderID": ""}})),
            ("auth", json!({"authorizedKeySecretRef": cloud.world.secret("other", "key", "{}")})),
        ] {
            let mut spec = cloud.spec();
            spec[field] = value;
            assert!(
                matches!(
                    cloud.world.open(cloud.key(), &spec).await,
                    Err(ProviderError { kind: FailureKind::Config, .. })
                ),
                "{field}"
            );
        }
    }
}

#[cfg(feature = "yandexcertificatemanager")]
mod certificates {
    use coffer_providers::contract::RemoteRef;

    use super::*;
    use crate::subject::{Feature, Subject};
    use crate::suite;

    const KEY: &str = "yandexcertificatemanager";

    struct Certificates(Cloud);

    impl Subject for Certificates {
        fn key(&self) -> &'static str {
            "yandexcertificatemanager"
        }

        fn features(&self) -> &'static [Feature] {
            &[Feature::Read, Feature::Login]
        }

        fn spec(&self) -> Json {
            self.0.spec.clone()
        }

        fn seed(&self, name: &str, value: &[u8]) {
            let content = (vec!["leaf".to_owned()], String::from_utf8(value.to_vec()).unwrap());
            self.0.server.mock().certificates.insert(name.to_owned(), content);
        }

        fn reference(&self, name: &str) -> RemoteRef {
            remote_ref(name, "privateKey")
        }

        fn as_read(&self, value: &[u8]) -> Vec<u8> {
            [value.trim_ascii(), b"\n"].concat()
        }

        fn expire_tokens(&self) {
            self.0.server.mock().sessions.clear();
        }
    }

    #[tokio::test]
    async fn passes_the_suite() {
        let certificates = Certificates(cloud("key"));
        suite::run(&certificates.0.world, &certificates).await;
        assert_eq!(certificates.0.server.unknown(), [""; 0]);
    }

    #[tokio::test]
    async fn reads_the_chain_and_key_by_id_and_by_name() {
        let mut cloud = cloud("key");
        let content = (vec!["leaf\n".to_owned(), " root".to_owned()], "key\n\n".to_owned());
        cloud.server.mock().certificates.insert("id".to_owned(), content);
        for (fetching, key) in
            [(json!({"byID": {}}), "id"), (json!({"byName": {"folderID": "folder"}}), "name-id")]
        {
            cloud.spec["fetching"] = fetching;
            let clients = cloud.world.open(KEY, &cloud.spec).await.unwrap();
            for (property, expected) in [
                ("", "leaf\nroot\nkey\n"),
                ("chainAndPrivateKey", "leaf\nroot\nkey\n"),
                ("chain", "leaf\nroot\n"),
                ("privateKey", "key\n"),
            ] {
                cloud.server.mock().sessions.clear();
                assert_eq!(read(&clients, key, property).await.unwrap(), expected);
            }
            let map = clients.reader.get_secret_map(&remote_ref(key, "")).await.unwrap();
            assert_eq!(shown(&map), json!({"chain": "leaf\n\n root", "privateKey": "key\n\n"}));
            assert!(matches!(
                read(&clients, key, "other").await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ));
            assert!(matches!(
                read(&clients, "missing", "").await,
                Err(ProviderError { kind: FailureKind::Retryable, .. })
            ));
            cloud.world.network.inject(0..1, Ok(Response::grpc(&())));
            read(&clients, key, "").await.expect_err("an empty message is not a certificate");
        }
        assert_eq!(cloud.server.unknown(), [""; 0]);
    }
}
