//! The objects of the benchmark, whose sizes and contents come from a seed.

use std::ops::Range;

use coffer_sim::SeededRandom;
use serde_json::{Map, Value, json};

use crate::cluster::{Cluster, Request};

/// The number of CRDs, namespaces and nodes at the usual size.
pub(crate) const FEW: usize = 30;
/// The number of Secrets, custom objects, Services, ClusterRoles and pods at the usual size.
pub(crate) const MANY: usize = 200;
/// The number of CRDs in one group.
const GROUP_SIZE: usize = 10;

pub(crate) const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const NAMESPACES: &str = "/api/v1/namespaces";
pub(crate) const NODES: &str = "/api/v1/nodes";
pub(crate) const ROLES: &str = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
pub(crate) const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub(crate) const SERVICES: &str = "/api/v1/namespaces/default/services";
pub(crate) const PODS: &str = "/api/v1/namespaces/default/pods";
pub(crate) const CUSTOM: &str = "/apis/g0.example.com/v1/namespaces/default/k0s";

pub(crate) struct Inputs(SeededRandom);

pub(crate) fn named(name: &str) -> Value {
    json!({"metadata": {"name": name}})
}

pub(crate) fn crd_name(number: usize) -> String {
    format!("k{number}s.g{}.example.com", number / GROUP_SIZE)
}

pub(crate) fn objects_of_crd(number: usize) -> String {
    format!("/apis/g{}.example.com/v1/k{number}s", number / GROUP_SIZE)
}

impl Inputs {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SeededRandom::new(seed))
    }

    pub(crate) fn number(&self, range: Range<usize>) -> usize {
        range.start + usize::try_from(self.0.below(range.len() as u64)).expect("below a usize")
    }

    pub(crate) fn word(&self, length: Range<usize>) -> String {
        (0..self.number(length)).filter_map(|_| ('a'..='z').nth(self.number(0..26))).collect()
    }

    fn fields(&self, count: Range<usize>, value: impl Fn() -> Value) -> Map<String, Value> {
        (0..self.number(count)).map(|number| (format!("f{number}"), value())).collect()
    }

    /// Grows a cluster from `scales.start` to `scales.end` times the usual size.
    pub(crate) fn populate(&self, cluster: &Cluster, scales: Range<usize>) {
        let few = || FEW * scales.start..FEW * scales.end;
        let names =
            |count: usize| (count * scales.start..count * scales.end).map(|number| format!("o{number}"));
        cluster.cpu_of(|| {
            cluster.send(few().map(|number| Request::post(CRDS, &self.crd(number))));
            few().for_each(|number| cluster.wait_for(&objects_of_crd(number), "items"));
            cluster.wait_for("/api/v1/namespaces/default/serviceaccounts/default", "uid");
            cluster.send(names(FEW).map(|name| Request::post(NAMESPACES, &named(&name))));
            cluster.send(names(FEW).map(|name| Request::post(NODES, &named(&name))));
            cluster.send(names(MANY).flat_map(|name| {
                [
                    Request::post(SECRETS, &self.secret(&name)),
                    Request::post(CUSTOM, &self.custom(&name)),
                    Request::post(
                        SERVICES,
                        &self.service(&name, ["ClusterIP", "NodePort"][self.number(0..2)]),
                    ),
                    Request::post(ROLES, &self.role(&name)),
                    Request::post(PODS, &self.pod(&name)),
                ]
            }));
        });
    }

    pub(crate) fn crd(&self, number: usize) -> Value {
        let mut spec = self.fields(60..140, || json!({"type": "string", "description": self.word(20..120)}));
        spec.insert("replicas".to_owned(), json!({"type": "integer"}));
        let status = json!({"type": "object", "properties": {"replicas": {"type": "integer"}}});
        let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": spec}, "status": status}});
        let scale = json!({"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"});
        json!({"metadata": {"name": crd_name(number)}, "spec": {
            "group": format!("g{}.example.com", number / GROUP_SIZE),
            "scope": "Namespaced",
            "names": {"plural": format!("k{number}s"), "kind": format!("K{number}")},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": schema}, "subresources": {"status": {}, "scale": scale},
            }],
        }})
    }

    pub(crate) fn secret(&self, name: &str) -> Value {
        let metadata = json!({"name": name, "labels": {"app": self.word(1..2)}});
        let data = self.fields(1..6, || self.word(10..400).into());
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": data})
    }

    pub(crate) fn custom(&self, name: &str) -> Value {
        let mut spec = self.fields(5..30, || self.word(3..40).into());
        spec.insert("replicas".to_owned(), 1.into());
        let metadata = json!({"name": name, "labels": {"app": self.word(1..2)}});
        json!({"apiVersion": "g0.example.com/v1", "kind": "K0", "metadata": metadata, "spec": spec})
    }

    pub(crate) fn service(&self, name: &str, kind: &str) -> Value {
        json!({"metadata": {"name": name}, "spec": {"type": kind, "ports": [{"port": self.number(1..9000)}]}})
    }

    pub(crate) fn role(&self, name: &str) -> Value {
        let rule =
            |_| json!({"apiGroups": [self.word(4..12)], "resources": [self.word(4..12)], "verbs": ["get"]});
        json!({"metadata": {"name": name}, "rules": Vec::from_iter((0..self.number(1..8)).map(rule))})
    }

    pub(crate) fn pod(&self, name: &str) -> Value {
        let variable = |number| json!({"name": format!("V{number}"), "value": self.word(3..40)});
        let env = Vec::from_iter((0..self.number(1..12)).map(variable));
        let container = json!({"name": "app", "image": self.word(5..30), "env": env});
        json!({"metadata": {"name": name}, "spec": {"automountServiceAccountToken": false, "containers": [container]}})
    }
}
