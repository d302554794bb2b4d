//! The state of the cluster and the stores at the end of a turn.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value as Json, json};

use super::cluster::{Cluster, items, text};

const RESOURCES: [&str; 6] = [
    "v1/externalsecrets",
    "v1/secretstores",
    "v1/clustersecretstores",
    "v1/clusterexternalsecrets",
    "v1alpha1/pushsecrets",
    "v1alpha1/clusterpushsecrets",
];
const PUSHED: [&str; 5] = ["properties", "rotating", "generated", "generated-first", "generated-child"];
/// The prefixes of a target's annotations that only Coffer writes. See `docs/contributing/internal-names.md`.
const COFFER_RECORDS: [&str; 5] = [
    "coffer.dev/absent-",
    "coffer.dev/credentials-",
    "coffer.dev/provenance-",
    "coffer.dev/stores-",
    "coffer.dev/templates-",
];

/// Values by `KIND NAMESPACE/NAME FIELD`.
pub(super) type Facts = BTreeMap<String, Json>;

#[derive(Default)]
pub(super) struct Snapshot {
    /// Everything that a change of operator must leave as it is.
    pub(super) facts: Facts,
    /// Objects and values that have not yet reached the state expected for this turn.
    pub(super) pending: Vec<String>,
    /// The number of objects of ESO's six main kinds.
    pub(super) objects: usize,
}

impl Snapshot {
    /// `since` is the start of the turn in RFC 3339, and `rotated` is its rotated value.
    pub(super) fn take(cluster: &Cluster, teams: &[String], since: &str, rotated: &str) -> Self {
        let mut snapshot = Self::default();
        for resource in RESOURCES {
            for object in cluster.list(&format!("/apis/external-secrets.io/{resource}")) {
                snapshot.object(&object, since);
            }
        }
        for secret in cluster.list("/api/v1/secrets").into_iter().filter(|it| !is_internal(it)) {
            snapshot.secret(secret, rotated);
        }
        for team in teams {
            snapshot.pushed(cluster, team, rotated);
        }
        snapshot
    }

    fn record(&mut self, id: &str, object: &Json, fields: &[&str]) {
        self.facts.extend(fields.iter().map(|field| (format!("{id} {field}"), object[field].clone())));
    }

    fn object(&mut self, object: &Json, since: &str) {
        let kind = text(&object["kind"]);
        let name = text(&object["metadata"]["name"]);
        let status = &object["status"];
        let id = format!("{kind} {}", key(object));
        let ready = &status["conditions"][0];
        let failing = name.starts_with("failing");
        let periodic =
            matches!(kind, "ExternalSecret" | "PushSecret") && !failing && !name.starts_with("generated");
        let expected_status = if failing { "False" } else { "True" };
        let awaits_refresh = periodic && text(&status["refreshTime"]) <= since;
        if ready["status"] != expected_status || awaits_refresh {
            self.pending.push(format!("{id}: {ready}, refreshed at {}", status["refreshTime"]));
        }
        self.objects += 1;

        let mut metadata = object["metadata"].clone();
        // Only Coffer records the selectors of a parent.
        if kind.starts_with("Cluster")
            && let Some(annotations) = metadata["annotations"].as_object_mut()
        {
            annotations.remove("coffer.dev/selectors");
            if annotations.is_empty() {
                metadata["annotations"].take();
            }
        }

        self.record(&id, &metadata, &["uid", "generation", "labels", "annotations"]);
        self.record(&id, ready, &["status", "reason"]);
        // Coffer appends the cause of a failure, or the number of absent entries, to ESO's message.
        self.facts.insert(format!("{id} message"), text(&ready["message"]).split([';', ':']).next().into());
        // Before the first sync, ESO writes an empty name and Coffer writes none.
        self.facts.insert(format!("{id} binding"), text(&status["binding"]["name"]).into());
        self.record(&id, status, &["syncedResourceVersion", "capabilities", "provisionedNamespaces"]);
        self.facts.insert(format!("{id} syncedPushSecrets"), without_receipts(&status["syncedPushSecrets"]));
    }

    fn secret(&mut self, mut secret: Json, rotated: &str) {
        let id = format!("Secret {}", key(&secret));
        if id.contains("/rotating") {
            if secret["data"].take() != json!({"value": BASE64_STANDARD.encode(rotated)}) {
                self.pending.push(format!("{id} is not rotated"));
            }
            secret["metadata"]["annotations"]["reconcile.external-secrets.io/data-hash"].take();
            secret["metadata"]["resourceVersion"].take();
        }

        if let Some(annotations) = secret.pointer_mut("/metadata/annotations").and_then(Json::as_object_mut) {
            annotations.retain(|key, _| !COFFER_RECORDS.iter().any(|prefix| key.starts_with(prefix)));
        }

        // ESO removes Coffer's records at its first refresh of a Secret that Coffer generated or took over.
        // ESO 2.9 edits the stores, and Coffer then records them in a target that may be deleted.
        if ["/several-sources", "/merge", "/generated", "/template-from", "/partial"]
            .iter()
            .any(|name| id.contains(name))
        {
            secret["metadata"]["resourceVersion"].take();
        }

        let owners = items(&secret["metadata"]["ownerReferences"]).iter();
        secret["owners"] = owners
            .map(|owner| json!([owner["apiVersion"], owner["kind"], owner["name"], owner["controller"]]))
            .collect();
        self.record(&id, &secret, &["data", "type", "immutable", "owners"]);
        self.record(&id, &secret["metadata"], &["uid", "resourceVersion", "labels", "annotations"]);
    }

    fn pushed(&mut self, cluster: &Cluster, team: &str, rotated: &str) {
        for name in PUSHED {
            let id = format!("Vault {team}/{name}");
            let response =
                cluster.vault.call("GET", &format!("/v1/secret/data/pushed/{team}/{name}"), &json!({}));
            let secret = serde_json::from_str::<Json>(&response.body).expect("JSON")["data"].take();
            if response.status != 200 || name == "rotating" && secret["data"] != json!({"value": rotated}) {
                self.pending.push(format!("{id} is not pushed"));
            } else if name != "rotating" {
                self.record(&id, &secret, &["data"]);
                self.record(&id, &secret["metadata"], &["version", "custom_metadata"]);
            }
        }

        let response =
            cluster.aws.call("secretsmanager.GetSecretValue", &json!({"SecretId": format!("pushed/{team}")}));
        if response.status != 200 {
            self.pending.push(format!("AWS {team} is not pushed"));
        }
        let secret = serde_json::from_str(&response.body).expect("JSON");
        self.record(&format!("AWS {team}/pushed"), &secret, &["SecretString", "SecretBinary", "VersionId"]);
    }

    /// The facts of one team that do not depend on its name or on chance.
    pub(super) fn of_team(&self, team: &str) -> Facts {
        const INDIVIDUAL: [&str; 6] =
            ["uid", "resourceVersion", "generation", "syncedResourceVersion", "VersionId", "created-by"];
        let mut facts = Facts::new();
        for (id, value) in self.facts.iter().filter(|(id, _)| id.contains(team)) {
            let members =
                value.as_object().into_iter().flatten().map(|(name, value)| (format!("{id} {name}"), value));
            for (id, value) in members.chain((!value.is_object()).then(|| (id.clone(), value))) {
                let random =
                    id.contains("/generated") && (id.contains(" data ") || id.ends_with("data-hash"));
                // ESO writes one version for each property, and Coffer one for all.
                let is_joined = id.ends_with("/properties version");
                let masked = random || is_joined || INDIVIDUAL.iter().any(|field| id.ends_with(field));
                let value = if masked {
                    json!(value.is_null())
                } else {
                    value.to_string().replace(team, "TEAM").into()
                };
                facts.insert(id.replace(team, "TEAM"), value);
            }
        }
        facts
    }
}

/// The pushed entries as ESO records them.
fn without_receipts(pushed: &Json) -> Json {
    let mut pushed = pushed.clone();
    let stores = pushed.as_object_mut().into_iter().flat_map(|stores| stores.values_mut());
    for entry in stores.filter_map(Json::as_object_mut).flat_map(|entries| entries.values_mut()) {
        let mut metadata = entry["metadata"].as_object().cloned().unwrap_or_default();
        metadata.remove("coffer.dev/receipts");
        entry["metadata"] = metadata.into();
    }
    pushed
}

pub(super) fn key(object: &Json) -> String {
    format!("{}/{}", text(&object["metadata"]["namespace"]), text(&object["metadata"]["name"]))
}

/// The facts of `before` that no longer hold.
pub(super) fn changes(label: &str, before: &Facts, after: &Facts) -> Vec<String> {
    let changed = before.iter().filter(|(id, value)| after.get(*id) != Some(value));
    changed
        .map(|(id, value)| format!("{label}: {id}: {value} -> {}", after.get(id).unwrap_or_default()))
        .collect()
}

/// Whether `secret` is one of Coffer's internal records or copies, which ESO does not have.
pub(super) fn is_internal(secret: &Json) -> bool {
    secret["metadata"]["labels"]["coffer.dev/internal"].is_string()
}
