//! The `crd` store against the kube-apiserver that the `kubernetes` test starts.

#![cfg(feature = "peers")]

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_providers::contract::FailureKind;
use coffer_providers::contract::{Clients, Find, ProviderError, RemoteRef};
use coffer_providers::registry;
use coffer_sim::peers::KubeApiserver;
use serde_json::{Value as Json, json};

use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{NAMESPACE, World, read, remote_ref, scope, shown};

pub(crate) async fn passes_the_suite_and_follows_esos_rules(server: &KubeApiserver) {
    let remote = Remote { server, world: World::default() };
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    remote.apply(&json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Cluster", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
        },
    }));
    for command in [
        "create namespace team",
        "create serviceaccount reader",
        "create configmap db -n team --from-literal=user=ada --from-literal=password=hidden",
        "create configmap db -n default --from-literal=user=bob",
        "wait --for=condition=Established crd/widgets.example.com",
        "create clusterrole reader --verb=get,list --resource=widgets.example.com,configmaps",
        "create clusterrolebinding reader --clusterrole=reader --serviceaccount=default:reader",
    ] {
        remote.kubectl(command);
    }
    remote.world.service_account("reader", &[], remote.kubectl("create token reader").trim());
    suite::run(&remote.world, &remote).await;
    only_a_cluster_store_reads_other_namespaces(&remote).await;
    the_whitelist_limits_objects_and_properties(&remote).await;
    secrets_and_unreadable_kinds_are_refused(&remote).await;
}

async fn only_a_cluster_store_reads_other_namespaces(remote: &Remote<'_>) {
    let local = remote.config_maps(false, json!([])).await;
    assert_eq!(read(&local, "db", "data.user").await.unwrap(), "ada");
    assert!(matches!(
        read(&local, "default/db", "").await,
        Err(ProviderError { kind: FailureKind::Config, .. })
    ));
    assert_eq!(found(&local, "db$").await, ["db"]);
    let extract = async |path| shown(&local.reader.get_secret_map(&remote_ref("db", path)).await.unwrap());
    assert_eq!(extract("data").await, json!({"user": "ada", "password": "hidden"}));
    assert_eq!(extract("data.user").await, json!({"value": "ada"}));

    let cluster = remote.config_maps(true, json!([])).await;
    assert_eq!(read(&cluster, "default/db", "data.user").await.unwrap(), "bob");
    assert!(matches!(read(&cluster, "db", "").await, Err(ProviderError { kind: FailureKind::Config, .. })));
    assert_eq!(found(&cluster, "/db$").await, ["default_db", "team_db"]);
}

async fn the_whitelist_limits_objects_and_properties(remote: &Remote<'_>) {
    let rules = json!([{"namespace": "^default$"}, {"name": "^db$", "properties": [r"^data\.user$"]}]);
    let clients = remote.config_maps(true, rules).await;
    assert_eq!(read(&clients, "team/db", "data.user").await.unwrap(), "ada");
    for (key, property) in [("team/db", "data.password"), ("team/db", ""), ("team/absent", "data.user")] {
        let error = read(&clients, key, property).await.unwrap_err();
        assert!(error.to_string().ends_with("denied by whitelist rules"), "{key} {property}: {error}");
    }
    assert!(!clients.reader.shares_reads());
    assert_eq!(found(&clients, "db$").await, ["default_db"]);
    for rule in [json!({}), json!({"name": "("}), json!({"namespace": "team"})] {
        let mut spec = remote.spec();
        spec["whitelist"] = json!({"rules": [rule]});
        assert!(
            matches!(
                remote.world.open("crd", &spec).await,
                Err(ProviderError { kind: FailureKind::Config, .. })
            ),
            "{rule}"
        );
    }
}

async fn secrets_and_unreadable_kinds_are_refused(remote: &Remote<'_>) {
    let open = async |group, kind| remote.world.open("crd", &remote.spec_of(group, kind)).await;
    for (group, kind) in [("", "Secret"), ("", "secret"), ("../api", "Secret")] {
        assert!(
            matches!(open(group, kind).await, Err(ProviderError { kind: FailureKind::Config, .. })),
            "{group} {kind}"
        );
    }
    assert!(matches!(
        open("example.com", "Gadget").await,
        Err(ProviderError { kind: FailureKind::Retryable, .. })
    ));
    assert!(matches!(
        open("", "Pod").await.unwrap().reader.validate().await,
        Err(ProviderError { kind: FailureKind::Auth, .. })
    ));
}

async fn found(clients: &Clients, pattern: &str) -> Vec<String> {
    let find = Find { name: Some(pattern.to_owned()), ..Find::default() };
    clients.reader.get_all_secrets(&find).await.unwrap().into_keys().collect()
}

struct Remote<'a> {
    server: &'a KubeApiserver,
    world: World,
}

impl Remote<'_> {
    fn kubectl(&self, arguments: &str) -> String {
        self.server.kubectl().ok(&Vec::from_iter(arguments.split(' ')))
    }

    fn apply(&self, object: &Json) {
        let arguments = ["apply", "--server-side", "--validate=false", "-f", "-"];
        let output = self.server.kubectl().run_with_input(&arguments, &object.to_string());
        assert_eq!(output.code, 0, "{}", output.stderr);
    }

    fn spec_of(&self, group: &str, kind: &str) -> Json {
        let authority = BASE64_STANDARD.encode(std::fs::read(self.server.pki().path("ca.crt")).unwrap());
        json!({
            "server": {"url": self.server.url(), "caBundle": authority},
            "auth": {"serviceAccount": {"name": "reader"}},
            "resource": {"group": group, "version": "v1", "kind": kind},
        })
    }

    async fn config_maps(&self, cluster: bool, rules: Json) -> Clients {
        let mut spec = self.spec_of("", "ConfigMap");
        spec["whitelist"] = json!({"rules": rules});
        let context = self.world.context_for(scope(cluster, NAMESPACE));
        registry::store("crd").unwrap().open(&spec, &context).await.unwrap()
    }
}

impl Subject for Remote<'_> {
    fn key(&self) -> &'static str {
        "crd"
    }

    fn features(&self) -> &'static [Feature] {
        &[Feature::Read, Feature::Absent, Feature::Empty, Feature::Find]
    }

    fn spec(&self) -> Json {
        self.spec_of("example.com", "Widget")
    }

    fn seed(&self, name: &str, value: &[u8]) {
        let spec = json!({"value": std::str::from_utf8(value).unwrap()});
        self.apply(&json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": name}, "spec": spec}));
    }

    fn reference(&self, name: &str) -> RemoteRef {
        remote_ref(name, "spec.value")
    }
}
