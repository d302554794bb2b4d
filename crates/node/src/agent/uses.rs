//! The uses of Secrets that do not follow changes by themselves: environments and subPath mounts,
//! which are fixed when a container starts, and pull credentials, which are read at each pull.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, Pod};
use kube::ResourceExt;
use serde::{Deserialize, Serialize};

use super::materialised::Materialised;
use crate::digest;
use crate::manager::Objects;
use crate::manager::table::Kind;
use crate::references::pull_secrets;
use crate::report::{ANNOTATION, CONDITION, Consumer, ConsumerKind, ConsumerState, Report};
use crate::volume::payload::Payload;
use crate::volume::sub_path;

/// What a container would get from one Secret if it started now.
pub(crate) struct Use {
    /// With the Secret's newest version.
    consumer: Consumer,
    /// The digest of the values that it uses, or why it cannot get the newest ones.
    digest: Result<String, String>,
    /// The digest of the files that a subPath mount gets instead, while its volume cannot be updated.
    kept_digest: Option<String>,
}

/// What a container got from one Secret.
#[derive(Serialize, Deserialize)]
struct Held {
    version: String,
    /// Unknown after a restart of the node that cleared the tmpfs.
    digest: Option<String>,
}

/// Everything that the containers of a pod got when they started. It is stored only on the pod's tmpfs.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct FixedUses(BTreeMap<String, Held>);

impl FixedUses {
    /// The file's name in the pod's directory.
    pub(crate) const FILE: &str = "uses.json";

    /// The versions in the pod's last report.
    pub(super) fn of(pod: &Pod) -> Self {
        // A pod that is made from another's manifest has its annotations, but not its status.
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let reported = conditions.any(|condition| condition.type_ == CONDITION);
        let text = pod.annotations().get(ANNOTATION).filter(|_| reported);
        let report: Option<Report> = text.and_then(|text| serde_json::from_str(text).ok());
        let consumers = report.unwrap_or_default().consumers.into_iter();
        let held = consumers.filter(|one| !one.kind.follows_changes() && one.state != ConsumerState::Missing);
        Self(held.map(|one| (identity(&one), Held { version: one.resource_version, digest: None })).collect())
    }

    /// Records that a container starts with this use.
    pub(crate) fn give(&mut self, Use { consumer, digest, kept_digest }: &Use) {
        let digest = digest.clone().ok().or_else(|| kept_digest.clone());
        let held = Held { version: consumer.resource_version.clone(), digest };
        self.0.insert(identity(consumer), held);
    }

    /// Without a runtime, the first complete value counts as the container's. Returns whether this is it.
    pub(super) fn give_once(&mut self, used: &Use) -> bool {
        let first = used.digest.is_ok() && !self.0.contains_key(&identity(&used.consumer));
        if first {
            self.give(used);
        }
        first
    }

    /// Compares what the container holds with what it would get now.
    pub(super) fn compare(&mut self, Use { mut consumer, digest, .. }: Use) -> Consumer {
        let newest = std::mem::take(&mut consumer.resource_version);
        consumer.message = digest.clone().err().unwrap_or_default();
        let Some(held) = self.0.get_mut(&identity(&consumer)) else { return consumer };
        consumer.state = ConsumerState::Stale;
        if let Ok(digest) = digest
            && held.digest.as_ref().map_or(held.version == newest, |held| *held == digest)
        {
            *held = Held { version: newest, digest: Some(digest) };
            consumer.state = ConsumerState::Current;
        }
        Consumer { resource_version: held.version.clone(), ..consumer }
    }
}

fn identity(consumer: &Consumer) -> String {
    let (secret, container, volume, sub_path) = consumer.order();
    format!("{secret}/{container}/{volume}/{sub_path}")
}

/// A consumer that holds nothing yet.
fn consumer(kind: ConsumerKind, secret: &str, place: &str, resource_version: String) -> Consumer {
    let (secret, place, state) = (secret.to_owned(), place.to_owned(), ConsumerState::Missing);
    let (volume, sub_path, path, message) = Default::default();
    Consumer { secret, kind, place, volume, sub_path, path, resource_version, state, message }
}

/// One use for each Secret in a container's environment.
pub(crate) fn of_environment(container: &Container, objects: &Objects) -> Vec<Use> {
    // For each reference, its key (`None` for all) and whether it is required.
    let mut references: BTreeMap<&String, Vec<(Option<&String>, bool)>> = BTreeMap::new();
    for whole in container.env_from.iter().flatten().filter_map(|source| source.secret_ref.as_ref()) {
        references.entry(&whole.name).or_default().push((None, whole.optional != Some(true)));
    }
    for one in
        container.env.iter().flatten().filter_map(|one| one.value_from.as_ref()?.secret_key_ref.as_ref())
    {
        references.entry(&one.name).or_default().push((Some(&one.key), one.optional != Some(true)));
    }
    let uses = references.into_iter().filter(|(name, _)| !name.is_empty()).map(|(name, keys)| Use {
        consumer: consumer(ConsumerKind::Environment, name, &container.name, objects.version(name)),
        digest: digest_of_keys(objects, name, &keys),
        kept_digest: None,
    });
    uses.collect()
}

fn digest_of_keys(objects: &Objects, name: &str, keys: &[(Option<&String>, bool)]) -> Result<String, String> {
    for (key, _) in keys.iter().filter(|(_, required)| *required) {
        let secret = objects.required(Kind::Secret, name)?;
        if let Some(key) = key.filter(|key| !secret.data.contains_key(*key)) {
            return Err(format!("couldn't find key {key} in Secret {}/{name}", secret.namespace));
        }
    }
    let secret = objects.get(Kind::Secret, name)?;
    let data = secret.iter().flat_map(|secret| &secret.data).map(|(key, value)| (key, value.expose()));
    Ok(digest::of_entries(
        data.filter(|(name, _)| keys.iter().any(|(key, _)| key.is_none_or(|key| key == *name))),
    ))
}

/// One use for each Secret in each volume that a container mounts by subPath.
///
/// A subPath selects files of the payload by name; nothing is looked up in the volume's directory.
pub(crate) fn of_sub_paths(container: &Container, made: &BTreeMap<String, Materialised>) -> Vec<Use> {
    let mut uses = Vec::new();
    for mount in container.volume_mounts.iter().flatten() {
        let (Some(made), Some(sub_path)) = (made.get(&mount.name), sub_path::of(mount)) else { continue };
        // An expression may expand to a Secret's value, so it is reported as written and stands for all files.
        let select = |files| sub_path::select(files, mount, mount.sub_path.as_deref().unwrap_or_default());
        let selected =
            made.payload.as_ref().ok_or_else(|| made.failure.clone().unwrap_or_default()).and_then(select);
        // With several sources, it is unknown which of the kept files came from which Secret.
        let kept =
            made.kept.as_ref().filter(|_| made.origins.is_empty()).and_then(|files| select(files).ok());

        for volume in &made.consumers {
            let origin = made.origins.get(&volume.secret);
            let digest_of = |files: &Payload| {
                let own = files.iter().filter(|(path, _)| origin.is_none_or(|paths| paths.contains(*path)));
                digest::of_entries(own.map(|(path, file)| (path, file.content.expose())))
            };
            let digest = selected.as_ref().map(digest_of).map_err(String::clone);
            let consumer = Consumer {
                volume: mount.name.clone(),
                sub_path: sub_path.clone(),
                path: volume.path.clone(),
                ..consumer(
                    ConsumerKind::SubPath,
                    &volume.secret,
                    &container.name,
                    volume.resource_version.clone(),
                )
            };
            uses.push(Use { consumer, digest, kept_digest: kept.as_ref().map(digest_of) });
        }
    }
    uses
}

/// Pull credentials are read at each pull: what the manager has is what will be used.
pub(super) fn pull_credentials(pod: &Pod, objects: &Objects) -> Vec<Consumer> {
    let one = |name: &str| {
        let consumer = consumer(ConsumerKind::PullCredential, name, "", objects.version(name));
        match objects.required(Kind::Secret, name) {
            Ok(_) => Consumer { state: ConsumerState::Current, ..consumer },
            Err(message) => Consumer { message, ..consumer },
        }
    };
    pull_secrets(pod).into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use coffer_types::SecretBytes;
    use serde_json::json;

    use super::*;
    use crate::volume::payload::FileProjection;

    fn sub_path_uses(
        pod: &Pod,
        made: &BTreeMap<String, Materialised>,
        fixed: &mut FixedUses,
    ) -> Vec<Consumer> {
        let compare = |used| {
            fixed.give_once(&used);
            fixed.compare(used)
        };
        of_sub_paths(&crate::references::containers(pod)[0], made).into_iter().map(compare).collect()
    }

    fn pod(mounts: serde_json::Value) -> Pod {
        serde_json::from_value(json!({
            "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "volumeMounts": mounts}]},
        }))
        .expect("a pod")
    }

    fn made(version: &str, files: Option<&[(&str, &str)]>) -> BTreeMap<String, Materialised> {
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
        let made = Materialised {
            failure: files.is_none().then(|| consumer.message.clone()),
            consumers: vec![consumer],
            payload: files.map(|files| {
                files.iter().map(|(path, content)| ((*path).to_owned(), file(content))).collect()
            }),
            ..Materialised::default()
        };
        BTreeMap::from([("v".to_owned(), made)])
    }

    fn show(uses: &[Consumer]) -> Vec<String> {
        uses.iter()
            .map(|one| {
                format!(
                    "{} {} {} {:?} {:?} {}",
                    one.place, one.volume, one.sub_path, one.resource_version, one.state, one.message
                )
                .trim_end()
                .to_owned()
            })
            .collect()
    }

    /// Field case N3: a subPath mount holds what it was given, and is stale from the first change of its files on.
    #[test]
    fn n3_a_sub_path_mount_is_stale_when_its_files_change() {
        let mount = |sub_path: &str| json!([{"name": "v", "mountPath": "/m", "subPath": sub_path}]);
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
                    // It holds what the Secret holds again.
                    ("8", Some(&[("k", "one")]), "c v k \"8\" Current"),
                ],
            ),
            // The key is not there: nothing is held, and nothing is made in its place.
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
            // An expression may expand to anything: any change of the volume counts, and only its text is told.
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
                let uses = sub_path_uses(&pod, &made(version, *files), &mut fixed);
                assert_eq!(show(&uses).join("\n"), *expected, "version {version}");
                assert!(uses.iter().all(|one| !one.kind.follows_changes()));
            }
        }
    }

    /// After a restart of the node only the version is known: another one counts as another content.
    #[test]
    fn n3_a_restarted_node_knows_what_sub_path_mounts_hold() {
        let before = pod(json!([{"name": "v", "mountPath": "/m", "subPath": "k"}]));
        let mut fixed = FixedUses::of(&before);
        let consumers = sub_path_uses(&before, &made("1", Some(&[("k", "one")])), &mut fixed);
        let mut after = before.clone();
        let report = serde_json::to_string(&Report { consumers }).expect("a report");
        after.metadata.annotations = Some(BTreeMap::from([(ANNOTATION.to_owned(), report)]));
        let uses = sub_path_uses(&after, &made("2", Some(&[("k", "two")])), &mut FixedUses::of(&after));
        assert_eq!(show(&uses), ["c v k \"2\" Current"], "a copy of the manifest holds nothing yet");
        let status = json!({"conditions": [{"type": CONDITION, "status": "True"}]});
        after.status = serde_json::from_value(status).expect("a status");
        for (version, content, expected) in [
            ("1", "one", "c v k \"1\" Current"),
            ("2", "one", "c v k \"1\" Stale"),
            ("1", "one", "c v k \"1\" Current"),
        ] {
            let mut fixed = FixedUses::of(&after);
            let uses = sub_path_uses(&after, &made(version, Some(&[("k", content)])), &mut fixed);
            assert_eq!(show(&uses), [expected]);
        }
        let mut fixed = FixedUses::of(&after);
        for (version, content, expected) in [
            ("1", "one", "c v k \"1\" Current"),
            ("2", "one", "c v k \"2\" Current"),
            ("3", "x", "c v k \"2\" Stale"),
        ] {
            let uses = sub_path_uses(&after, &made(version, Some(&[("k", content)])), &mut fixed);
            assert_eq!(show(&uses), [expected]);
        }
    }
}
