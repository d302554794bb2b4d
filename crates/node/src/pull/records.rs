//! Which credentials have pulled which image, in the kubelet's file format.
//!
//! An intent is written before each pull and removed after its record, so an image that was pulled just before
//! a crash is not mistaken for a preloaded one. An unreadable record grants nothing.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use coffer_types::time::{Timestamp, rfc3339};
use serde_json::{Value as Json, json};

use crate::data_object::DataObject;
use crate::digest::sha256;

const API_VERSION: &str = "kubelet.config.k8s.io/v1beta1";
/// How many Secrets or service accounts are recorded as having pulled an image from one repository. The oldest is
/// dropped and must pull again.
const MAX_GRANTS: usize = 100;

/// `imagePullCredentialsVerificationPolicy`, which says when a pod needs credentials for an image that is
/// already cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Deserialize)]
pub(crate) enum Verification {
    NeverVerify,
    #[default]
    #[serde(alias = "")]
    NeverVerifyPreloadedImages,
    NeverVerifyAllowlistedImages,
    AlwaysVerify,
}

impl Verification {
    /// Validates `preloadedImagesVerificationAllowlist` for this policy.
    pub(crate) fn check(self, allowlist: &[String]) -> Result<(), String> {
        const FIELD: &str = "preloadedImagesVerificationAllowlist";
        if !allowlist.is_empty() && self != Self::NeverVerifyAllowlistedImages {
            return Err(format!("{FIELD} needs the policy NeverVerifyAllowlistedImages"));
        }

        for pattern in allowlist {
            let example = pattern.strip_suffix("/*").map_or(pattern.clone(), |prefix| format!("{prefix}/a"));
            if super::reference::repository(&example).is_none() || untagged(&example) != example {
                return Err(format!(
                    "{FIELD}: {pattern:?} is neither an image without a tag nor a prefix ending in /*"
                ));
            }
        }
        Ok(())
    }

    /// Whether every pod may use a cached image. `pulled` says that this node pulled it.
    pub(super) fn exempts(self, allowlist: &[String], image: &str, pulled: bool) -> bool {
        let listed = |pattern: &String| {
            pattern.strip_suffix('*').map_or(pattern == untagged(image), |prefix| image.starts_with(prefix))
        };
        match self {
            Self::NeverVerify => true,
            Self::NeverVerifyPreloadedImages => !pulled,
            Self::NeverVerifyAllowlistedImages => !pulled && allowlist.iter().any(listed),
            Self::AlwaysVerify => false,
        }
    }
}

/// An image name without its tag and digest.
fn untagged(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(name, _)| name)
}

/// The pods that may use a cached image without pulling it again.
#[derive(Clone, Default)]
pub(super) enum Grant {
    /// Every pod may use the image, because it was pulled anonymously or with the node's own credentials.
    #[default]
    AllPods,
    /// Only pods with the Secret or service account that pulled the image may use it. The values are the name of the
    /// list in the image's pull record, and the entry for that list.
    Listed(&'static str, Json),
}

impl Grant {
    pub(super) fn secret(secret: &DataObject, hash: String) -> Self {
        Self::Listed(
            "kubernetesSecrets",
            json!({"uid": secret.uid, "namespace": secret.namespace, "name": secret.name, "credentialHash": hash}),
        )
    }

    pub(super) fn account(metadata: &Json) -> Self {
        Self::Listed(
            "kubernetesServiceAccounts",
            json!({"uid": metadata["uid"], "namespace": metadata["namespace"], "name": metadata["name"]}),
        )
    }

    /// Whether an image's pull `record` allows these pods to use it. A Secret or service account matches by its UID,
    /// even if it was rotated since, or by the hash of its credential.
    pub(super) fn is_in(&self, record: &Json, repository: &str) -> bool {
        let mapping = &record["credentialMapping"][repository];
        let Self::Listed(list, entry) = self else { return mapping["nodePodsAccessible"] == true };
        let is_same = |other: &Json| {
            ["uid", "credentialHash"]
                .iter()
                .any(|field| entry[field].is_string() && entry[field] == other[field])
        };
        mapping[list].as_array().is_some_and(|entries| entries.iter().any(is_same))
    }
}

/// Why the files that mark image pulls in progress cannot be read. No cached image is used until that is repaired.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IntentError {
    #[error("cannot read {}: {cause}", path.display())]
    Unreadable { path: PathBuf, cause: io::Error },
    #[error("{} is not an ImagePullIntent; remove it", .0.display())]
    Damaged(PathBuf),
}

/// The directory `image_manager`. It records the image pulls in progress in `pulling`, and which credentials have
/// pulled each image in `pulled`.
pub(super) struct Records(pub(super) PathBuf);

impl Records {
    fn path(&self, kind: &str, name: &str) -> PathBuf {
        self.0.join(kind).join(format!("sha256-{}", sha256(name.as_bytes())))
    }

    /// Reads which credentials have pulled the image `id`. It is `None` only if no file exists; an unreadable file
    /// gives `null`.
    pub(super) fn read(&self, id: &str) -> Option<Json> {
        match std::fs::read(self.path("pulled", id)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            content => Some(serde_json::from_slice(&content.unwrap_or_default()).unwrap_or_default()),
        }
    }

    /// Records that the image `id` was pulled from `repository`, and that the pods of `grant` may use it.
    pub(super) fn add(&self, id: &str, repository: &str, grant: &Grant, now: Timestamp) -> io::Result<()> {
        let old = self.read(id).unwrap_or_default();
        let mut mappings = old["credentialMapping"].as_object().cloned().unwrap_or_default();
        let mut mapping = mappings.remove(repository).filter(Json::is_object).unwrap_or_default();

        match grant {
            Grant::AllPods => mapping = json!({"nodePodsAccessible": true}),
            Grant::Listed(list, entry) => {
                let others = mapping[list]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter(|other| other["uid"] != entry["uid"]);
                mapping[list] = [entry].into_iter().chain(others).take(MAX_GRANTS).cloned().collect();
            }
        }
        mappings.insert(repository.to_owned(), mapping);

        let record = json!({
            "kind": "ImagePulledRecord", "apiVersion": API_VERSION,
            "lastUpdatedTime": rfc3339(now), "imageRef": id, "credentialMapping": mappings,
        });
        write(&self.path("pulled", id), &record)
    }

    /// The images whose pulls have begun and have no known result.
    pub(super) fn intents(&self) -> Result<Vec<String>, IntentError> {
        let directory = self.0.join("pulling");
        let unreadable = |path: &Path, cause| IntentError::Unreadable { path: path.to_owned(), cause };
        let files = match std::fs::read_dir(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files.map_err(|error| unreadable(&directory, error))?,
        };

        let mut images = Vec::new();
        for file in files {
            let path = file.map_err(|error| unreadable(&directory, error))?.path();
            let content = match std::fs::read(&path) {
                // A file with an extension is an unfinished write, and a missing one belongs to a pull that
                // has just ended.
                _ if path.extension().is_some() => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                content => content.map_err(|error| unreadable(&path, error))?,
            };
            let intent: Json = serde_json::from_slice(&content).unwrap_or_default();
            let image = intent["image"].as_str().ok_or(IntentError::Damaged(path))?;
            images.push(image.to_owned());
        }
        Ok(images)
    }

    /// Writes the file that marks a pull as in progress, so that after a crash the image is not mistaken for a
    /// preloaded one.
    pub(super) fn begin(&self, image: &str) -> io::Result<()> {
        write(
            &self.path("pulling", image),
            &json!({"kind": "ImagePullIntent", "apiVersion": API_VERSION, "image": image}),
        )
    }

    /// Removes the file that marks the pull of `image` as in progress.
    pub(super) fn end(&self, image: &str) -> io::Result<()> {
        std::fs::remove_file(self.path("pulling", image))
    }
}

/// Replaces a file in one step, and syncs both the file and its directory.
fn write(path: &Path, content: &Json) -> io::Result<()> {
    let directory = path.parent().unwrap_or(path);
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    coffer_runtime::files::replace(path, content.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_image_is_granted_to_the_same_secret_or_credential() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records(directory.path().into());
        let grant =
            |uid, hash| Grant::Listed("kubernetesSecrets", json!({"uid": uid, "credentialHash": hash}));
        records.add("testimageref", "r/a", &grant("u", "h"), Timestamp::default()).unwrap();

        let granted = |repository| {
            let record = records.read("testimageref").unwrap();
            [grant("u", "rotated"), grant("copy", "h"), grant("x", "y"), Grant::AllPods]
                .map(|grant| grant.is_in(&record, repository))
        };
        assert_eq!((granted("r/a"), granted("r/b")), ([true, true, false, false], [false; 4]));

        let file = "pulled/sha256-b3c0cc4278800b03a308ceb2611161430df571ca733122f0a40ac8b9792a9064";
        std::fs::write(directory.path().join(file), "{").unwrap();
        assert_eq!(granted("r/a"), [false; 4]);
    }

    #[test]
    fn a_damaged_intent_is_an_error_and_an_unfinished_one_is_none() {
        let directory = tempfile::tempdir().unwrap();
        let records = Records(directory.path().into());
        assert!(records.intents().unwrap().is_empty());

        records.begin("r/a").unwrap();
        let other = records.path("pulling", "r/b");
        std::fs::write(other.with_extension("tmp"), "{").unwrap();
        assert_eq!(records.intents().unwrap(), ["r/a"]);

        std::fs::write(other, "{").unwrap();
        assert!(records.intents().unwrap_err().to_string().contains("is not an ImagePullIntent"));
    }

    #[test]
    fn each_policy_exempts_its_images() {
        for (policy, expected) in [
            (Verification::NeverVerify, [true, true, true]),
            (Verification::NeverVerifyPreloadedImages, [true, true, false]),
            (Verification::NeverVerifyAllowlistedImages, [true, false, false]),
            (Verification::AlwaysVerify, [false, false, false]),
        ] {
            let cases = [("r.example/a:1", false), ("other.example/a", false), ("r.example/a:1", true)];
            assert_eq!(
                cases.map(|(image, pulled)| policy.exempts(&["r.example/*".into()], image, pulled)),
                expected
            );
        }
    }
}
