//! The uses of Secrets that do not follow changes by themselves: environments and subPath mounts,
//! which are fixed when a container starts, and pull credentials, which are read at each pull.

use std::collections::BTreeMap;

use coffer_model::annotations::report::{
    ANNOTATION, CONDITION, Consumer, ConsumerKind, ConsumerState, Report,
};
use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::materialised::Materialised;
use crate::digest;
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::pull_secrets;
use crate::volume::payload::Payload;
use crate::volume::sub_path;

/// What a container would get from one Secret if it started now.
pub(crate) struct Use {
    /// The entry for this use in the node's annotation on the pod, with the Secret's newest version.
    consumer: Consumer,
    /// The digest of the values that the container would get, or the reason why it cannot get the newest ones.
    digest: Result<String, String>,
    /// The digest of the files that a subPath mount gets instead, while its volume cannot be updated.
    kept_digest: Option<String>,
}

/// What a container got from one Secret when it started.
#[derive(Serialize, Deserialize)]
struct Received {
    /// The newest resourceVersion of the Secret that is known to have these values.
    version: String,
    /// The digest of the values. It is unknown if the record was restored from the node's annotation on the pod, which
    /// has no digests.
    digest: Option<String>,
}

/// The versions and digests of the Secrets that a pod's containers got as variables or subPath mounts, which are fixed
/// when a container starts. The digests are stored only on the pod's tmpfs.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FixedUses(BTreeMap<String, Received>);

impl FixedUses {
    /// The name of the file in the pod's directory that records what its containers got from Secrets at their start.
    pub(crate) const FILE: &str = "uses.json";

    /// Restores what the containers got at their start from the node's annotation on the pod, which has the Secrets'
    /// versions but no digests.
    pub(super) fn of(pod: &Pod) -> Self {
        // A pod that is created from another's manifest has that pod's annotations, but not its status.
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_own_report = conditions.any(|condition| condition.type_ == CONDITION);
        let text = pod.annotations().get(ANNOTATION).filter(|_| is_own_report);
        let report: Option<Report> = text.and_then(|text| serde_json::from_str(text).ok());

        let consumers = report.unwrap_or_default().consumers.into_iter();
        let records = consumers
            .filter(|consumer| !consumer.kind.follows_changes() && consumer.state != ConsumerState::Missing)
            .map(|consumer| {
                (identity(&consumer), Received { version: consumer.resource_version, digest: None })
            });
        Self(records.collect())
    }

    /// Records the version and digest of the Secret values with which a container starts.
    pub(crate) fn record(&mut self, Use { consumer, digest, kept_digest }: &Use) {
        let digest = digest.clone().ok().or_else(|| kept_digest.clone());
        let received = Received { version: consumer.resource_version.clone(), digest };
        self.0.insert(identity(consumer), received);
    }

    /// Records what a container gets from a Secret, unless a value is missing or there is a record already, and returns
    /// whether it did. A node without a runtime treats the first complete value as the one that the container started
    /// with.
    pub(super) fn record_first(&mut self, used: &Use) -> bool {
        let is_first = used.digest.is_ok() && !self.0.contains_key(&identity(&used.consumer));
        if is_first {
            self.record(used);
        }
        is_first
    }

    /// Compares what the container holds with what it would get now, and returns the use as current, stale or missing.
    /// If the Secret has a new version with the same values, the record advances to that version.
    pub(super) fn compare(&mut self, Use { mut consumer, digest, .. }: Use) -> Consumer {
        let newest = std::mem::take(&mut consumer.resource_version);
        consumer.message = digest.clone().err().unwrap_or_default();
        let Some(received) = self.0.get_mut(&identity(&consumer)) else { return consumer };

        let is_unchanged = |digest: &String| match &received.digest {
            Some(received) => received == digest,
            None => received.version == newest,
        };
        consumer.state = match digest.ok().filter(is_unchanged) {
            Some(digest) => {
                *received = Received { version: newest, digest: Some(digest) };
                ConsumerState::Current
            }
            None => ConsumerState::Stale,
        };
        Consumer { resource_version: received.version.clone(), ..consumer }
    }
}

/// The key under which [`FixedUses`] records one use of a Secret: the Secret, container, volume and subPath.
fn identity(consumer: &Consumer) -> String {
    let (secret, container, volume, sub_path) = consumer.order();
    format!("{secret}/{container}/{volume}/{sub_path}")
}

/// Describes one use of a Secret, initially in the state `Missing`. `container` is empty for a pull credential.
fn consumer(kind: ConsumerKind, secret: &str, container: &str, resource_version: String) -> Consumer {
    Consumer {
        secret: secret.to_owned(),
        kind,
        place: container.to_owned(),
        volume: String::new(),
        sub_path: String::new(),
        path: String::new(),
        resource_version,
        state: ConsumerState::Missing,
        message: String::new(),
    }
}

/// One reference from a container's environment to a Secret.
struct SecretReference<'a> {
    /// The key that `secretKeyRef` selects. It is `None` for `envFrom`, which takes all keys.
    key: Option<&'a String>,
    is_required: bool,
}

/// Returns what a container's environment would get from each of its Secrets if the container started now.
pub(crate) fn of_environment(container: &Container, objects: &Objects) -> Vec<Use> {
    let mut by_secret: BTreeMap<&String, Vec<SecretReference<'_>>> = BTreeMap::new();
    for source in container.env_from.iter().flatten().filter_map(|source| source.secret_ref.as_ref()) {
        let reference = SecretReference { key: None, is_required: source.optional != Some(true) };
        by_secret.entry(&source.name).or_default().push(reference);
    }
    let variables = container.env.iter().flatten();
    for selector in variables.filter_map(|variable| variable.value_from.as_ref()?.secret_key_ref.as_ref()) {
        let reference =
            SecretReference { key: Some(&selector.key), is_required: selector.optional != Some(true) };
        by_secret.entry(&selector.name).or_default().push(reference);
    }

    let uses = by_secret.into_iter().filter(|(name, _)| !name.is_empty()).map(|(name, references)| Use {
        consumer: consumer(ConsumerKind::Environment, name, &container.name, objects.version(name)),
        digest: digest_of_keys(objects, name, &references),
        kept_digest: None,
    });
    uses.collect()
}

/// The digest of the values that `references` select from the Secret `name`.
/// If a required Secret or key is missing, the error is the kubelet's message.
fn digest_of_keys(
    objects: &Objects,
    name: &str,
    references: &[SecretReference<'_>],
) -> Result<String, String> {
    for reference in references.iter().filter(|reference| reference.is_required) {
        let secret = objects.required(Kind::Secret, name)?;
        if let Some(key) = reference.key.filter(|key| !secret.data.contains_key(*key)) {
            return Err(format!("couldn't find key {key} in Secret {}/{name}", secret.namespace));
        }
    }

    let is_selected = |key: &String| {
        references.iter().any(|reference| reference.key.is_none_or(|selected| selected == key))
    };
    let secret = objects.get(Kind::Secret, name)?;
    let data = secret.iter().flat_map(|secret| &secret.data).map(|(key, value)| (key, value.expose()));
    Ok(digest::of_entries(data.filter(|(key, _)| is_selected(key))))
}

/// Returns what a container's subPath mounts would get from each Secret if the container started now.
///
/// A subPath selects files of the payload by name; nothing is looked up in the volume's directory.
pub(crate) fn of_sub_paths(container: &Container, volumes: &BTreeMap<String, Materialised>) -> Vec<Use> {
    let mut uses = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let Some(volume) = volumes.get(&mount.name) else { continue };
        let Some(sub_path) = sub_path::of(mount) else { continue };

        // An expression may expand to a Secret's value, so it is reported as written and stands for all files.
        let select = |files| sub_path::select(files, mount, mount.sub_path.as_deref().unwrap_or_default());
        let selected = volume.payload().and_then(select);
        // With several sources, it is unknown which of the files that a failed update has left in place came from which
        // Secret.
        let kept = volume.kept().filter(|_| volume.origins.is_empty()).and_then(|files| select(files).ok());

        for of_volume in &volume.consumers {
            let Consumer { secret, resource_version, .. } = of_volume;
            let origin = volume.origins.get(secret);
            let digest_of = |files: &Payload| {
                let own = files.iter().filter(|(path, _)| origin.is_none_or(|paths| paths.contains(*path)));
                digest::of_entries(own.map(|(path, file)| (path, file.content.expose())))
            };

            let digest = selected.as_ref().map(digest_of).map_err(String::clone);
            let consumer = Consumer {
                volume: mount.name.clone(),
                sub_path: sub_path.clone(),
                path: of_volume.path.clone(),
                ..consumer(ConsumerKind::SubPath, secret, &container.name, resource_version.clone())
            };
            uses.push(Use { consumer, digest, kept_digest: kept.as_ref().map(digest_of) });
        }
    }
    uses
}

/// Returns the state of each of the pod's pull Secrets. Each pull reads them again, so one that exists is always
/// current.
pub(super) fn pull_credentials(pod: &Pod, objects: &Objects) -> Vec<Consumer> {
    let entry = |name: &str| {
        let consumer = consumer(ConsumerKind::PullCredential, name, "", objects.version(name));
        match objects.required(Kind::Secret, name) {
            Ok(_) => Consumer { state: ConsumerState::Current, ..consumer },
            Err(message) => Consumer { message, ..consumer },
        }
    };
    pull_secrets(pod).into_iter().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use coffer_types::SecretBytes;
    use serde_json::json;

    use super::*;
    use crate::agent::materialised::Update;
    use crate::volume::payload::FileProjection;

    fn sub_path_uses(
        pod: &Pod,
        volumes: &BTreeMap<String, Materialised>,
        fixed: &mut FixedUses,
    ) -> Vec<Consumer> {
        let compare = |used| {
            fixed.record_first(&used);
            fixed.compare(used)
        };
        of_sub_paths(&crate::references::containers(pod)[0], volumes).into_iter().map(compare).collect()
    }

    fn pod(mounts: serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "volumeMounts": mounts}]},
        }))
        .expect("a pod")
    }

    /// The volume `v` after an update from this version of the Secret `db`. Without `files`, the Secret is missing.
    fn volumes(version: &str, files: Option<&[(&str, &str)]>) -> BTreeMap<String, Materialised> {
        let file = |content: &str| FileProjection {
            content: SecretBytes::from(content.to_owned()),
            mode: 0o644,
            owner: None,
        };
        let consumer = Consumer {
            secret: "db".to_owned(),
            kind: ConsumerKind::Volume,
            place: "v".to_owned(),
            volume: String::new(),
            sub_path: String::new(),
            path: "/node/v".to_owned(),
            resource_version: version.to_owned(),
            state: ConsumerState::Current,
            message: if files.is_some() { String::new() } else { "secret \"db\" not found".to_owned() },
        };

        let update = match files {
            Some(files) => Update::Succeeded(
                files.iter().map(|(path, content)| ((*path).to_owned(), file(content))).collect(),
            ),
            None => Update::Failed { message: consumer.message.clone(), kept: None, awaits_response: false },
        };
        let volume = Materialised { consumers: vec![consumer], update, ..Materialised::default() };
        BTreeMap::from([("v".to_owned(), volume)])
    }

    /// Renders each entry as `CONTAINER VOLUME SUBPATH "VERSION" STATE MESSAGE`.
    fn show(uses: &[Consumer]) -> Vec<String> {
        let line = |Consumer { place, volume, sub_path, resource_version, state, message, .. }: &Consumer| {
            format!("{place} {volume} {sub_path} {resource_version:?} {state:?} {message}")
                .trim_end()
                .to_owned()
        };
        uses.iter().map(line).collect()
    }

    /// A subPath mount keeps the files that it started with, and is stale while the Secret has other content for them.
    #[test]
    fn a_sub_path_mount_is_stale_when_its_files_change() {
        let mount = |sub_path: &str| json!([{"name": "v", "mountPath": "/m", "subPath": sub_path}]);
        // A step has the Secret's version, its files if it exists, and the expected entry.
        type Step<'a> = (&'a str, Option<&'a [(&'a str, &'a str)]>, &'a str);
        let cases: [(serde_json::Value, &[Step<'_>]); 5] = [
            (
                mount("k"),
                &[
                    ("1", None, "c v k \"\" Missing secret \"db\" not found"),
                    ("2", Some(&[("k", "one")]), "c v k \"2\" Current"),
                    // Only metadata or another key changed: the mount holds the newest content.
                    ("3", Some(&[("k", "one"), ("other", "x")]), "c v k \"3\" Current"),
                    ("4", Some(&[("k", "two")]), "c v k \"3\" Stale"),
                    ("5", Some(&[("k", "three")]), "c v k \"3\" Stale"),
                    ("6", Some(&[("other", "x")]), "c v k \"3\" Stale subPath \"k\" is not in the volume"),
                    ("7", None, "c v k \"3\" Stale secret \"db\" not found"),
                    // The Secret returns to the content that the mount holds.
                    ("8", Some(&[("k", "one")]), "c v k \"8\" Current"),
                ],
            ),
            // While the key is missing, the mount holds nothing.
            (
                mount("absent"),
                &[
                    (
                        "1",
                        Some(&[("k", "one")]),
                        "c v absent \"\" Missing subPath \"absent\" is not in the volume",
                    ),
                    ("2", Some(&[("absent", "x")]), "c v absent \"2\" Current"),
                ],
            ),
            (
                mount("dir/"),
                &[
                    ("1", Some(&[("dir/a", "one"), ("directory", "x")]), "c v dir/ \"1\" Current"),
                    ("2", Some(&[("dir/a", "one"), ("directory", "y")]), "c v dir/ \"2\" Current"),
                    ("3", Some(&[("dir/a", "one"), ("dir/b", "new")]), "c v dir/ \"2\" Stale"),
                ],
            ),
            // An expression may expand to anything, so any change of the volume counts. It is reported unexpanded.
            (
                json!([{"name": "v", "mountPath": "/m", "subPathExpr": "$(PASSWORD)"}]),
                &[
                    ("1", Some(&[("k", "one")]), "c v $(PASSWORD) \"1\" Current"),
                    ("2", Some(&[("k", "two")]), "c v $(PASSWORD) \"1\" Stale"),
                ],
            ),
            (json!([{"name": "v", "mountPath": "/m"}]), &[("1", Some(&[("k", "one")]), "")]),
        ];

        for (mounts, steps) in cases {
            let pod = pod(mounts);
            let mut fixed = FixedUses::of(&pod);
            for (version, files, expected) in steps {
                let uses = sub_path_uses(&pod, &volumes(version, *files), &mut fixed);
                assert_eq!(show(&uses).join("\n"), *expected, "version {version}");
                assert!(uses.iter().all(|consumer| !consumer.kind.follows_changes()));
            }
        }
    }

    /// A node that restores its records from the report knows only the versions, so it treats another version
    /// as a change.
    #[test]
    fn a_restarted_node_knows_what_sub_path_mounts_hold() {
        let before = pod(json!([{"name": "v", "mountPath": "/m", "subPath": "k"}]));
        let mut fixed = FixedUses::of(&before);
        let consumers = sub_path_uses(&before, &volumes("1", Some(&[("k", "one")])), &mut fixed);

        let mut after = before.clone();
        let report = serde_json::to_string(&Report { consumers }).expect("a report");
        after.metadata.annotations = Some(BTreeMap::from([(ANNOTATION.to_owned(), report)]));
        let uses = sub_path_uses(&after, &volumes("2", Some(&[("k", "two")])), &mut FixedUses::of(&after));
        assert_eq!(show(&uses), ["c v k \"2\" Current"], "a copy of the manifest holds nothing yet");

        let status = json!({"conditions": [{"type": CONDITION, "status": "True"}]});
        after.status = serde_json::from_value(status).expect("a status");
        for (version, content, expected) in [
            ("1", "one", "c v k \"1\" Current"),
            ("2", "one", "c v k \"1\" Stale"),
            ("1", "one", "c v k \"1\" Current"),
        ] {
            let mut fixed = FixedUses::of(&after);
            let uses = sub_path_uses(&after, &volumes(version, Some(&[("k", content)])), &mut fixed);
            assert_eq!(show(&uses), [expected]);
        }

        let mut fixed = FixedUses::of(&after);
        for (version, content, expected) in [
            ("1", "one", "c v k \"1\" Current"),
            ("2", "one", "c v k \"2\" Current"),
            ("3", "x", "c v k \"2\" Stale"),
        ] {
            let uses = sub_path_uses(&after, &volumes(version, Some(&[("k", content)])), &mut fixed);
            assert_eq!(show(&uses), [expected]);
        }
    }
}
