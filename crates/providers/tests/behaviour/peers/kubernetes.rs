//! The `kubernetes` store against kube-apiserver.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::{
    Clients, FailureKind, Find, Found, Leftover, ProviderError, Push, Receipt, RemoteRef, SourceSecret,
};
use coffer_providers::registry;
use coffer_sim::peers::{ApiserverOptions, Etcd, KubeApiserver};
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{
    Entry, NAMESPACE, World, push, push_ref, read, remote_ref, scope, shown, source, strings,
};

/// One test, because starting the server takes longer than all the checks.
#[tokio::test]
async fn passes_the_suite_and_follows_esos_rules() {
    let etcd = Etcd::start();
    let remote =
        Remote { server: KubeApiserver::start(&etcd, &ApiserverOptions::default()), world: World::default() };
    remote.kubectl("create namespace remote");
    remote.kubectl("create role writer --verb=* --resource=secrets");
    remote.kubectl("create rolebinding writer --role=writer --serviceaccount=remote:app");
    remote.kubectl("create serviceaccount app");
    remote.world.service_account("app", &[], remote.kubectl("create token app").trim());
    suite::run(&remote.world, &remote).await;

    let clients = remote.world.open("kubernetes", &remote.spec()).await.unwrap();
    assert!(read(&clients, "binary", "").await.unwrap_err().to_string().contains("not valid UTF-8"));
    each_credential_works(&remote).await;
    labels_are_merged_extracted_and_searched(&remote, &clients).await;
    only_a_cluster_store_pushes_to_another_namespace(&remote, &clients).await;
    the_namespace_of_the_metadata_applies_to_every_operation(&remote).await;
    a_whole_secret_is_equal_only_to_the_same_data(&remote, &clients).await;
    a_property_leaks_no_other_key_and_leaves_a_foreign_secret_as_it_was(&remote, &clients).await;
    a_secret_that_something_else_manages_is_left(&remote, &clients).await;
    the_data_of_a_secret_that_an_external_secret_owns_is_not_changed(&remote, &clients).await;
    a_property_keeps_the_type_of_an_existing_secret(&remote, &clients).await;
    the_tls_server_name_is_verified_instead_of_the_host(&remote).await;
    find_lists_many_matches_and_leaves_out_coffers_own(&remote, &clients).await;
    find_pages_past_large_secrets(&remote, &clients).await;
    #[cfg(feature = "crd")]
    crate::crd::passes_the_suite_and_follows_esos_rules(&remote.server).await;
}

async fn each_credential_works(remote: &Remote) {
    let world = &remote.world;
    let token = world.cluster.tokens.lock()["app"].clone();
    let data = |file| BASE64_STANDARD.encode(remote.pem(file));
    let kubeconfig = |name, user: Json| {
        let cluster = json!({"server": remote.server.url(), "certificate-authority-data": data("ca.crt")});
        let file = format!(
            "current-context: c\ncontexts:\n- name: c\n  context: {{cluster: k, user: u}}\n\
             clusters:\n- name: k\n  cluster: {cluster}\nusers:\n- name: u\n  user: {user}\n"
        );
        json!({"authRef": world.secret(name, "config", file), "remoteNamespace": "remote"})
    };
    world.cluster.config_maps.lock().insert("ca".to_owned(), strings(&[("ca.crt", &remote.pem("ca.crt"))]));
    let mut with_ca_provider = remote.spec();
    let provider = json!({"type": "ConfigMap", "name": "ca", "key": "ca.crt"});
    with_ca_provider["server"] = json!({"url": remote.server.url(), "caProvider": provider});
    for spec in [
        with_ca_provider,
        remote.spec_with(json!({"token": {"bearerToken": world.secret("bearer", "token", &token)}})),
        remote.admin_spec(),
        kubeconfig("a", json!({"token": token})),
        kubeconfig(
            "b",
            json!({"client-certificate-data": data("admin.crt"), "client-key-data": data("admin.key")}),
        ),
    ] {
        let clients = world.open("kubernetes", &spec).await.unwrap();
        assert_eq!(read(&clients, "empty", "value").await.unwrap(), "");
    }
    world.service_account("app", &[], "expired");
    let clients = world.open("kubernetes", &remote.spec()).await.unwrap();
    world.service_account("app", &[], &token);
    assert_eq!(read(&clients, "empty", "value").await.unwrap(), "", "a rejected token is replaced");
    for user in [json!({"exec": {"command": "plugin"}}), json!({"tokenFile": "token"})] {
        let error = world.open("kubernetes", &kubeconfig("c", user)).await.err().unwrap();
        assert!(error.to_string().contains("is not supported"), "{error}");
    }
}

async fn labels_are_merged_extracted_and_searched(remote: &Remote, clients: &Clients) {
    for (options, labels) in [
        (json!({"labels": {"a": "1"}}), json!({"a": "1", "source": "1"})),
        (json!({"labels": {"b": "1"}, "targetMergePolicy": "Ignore"}), json!({"a": "1", "source": "1"})),
        (json!({"targetMergePolicy": "Replace"}), json!({"source": "1"})),
        (
            json!({"labels": {"c": "1"}, "sourceMergePolicy": "Replace", "targetMergePolicy": "Replace"}),
            json!({"c": "1"}),
        ),
    ] {
        push_whole(clients, options).await.unwrap();
        assert_eq!(remote.get("whole")["metadata"]["labels"], labels);
    }
    let mut labels = remote_ref("whole", "labels");
    labels.remote.metadata = true;
    assert_eq!(shown(&clients.reader.get_secret_map(&labels).await.unwrap()), json!({"c": "1"}));

    push(clients, &push_ref("whole", "extra"), b"x").await.unwrap();
    clients.writer.as_ref().unwrap().delete(&push_ref("whole", "k")).await.unwrap();
    let find = async |value| {
        clients.reader.get_all_secrets(&Find { tags: strings(&[("c", value)]), ..Find::default() }).await
    };
    assert_eq!(shown(&find("1").await.unwrap()), json!({"whole": r#"{"extra":"x"}"#}));
    assert!(matches!(find("1,d!=2").await, Err(ProviderError { kind: FailureKind::Config, .. })));
}

async fn only_a_cluster_store_pushes_to_another_namespace(remote: &Remote, clients: &Clients) {
    let options = json!({"remoteNamespace": "default"});
    let error = push_whole(clients, options.clone()).await.unwrap_err();
    assert_eq!(error.to_string(), "remoteNamespace override is only supported with ClusterSecretStore");
    let context = remote.world.context_for(scope(true, NAMESPACE));
    let clients = registry::store("kubernetes").unwrap().open(&remote.admin_spec(), &context).await.unwrap();
    push_whole(&clients, options).await.unwrap();
    assert_eq!(remote.kubectl("get secret whole -n default -o name").trim(), "secret/whole");
}

async fn the_namespace_of_the_metadata_applies_to_every_operation(remote: &Remote) {
    remote.seed("twin", b"theirs");
    let context = remote.world.context_for(scope(true, NAMESPACE));
    let clients = registry::store("kubernetes").unwrap().open(&remote.admin_spec(), &context).await.unwrap();
    let plain = Entry::new(&clients, "twin", "value");
    let entry = plain.clone().with_metadata(json!({"remoteNamespace": "default"}));
    assert_eq!(entry.inspect(b"ours").await, Ok(Found::Absent));
    let receipt = entry.deliver(b"ours").await.unwrap();
    assert!(!receipt.address.overlaps(&plain.address().await.unwrap()));
    assert_eq!(entry.inspect(b"ours").await, Ok(Found::Equal));
    let version = entry.writer.reader_at(&entry.destination).unwrap().current_version("twin").await;
    let stored = remote.kubectl("get secret twin -n default -o jsonpath={.metadata.resourceVersion}");
    assert_eq!(version, Ok(Some(stored)));
    entry.writer.retract(&receipt).await.unwrap();
    assert_eq!(remote.kubectl("get secret twin -n default --ignore-not-found"), "");
    assert_eq!(remote.stored("twin").unwrap(), b"theirs");
}

/// The operator relies on this to recognize a push that leads to its own source.
async fn a_whole_secret_is_equal_only_to_the_same_data(remote: &Remote, clients: &Clients) {
    remote.seed("self", b"v");
    let mut entry = Entry::new(clients, "self", "");
    entry.destination.secret_key.clear();
    assert_eq!(entry.inspect(b"v").await, Ok(Found::Equal));
    push(clients, &push_ref("self", "more"), b"v").await.unwrap();
    assert_eq!(entry.inspect(b"v").await, Ok(Found::Foreign));
    assert_eq!(entry.writer.lacks_value(&entry.destination).await, Ok(false));
    remote.kubectl(r#"patch secret self --type=merge -p {"data":null}"#);
    assert_eq!(entry.writer.lacks_value(&entry.destination).await, Ok(true));
}

async fn a_property_leaks_no_other_key_and_leaves_a_foreign_secret_as_it_was(
    remote: &Remote,
    clients: &Clients,
) {
    remote.seed("shared", b"theirs");
    remote.kubectl("create secret generic placeholder");
    let secret = SourceSecret {
        labels: strings(&[("instance", "ours")]),
        annotations: strings(&[("kubectl.kubernetes.io/last-applied-configuration", "PRIVATE")]),
        data: [("k".to_owned(), b"v".to_vec().into())].into(),
        ..SourceSecret::default()
    };
    let writer = clients.writer.as_ref().unwrap();
    for (name, existed) in [("fresh", false), ("shared", true), ("placeholder", true)] {
        let to = push_ref(name, "k");
        for _ in 0..2 {
            writer
                .push(&Push { secret: &secret, secret_key: "k", remote: &to, metadata: None })
                .await
                .unwrap();
        }
        let pushed = remote.get(name);
        assert!(!pushed.to_string().contains("PRIVATE"), "{name}");
        assert_eq!(pushed["metadata"]["labels"].is_null(), existed, "{name}");
        writer.delete(&to).await.unwrap();
        let left = remote.get(name);
        assert_eq!((left.is_object(), &left["metadata"]["annotations"]), (existed, &Json::Null), "{name}");
    }
    remote.kubectl("create secret generic emptied --from-literal=theirs=v");
    push(clients, &push_ref("emptied", "k"), b"v").await.unwrap();
    remote.kubectl(r#"patch secret emptied --type=merge -p {"data":{"theirs":null}}"#);
    writer.delete(&push_ref("emptied", "k")).await.unwrap();
    let left = remote.get("emptied");
    assert!(left.is_object() && left["data"].is_null(), "{left}");
}

async fn a_secret_that_something_else_manages_is_left(remote: &Remote, clients: &Clients) {
    let secret = SourceSecret {
        labels: strings(&[("reconcile.external-secrets.io/managed", "true")]),
        annotations: strings(&[("reconcile.external-secrets.io/data-hash", "copied")]),
        data: [("value".to_owned(), b"v".to_vec().into())].into(),
        ..SourceSecret::default()
    };
    let owned = |controller: bool| {
        let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "o", "uid": "1", "controller": controller});
        json!({"metadata": {"ownerReferences": [owner]}})
    };
    let merged = json!({"data": {"value": "dw=="}});
    for (name, manager, patch, expected) in [
        ("controlled", "person", owned(true), Some(Leftover::Controlled)),
        ("merged", "externalsecrets.external-secrets.io/app", merged, Some(Leftover::Controlled)),
        ("dependent", "person", owned(false), None),
    ] {
        let entry = Entry::new(clients, name, "value");
        entry.writer.deliver(&entry.push(&secret)).await.unwrap();
        remote.kubectl(&format!("patch secret {name} --type=merge --field-manager={manager} -p {patch}"));
        let before = remote.get(name);
        for property in ["value", ""] {
            let destination = Entry::new(clients, name, property).destination;
            assert_eq!(entry.writer.delete_at(&destination).await, Ok(expected), "{name}");
        }
        assert_eq!(remote.get(name), expected.map_or(Json::Null, |_| before), "{name}");
        assert_eq!(entry.writer.delete(&entry.destination.remote).await, Ok(()), "{name}");
        assert_eq!(remote.get(name), Json::Null, "{name}");
    }
}

async fn the_data_of_a_secret_that_an_external_secret_owns_is_not_changed(
    remote: &Remote,
    clients: &Clients,
) {
    let own = |name: &str, api_version: &str, kind: &str, controller: bool| {
        remote.seed(name, b"v");
        let owner = json!({"apiVersion": api_version, "kind": kind, "name": "o", "uid": "1", "controller": controller});
        let patch = json!({"metadata": {"ownerReferences": [owner]}});
        let manager = "externalsecrets.external-secrets.io/o";
        remote.kubectl(&format!("patch secret {name} --type=merge --field-manager={manager} -p {patch}"));
    };
    own("owned", "external-secrets.io/v1", "ExternalSecret", true);
    let before = remote.get("owned");
    for (property, secret_key) in [("extra", "value"), ("value", "value"), ("", "")] {
        let mut entry = Entry::new(clients, "owned", property);
        entry.destination.secret_key = secret_key.to_owned();
        let error = entry.deliver(b"w").await.err().unwrap();
        assert!(error.to_string().contains("Secret remote/owned is owned by an ExternalSecret"), "{error}");
        assert_eq!(remote.get("owned"), before, "{property}");
    }
    let unchanged = Entry::new(clients, "owned", "value").with_metadata(json!({"labels": {"a": "1"}}));
    unchanged.deliver(b"v").await.unwrap();
    assert_eq!(remote.get("owned")["metadata"]["labels"], json!({"a": "1"}));

    let whole = |value: &'static [u8]| async {
        let mut entry = Entry::new(clients, "merged", "");
        entry.destination.secret_key.clear();
        entry.deliver(value).await.map(drop)
    };
    whole(b"v").await.unwrap();
    let (manager, patch) = ("externalsecrets.external-secrets.io/o", json!({"data": {"z": "eg=="}}));
    remote.kubectl(&format!("patch secret merged --type=merge --field-manager={manager} -p {patch}"));
    let error = whole(b"w").await.unwrap_err();
    assert!(error.to_string().contains("an ExternalSecret has written key z"), "{error}");

    for (name, api_version, kind, controller) in [
        ("not-controller", "external-secrets.io/v1", "ExternalSecret", false),
        ("other-kind", "external-secrets.io/v1alpha1", "PushSecret", true),
        ("other-group", "example.com/v1", "ExternalSecret", true),
    ] {
        own(name, api_version, kind, controller);
        push(clients, &push_ref(name, "extra"), b"w").await.unwrap();
        assert_eq!(read(clients, name, "extra").await.unwrap(), "w", "{name}");
    }
}

async fn a_property_keeps_the_type_of_an_existing_secret(remote: &Remote, clients: &Clients) {
    let typed = |secret_type: &str| SourceSecret { secret_type: secret_type.to_owned(), ..source(b"v") };
    let (tls, opaque) = (typed("kubernetes.io/tls"), typed("Opaque"));
    remote.seed("bundle", b"theirs");
    remote.kubectl("create secret generic pair --type=kubernetes.io/tls --from-literal=tls.crt=c --from-literal=tls.key=k");
    for (name, secret, expected) in [("bundle", &tls, "Opaque"), ("pair", &opaque, "kubernetes.io/tls")] {
        let entry = Entry::new(clients, name, "ca.crt");
        entry.writer.push(&entry.push(secret)).await.unwrap();
        assert_eq!(remote.get(name)["type"], expected, "{name}");
        assert_eq!(read(clients, name, "ca.crt").await.unwrap(), "v", "{name}");
    }

    let entry = Entry::new(clients, "new-bundle", "ca.crt");
    let error = entry.writer.push(&entry.push(&tls)).await.unwrap_err();
    assert!(error.to_string().contains("Required value"), "a new Secret has the source's type: {error}");
    let mut token = typed("kubernetes.io/service-account-token");
    token
        .annotations
        .extend(["name", "uid"].map(|it| (format!("kubernetes.io/service-account.{it}"), "a".to_owned())));
    let error = entry.writer.push(&entry.push(&token)).await.unwrap_err();
    assert!(error.to_string().contains("set template.type to Opaque"), "{error}");
    entry.writer.push(&entry.push(&opaque)).await.unwrap();
    assert_eq!(remote.get("new-bundle")["type"], "Opaque");

    // The API server accepts this type only with both keys, so they arrive in one request.
    let pair = ["tls.crt", "tls.key"].map(|property| Entry::new(clients, "new-pair", property));
    pair[0].writer.push_properties(&pair.each_ref().map(|it| it.push(&tls))).await.unwrap();
    assert_eq!(remote.get("new-pair")["type"], "kubernetes.io/tls");
    let mut receipts = Vec::new();
    for entry in &pair {
        receipts.push(Receipt::new(entry.address().await.unwrap(), entry.destination.clone()));
    }
    assert_eq!(pair[0].writer.retract_properties(&receipts).await, Ok(None));
    assert_eq!(pair[0].writer.exists(&push_ref("new-pair", "")).await, Ok(false));
}

async fn the_tls_server_name_is_verified_instead_of_the_host(remote: &Remote) {
    let token = remote.world.cluster.tokens.lock()["app"].clone();
    for (name, is_accepted) in [("localhost", true), ("other.test", false)] {
        let authority = BASE64_STANDARD.encode(remote.pem("ca.crt"));
        let cluster = json!({"server": remote.server.url(), "certificate-authority-data": authority, "tls-server-name": name});
        let file = json!({
            "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "c", "user": "c"}}],
            "clusters": [{"name": "c", "cluster": cluster}], "users": [{"name": "c", "user": {"token": token}}],
        });
        let spec = json!({"authRef": remote.world.secret("named", "config", file.to_string()), "remoteNamespace": "remote"});
        let result = read(&remote.world.open("kubernetes", &spec).await.unwrap(), "empty", "value").await;
        assert_eq!(result.is_ok(), is_accepted, "{result:?}");
    }
}

async fn find_lists_many_matches_and_leaves_out_coffers_own(remote: &Remote, clients: &Clients) {
    remote.kubectl("label secret match00 coffer.dev/internal=replaced");
    remote.world.network.reset();
    let found = clients.reader.get_all_secrets(&remote.find("^match")).await.unwrap();
    assert_eq!((found.len(), found.contains_key("match00")), (11, false));
    assert!(remote.world.network.reset().iter().all(|request| request.uri().path().ends_with("/secrets")));
}

async fn find_pages_past_large_secrets(remote: &Remote, clients: &Clients) {
    for index in 0..50 {
        let value = vec![b'x'; if index < 13 { 1_000_000 } else { 1 }];
        push(clients, &push_ref(&format!("filler{index}"), "value"), &value).await.unwrap();
    }
    let found = clients.reader.get_all_secrets(&remote.find("^(empty|whole)$")).await.unwrap();
    assert_eq!(Vec::from_iter(found.keys()), ["empty", "whole"]);
    assert_eq!(clients.reader.get_all_secrets(&remote.find("^filler[2-4].$")).await.unwrap().len(), 30);
}

async fn push_whole(clients: &Clients, options: Json) -> Result<(), ProviderError> {
    let data = [("k".to_owned(), b"v".to_vec().into())].into();
    let secret = SourceSecret { labels: strings(&[("source", "1")]), data, ..SourceSecret::default() };
    let metadata = json!({"apiVersion": "kubernetes.external-secrets.io/v1alpha1", "kind": "PushSecretMetadata", "spec": options});
    let push =
        Push { secret: &secret, secret_key: "", remote: &push_ref("whole", ""), metadata: Some(&metadata) };
    clients.writer.as_ref().unwrap().push(&push).await
}

struct Remote {
    server: KubeApiserver,
    world: World,
}

impl Remote {
    fn kubectl(&self, arguments: &str) -> String {
        self.server.kubectl().ok(&Vec::from_iter(["-n", "remote"].into_iter().chain(arguments.split(' '))))
    }

    fn get(&self, name: &str) -> Json {
        serde_json::from_str(&self.kubectl(&format!("get secret {name} --ignore-not-found -o json")))
            .unwrap_or_default()
    }

    fn pem(&self, file: &str) -> String {
        std::fs::read_to_string(self.server.pki().path(file)).unwrap()
    }

    fn spec_with(&self, auth: Json) -> Json {
        let server =
            json!({"url": self.server.url(), "caBundle": BASE64_STANDARD.encode(self.pem("ca.crt"))});
        json!({"server": server, "remoteNamespace": "remote", "auth": auth})
    }

    fn admin_spec(&self) -> Json {
        let [certificate, key] =
            ["admin.crt", "admin.key"].map(|file| self.world.secret("admin", file, self.pem(file)));
        self.spec_with(json!({"cert": {"clientCert": certificate, "clientKey": key}}))
    }
}

impl Subject for Remote {
    fn key(&self) -> &'static str {
        "kubernetes"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::{Absent, Binary, Delete, Empty, Exists, Find, Push, Read};
        &[Read, Absent, Empty, Binary, Find, Push, Exists, Delete]
    }

    fn spec(&self) -> Json {
        self.spec_with(json!({"serviceAccount": {"name": "app"}}))
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let (metadata, data) =
            (json!({"name": name, "namespace": "remote"}), json!({"value": BASE64_STANDARD.encode(value)}));
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data});
        let arguments = ["apply", "--server-side", "--validate=false", "-f", "-"];
        let output = self.server.kubectl().run_with_input(&arguments, &secret.to_string());
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.get(name)["data"]["value"].as_str().map(|value| BASE64_STANDARD.decode(value).unwrap())
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "value")
    }
}
