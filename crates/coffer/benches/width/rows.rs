//! The rows of the benchmark. They leave the cluster at the size at which they have found it.

use serde_json::{Value, json};

use crate::cluster::{Cluster, Request};
use crate::inputs::{
    CRDS, CUSTOM, FEW, Inputs, MANY, NAMESPACES, NODES, PODS, ROLES, SECRETS, SERVICES, crd_name, named,
    objects_of_crd,
};

/// How often a cheap request is repeated.
const OFTEN: usize = 200;
/// How often an expensive request is repeated.
const RARELY: usize = 20;
/// The approximate number of built-in resources that have a namespace.
const BUILT_IN_RESOURCES: usize = 30;

pub(crate) struct Cost {
    pub(crate) what: String,
    /// The CPU time for each object that the row has read or written.
    pub(crate) microseconds: f64,
}

/// Measures every row on a cluster of `scale` times the usual size.
pub(crate) fn measure(cluster: &Cluster, inputs: &Inputs, scale: usize) -> Vec<Cost> {
    let mut run = Run { cluster, inputs, scale, costs: Vec::new() };
    run.verbs("Secret", SECRETS, |name| inputs.secret(name));
    run.verbs("custom", CUSTOM, |name| inputs.custom(name));
    run.kinds();
    run.subresources();
    run.documents();
    run.definitions();
    run.controllers();
    run.costs
}

struct Run<'a> {
    cluster: &'a Cluster,
    inputs: &'a Inputs,
    scale: usize,
    costs: Vec<Cost>,
}

fn names(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|number| format!("n{number}"))
}

impl Run<'_> {
    /// Adds the row of some work that concerns `objects` objects.
    fn row(&mut self, what: &str, objects: usize, work: impl FnOnce()) {
        let microseconds = self.cluster.cpu_of(work).as_secs_f64() * 1e6 / objects as f64;
        eprintln!("  {what}: {microseconds:.1}");
        self.costs.push(Cost { what: what.to_owned(), microseconds });
    }

    /// Adds the row of one request for each of [`OFTEN`] names.
    fn each(&mut self, what: &str, request: impl Fn(&str) -> Request) {
        let cluster = self.cluster;
        self.row(what, OFTEN, || cluster.send(names(OFTEN).map(|name| request(&name))));
    }

    /// Adds the row of a read that returns `usual` objects at the usual size. Its first response is not measured.
    fn read(&mut self, what: &str, usual: usize, request: impl Fn() -> Request) {
        let cluster = self.cluster;
        cluster.cpu_of(|| cluster.send([request()]));
        self.row(what, RARELY * usual * self.scale, || cluster.send((0..RARELY).map(|_| request())));
    }

    /// Sends a request for each of `count` names, without measuring it.
    fn prepare(&self, count: usize, request: impl Fn(&str) -> Request) {
        self.cluster.cpu_of(|| self.cluster.send(names(count).map(|name| request(&name))));
    }

    fn verbs(&mut self, kind: &str, path: &str, object: impl Fn(&str) -> Value) {
        let (cluster, inputs) = (self.cluster, self.inputs);
        let url = |name: &str| format!("{path}/{name}");
        let label = || json!({"metadata": {"labels": {"run": "x", "word": inputs.word(5..20)}}});

        let table = "application/json;as=Table;v=v1;g=meta.k8s.io";
        let metadata = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
        self.read(&format!("{kind}: list"), MANY, || Request::get(path));
        self.read(&format!("{kind}: list by label"), MANY, || {
            Request::get(&format!("{path}?labelSelector=app=a"))
        });
        self.read(&format!("{kind}: list as a table"), MANY, || Request::get(path).with("accept", table));
        self.read(&format!("{kind}: list of metadata"), MANY, || Request::get(path).with("accept", metadata));
        self.read(&format!("{kind}: watch"), MANY, || {
            Request::get(&format!("{path}?watch=1&timeoutSeconds=1"))
        });

        self.each(&format!("{kind}: dry run"), |name| {
            Request::post(&format!("{path}?dryRun=All"), &object(name))
        });
        self.each(&format!("{kind}: create"), |name| Request::post(path, &object(name)));
        self.each(&format!("{kind}: get"), |name| Request::get(&url(name)));
        let updates = Vec::from_iter(names(OFTEN).map(|name| {
            let mut stored: Value =
                serde_json::from_slice(cluster.call(Request::get(&url(&name))).body()).expect("JSON");
            stored["metadata"]["labels"]["word"] = inputs.word(5..20).into();
            Request::put(&url(&name), &stored)
        }));
        self.row(&format!("{kind}: update"), OFTEN, || cluster.send(updates));
        self.each(&format!("{kind}: merge patch"), |name| Request::merge(&url(name), &label()));
        self.each(&format!("{kind}: JSON patch"), |name| {
            let patch = json!([{"op": "add", "path": "/metadata/labels/word", "value": inputs.word(5..20)}]);
            Request::patch(&url(name), "json-patch+json", &patch)
        });
        let apply = |name: &str, object: &Value| {
            Request::patch(
                &format!("{path}/{name}?fieldManager=bench&force=true"),
                "apply-patch+yaml",
                object,
            )
        };
        self.each(&format!("{kind}: apply"), |name| apply(name, &object(name)));
        self.each(&format!("{kind}: delete"), |name| Request::delete(&url(name)));

        self.prepare(OFTEN, |name| Request::post(path, &object(name)));
        self.prepare(OFTEN, |name| Request::merge(&url(name), &label()));
        let collection = Request::delete(&format!("{path}?labelSelector=run=x"));
        self.row(&format!("{kind}: deletecollection"), OFTEN, || cluster.send([collection]));
    }

    /// The kinds whose writes depend on other objects.
    fn kinds(&mut self) {
        let inputs = self.inputs;
        for kind in ["ClusterIP", "NodePort"] {
            self.each(&format!("Service, {kind}: create"), |name| {
                Request::post(SERVICES, &inputs.service(name, kind))
            });
            self.each(&format!("Service, {kind}: delete"), |name| {
                Request::delete(&format!("{SERVICES}/{name}"))
            });
        }
        self.each("ClusterRole: create", |name| Request::post(ROLES, &inputs.role(name)));
        self.each("ClusterRole: delete", |name| Request::delete(&format!("{ROLES}/{name}")));
        self.each("SubjectAccessReview: create", |name| {
            let spec = json!({"user": name, "resourceAttributes": {"verb": "get", "resource": "secrets"}});
            Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews", &json!({"spec": spec}))
        });
        self.each("pod: create", |name| Request::post(PODS, &inputs.pod(name)));
        self.each("pod: strategic merge patch", |name| {
            let patch = json!({"spec": {"containers": [{"name": "app", "image": inputs.word(5..30)}]}});
            Request::patch(&format!("{PODS}/{name}"), "strategic-merge-patch+json", &patch)
        });
    }

    /// This uses the pods of [`Self::kinds`], and deletes them.
    fn subresources(&mut self) {
        let inputs = self.inputs;
        self.each("pod: binding", |name| {
            let binding = json!({"metadata": {"name": name}, "target": {"kind": "Node", "name": "o0"}});
            Request::post(&format!("{PODS}/{name}/binding"), &binding)
        });
        self.each("pod: status", |name| {
            Request::merge(
                &format!("{PODS}/{name}/status"),
                &json!({"status": {"message": inputs.word(5..30)}}),
            )
        });
        self.each("pod: eviction", |name| {
            let mut eviction =
                json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
            eviction["deleteOptions"] = json!({"gracePeriodSeconds": 0});
            Request::post(&format!("{PODS}/{name}/eviction"), &eviction)
        });
        self.each("ServiceAccount: token", |_| {
            Request::post("/api/v1/namespaces/default/serviceaccounts/default/token", &json!({"spec": {}}))
        });
        for (subresource, field) in [("status", "status"), ("scale", "spec")] {
            self.each(&format!("custom: {subresource}"), |name| {
                let url = format!("{CUSTOM}/{}/{subresource}", name.replace('n', "o"));
                Request::merge(&url, &json!({field: {"replicas": inputs.number(2..100_000)}}))
            });
        }
    }

    fn documents(&mut self) {
        let aggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let protobuf = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
        self.read("discovery: aggregated, per CRD", FEW, || Request::get("/apis").with("accept", aggregated));
        self.read("discovery: groups, per CRD", FEW, || Request::get("/apis"));
        self.read("OpenAPI v2, per CRD", FEW, || Request::get("/openapi/v2").with("accept", protobuf));
        self.read("OpenAPI v2 as JSON, per CRD", FEW, || {
            Request::get("/openapi/v2").with("accept", "application/json")
        });
        self.read("OpenAPI v3: index, per CRD", FEW, || Request::get("/openapi/v3"));
        self.read("metrics, per CRD", FEW, || Request::get("/metrics"));

        let response = self.cluster.call(Request::get("/openapi/v2"));
        let tag = response.headers()["etag"].to_str().expect("a tag");
        self.each("OpenAPI v2: not modified", |_| Request::get("/openapi/v2").with("if-none-match", tag));
        for (what, path) in [
            ("discovery: one group", "/apis/g0.example.com/v1"),
            ("OpenAPI v3: one group", "/openapi/v3/apis/g0.example.com/v1"),
            ("version", "/version"),
            ("readyz", "/readyz"),
        ] {
            self.prepare(1, |_| Request::get(path));
            self.each(what, |_| Request::get(path));
        }
    }

    fn definitions(&mut self) {
        let (cluster, inputs) = (self.cluster, self.inputs);
        let numbers = || (0..RARELY).map(|number| 1000 * self.scale + number);
        let numbers = Vec::from_iter(numbers());
        let url = |number: &usize| format!("{CRDS}/{}", crd_name(*number));

        self.row("CRD: create", RARELY, || {
            cluster.send(numbers.iter().map(|number| Request::post(CRDS, &inputs.crd(*number))));
            numbers.iter().for_each(|number| cluster.wait_for(&objects_of_crd(*number), "items"));
        });
        let label = json!({"metadata": {"labels": {"run": "x"}}});
        self.row("CRD: label", RARELY, || {
            cluster.send(numbers.iter().map(|number| Request::merge(&url(number), &label)))
        });
        self.row("OpenAPI v2 after a change, per CRD", FEW * self.scale, || {
            cluster.send([Request::get("/openapi/v2")])
        });
        self.row("CRD: delete", RARELY, || {
            cluster.send(numbers.iter().map(|number| Request::delete(&url(number))));
            numbers.iter().for_each(|number| cluster.wait_for(&url(number), "NotFound"));
        });
    }

    /// Adds the row of a controller. For each name, it sends a request and waits until a path has `expected`.
    fn reaction(
        &mut self,
        what: &str,
        request: impl Fn(&str) -> Request,
        path: impl Fn(&str) -> String,
        expected: &str,
    ) {
        let cluster = self.cluster;
        self.row(what, RARELY, || {
            cluster.send(names(RARELY).map(|name| request(&name)));
            names(RARELY).for_each(|name| cluster.wait_for(&path(&name), expected));
        });
    }

    fn controllers(&mut self) {
        let (cluster, inputs) = (self.cluster, self.inputs);
        let within = |namespace: &str, rest: &str| format!("{NAMESPACES}/{namespace}/{rest}");

        let create = |name: &str| Request::post(NAMESPACES, &named(name));
        let root_ca = |name: &str| within(name, "configmaps/kube-root-ca.crt");
        self.reaction("namespace: account and root CA", create, root_ca, "CERTIFICATE");
        names(RARELY).for_each(|name| cluster.wait_for(&within(&name, "serviceaccounts/default"), "uid"));

        let annotations = json!({"kubernetes.io/service-account.name": "default"});
        let token = json!({"metadata": {"name": "t", "annotations": annotations}, "type": "kubernetes.io/service-account-token"});
        let create = |name: &str| Request::post(&within(name, "secrets"), &token);
        self.reaction("token Secret: fill", create, |name| within(name, "secrets/t"), "\"token\"");

        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"secrets": "9"}}});
        let create = |name: &str| Request::post(&within(name, "resourcequotas"), &quota);
        self.reaction("quota: count", create, |name| within(name, "resourcequotas/q"), "\"used\"");

        let url = |name: &str| format!("{NAMESPACES}/{name}");
        self.reaction("namespace: delete, per resource", |name| Request::delete(&url(name)), url, "NotFound");
        // Every resource has to be searched for the namespace's objects.
        if let Some(cost) = self.costs.last_mut() {
            cost.microseconds /= (BUILT_IN_RESOURCES + FEW * self.scale) as f64;
        }

        let url = |name: &str| format!("{SECRETS}/{name}");
        let create = |name: &str| {
            let mut dependent = inputs.secret(name);
            let owner =
                json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": inputs.word(30..31)});
            dependent["metadata"]["ownerReferences"] = json!([owner]);
            Request::post(SECRETS, &dependent)
        };
        self.reaction("garbage: collect", create, url, "NotFound");

        let url = |name: &str| format!("{ROLES}/{name}");
        let create = |name: &str| {
            let selectors = json!([{"matchLabels": {"rbac.authorization.k8s.io/aggregate-to-view": "true"}}]);
            Request::post(
                ROLES,
                &json!({"metadata": {"name": name}, "aggregationRule": {"clusterRoleSelectors": selectors}}),
            )
        };
        self.reaction("ClusterRole: aggregate", create, url, "configmaps");
        self.prepare(RARELY, |name| Request::delete(&url(name)));

        let policies = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
        let url = |name: &str| format!("{policies}/{name}");
        let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["secrets"]});
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "object.type != ''"}]});
        let create = |name: &str| Request::post(policies, &json!({"metadata": {"name": name}, "spec": spec}));
        self.reaction("policy: check types", create, url, "observedGeneration");
        self.prepare(RARELY, |name| Request::delete(&url(name)));

        let url = |name: &str| format!("{NODES}/{name}");
        let status = json!({"conditions": [{"type": "Ready", "status": "Unknown"}]});
        let create =
            |name: &str| Request::post(NODES, &json!({"metadata": {"name": name}, "status": status}));
        self.reaction("node: taint", create, url, "node.kubernetes.io/unreachable");
        self.prepare(RARELY, |name| Request::delete(&url(name)));
    }
}
