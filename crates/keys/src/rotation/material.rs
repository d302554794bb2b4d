//! The root Secret, seed bundles and key Secrets.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_crypto::check_value::{KeyIdentity, key_check_value, root_check_value};
use coffer_crypto::derive::{self, Algorithm, DeriveError, Profile, SECRET_LEN, to_base64};
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::Error;
use super::encryption_probe::Encrypts;
use super::file::KeyFile;
use super::kinds::{self, BUNDLES, NAMESPACE, annotation, text};
use super::layout::KeyId;
use super::machine::Problem;
use super::spec::Deterministic;

const ROOT_DATA_KEY: &str = "root-key";
const REVISION_LABEL: &str = "coffer.dev/key-revision";
const SEED: &str = "coffer.dev/seed-bundle";
const ROOT_CHECK: &str = "coffer.dev/root-check-value";
const KEY_CHECK: &str = "coffer.dev/key-check-value";

/// Generates 32 random bytes, for a root secret, a seed or an encryption key.
pub fn generate(random: &dyn Random) -> Result<SecretBytes, Error> {
    let mut bytes = vec![0; SECRET_LEN];
    random.fill(&mut bytes).map_err(Error::rejected)?;
    Ok(bytes.into())
}

/// Reads the root secret from which keys are derived. The inner error describes a missing or invalid one.
pub(super) async fn read_root(api: &Api, name: &str) -> Result<Result<SecretBytes, Problem>, ApiError> {
    let problem = |reason, cause: &str| Problem::new(reason, format!("Secret {NAMESPACE}/{name}: {cause}"));
    let Some(secret) = api.get::<Json>(&SECRETS, &ObjectKey::new(NAMESPACE, name)).await? else {
        return Ok(Err(problem(
            "RootSecretMissing",
            "not found; install the group's root with: coffer keys root create",
        )));
    };
    Ok(match data(&secret, ROOT_DATA_KEY) {
        Some(root) if root.len() == SECRET_LEN => Ok(root),
        Some(root) => Err(problem("RootSecretInvalid", &DeriveError::Root(root.len()).to_string())),
        None => Err(problem("RootSecretInvalid", "the data key root-key is missing")),
    })
}

pub(super) async fn create_root(
    api: &Api,
    name: &str,
    root: &SecretBytes,
    _: Encrypts,
) -> Result<(), ApiError> {
    let body = json!({"metadata": {"name": name}, "immutable": true, "data": {ROOT_DATA_KEY: STANDARD.encode(root.expose())}});
    kinds::create(api, &SECRETS, body).await.map_err(|error| redact(error, name))
}

/// The spec of an EtcdKeySeedBundle: the public inputs from which one key is derived, together with the root secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Seed {
    pub(super) revision: u64,
    #[serde(rename = "replicationGroupID")]
    pub(super) group: String,
    dimension: String,
    derivation_algorithm: String,
    seed: String,
}

impl Seed {
    pub(super) fn generate(
        settings: &Deterministic,
        revision: u64,
        random: &dyn Random,
    ) -> Result<Self, Error> {
        Ok(Self {
            revision,
            group: settings.group.clone(),
            dimension: settings.dimension.clone(),
            derivation_algorithm: settings.derivation_algorithm.clone(),
            seed: HEXLOWER.encode(generate(random)?.expose()),
        })
    }

    /// Reads the spec of a bundle. Replication bypasses the schema, so any field may be missing or invalid.
    pub(super) fn of(bundle: &Json) -> Self {
        let field = |name: &str, default: &str| bundle["spec"][name].as_str().unwrap_or(default).to_owned();
        Self {
            revision: bundle["spec"]["revision"].as_u64().unwrap_or(0),
            group: field("replicationGroupID", ""),
            dimension: field("dimension", "default"),
            derivation_algorithm: field("derivationAlgorithm", Algorithm::default().name()),
            seed: field("seed", ""),
        }
    }

    pub(super) fn belongs_to(&self, settings: &Deterministic) -> bool {
        self.group == settings.group && self.dimension == settings.dimension
    }

    pub(super) fn derive(&self, root: &SecretBytes) -> Result<KeySecret, DeriveError> {
        let identity =
            KeyIdentity { group: &self.group, dimension: &self.dimension, revision: self.revision };
        let bundle =
            derive::Bundle { identity, seed: &self.seed, algorithm: self.derivation_algorithm.parse()? };
        let key = derive::derive(root.expose(), bundle, Profile::default())?;
        Ok(KeySecret {
            key_check_value: key_check_value(key.expose(), identity).unwrap_or_default(),
            root_check_value: root_check_value(root.expose(), &self.group).unwrap_or_default(),
            seed: Some(self.clone()),
            ..KeySecret::new(self.revision, to_base64(&key))
        })
    }

    fn bundle_name(&self) -> String {
        match self.dimension.as_str() {
            "default" => format!("rev-{}", self.revision),
            other => {
                let safe =
                    other.to_ascii_lowercase().replace(|letter: char| !letter.is_ascii_alphanumeric(), "-");
                format!("rev-{safe}-{}", self.revision)
            }
        }
    }
}

/// Derives a seed bundle's key from the root secret. Fails if the bundle records that it was created with another root.
pub(super) fn derive_bundle(bundle: &Json, root: &SecretBytes) -> Result<KeySecret, Problem> {
    let name = text(bundle, "/metadata/name");
    let key = Seed::of(bundle).derive(root).map_err(|error| {
        let reason =
            if matches!(error, DeriveError::Algorithm(_)) { "AlgorithmUnsupported" } else { "SeedInvalid" };
        Problem::new(reason, format!("seed bundle {name}: {error}"))
    })?;

    let theirs = annotation(bundle, ROOT_CHECK);
    let ours = &key.root_check_value;
    if !theirs.is_empty() && theirs != ours {
        let message =
            format!("seed bundle {name} needs the root with check value {theirs}, but this root has {ours}");
        return Err(Problem::new("KeyCheckMismatch", message));
    }
    Ok(key)
}

/// A key that the manager has generated or derived, as its Secret stores it.
#[derive(Debug, Clone)]
pub(super) struct KeySecret {
    pub(super) name: String,
    pub(super) revision: u64,
    pub(super) id: KeyId,
    /// The key in base64.
    pub(super) secret: SecretBytes,
    /// A digest that identifies the key without revealing it. For a derived key, it is what `coffer keys derive`
    /// prints.
    pub(super) key_check_value: String,
    root_check_value: String,
    pub(super) seed: Option<Seed>,
}

impl KeySecret {
    pub(super) fn new(revision: u64, secret: SecretBytes) -> Self {
        let id = KeyFile::default().add_revision(revision, &secret);
        let name = format!("etcd-encryption-key-{revision}");
        let key_check_value = id.check_value.clone();
        Self { name, revision, id, secret, key_check_value, root_check_value: String::new(), seed: None }
    }

    /// Lists the key Secrets. A deleted one that a finalizer keeps is omitted, since deleting it again has no effect.
    pub(super) async fn list(api: &Api) -> Result<Vec<Self>, ApiError> {
        let objects = kinds::list(api, &SECRETS, REVISION_LABEL).await?;
        let live = objects.iter().filter(|object| object["metadata"]["deletionTimestamp"].is_null());
        Ok(live.filter_map(Self::parse).collect())
    }

    fn parse(object: &Json) -> Option<Self> {
        let revision = object["metadata"]["labels"][REVISION_LABEL].as_str()?.parse().ok()?;
        let secret = data(object, "key")?;
        let key = SecretBytes::from(STANDARD.decode(secret.expose()).ok()?);
        (key.len() == SECRET_LEN).then(|| Self {
            name: text(object, "/metadata/name").to_owned(),
            key_check_value: annotation(object, KEY_CHECK).to_owned(),
            root_check_value: annotation(object, ROOT_CHECK).to_owned(),
            seed: serde_json::from_str(annotation(object, SEED)).ok(),
            ..Self::new(revision, secret)
        })
    }

    /// Creates the key's Secret. If the name is taken, a derived key gets another name, and a random key fails,
    /// so that a revision never has two random keys.
    pub(super) async fn store(&self, api: &Api) -> Result<(), ApiError> {
        let mut annotations = json!({KEY_CHECK: self.key_check_value});
        if let Some(seed) = &self.seed {
            annotations[SEED] = json!(seed).to_string().into();
            annotations[ROOT_CHECK] = self.root_check_value.as_str().into();
        }

        let body = json!({
            "metadata": {"name": self.name, "labels": {REVISION_LABEL: self.revision.to_string()}, "annotations": annotations},
            "immutable": true,
            "data": {"key": STANDARD.encode(self.secret.expose())},
        });
        let may_rename = self.seed.is_some();
        self.create(api, &SECRETS, body, may_rename).await.map_err(|error| redact(error, &self.name))
    }

    /// Creates the EtcdKeySeedBundle from which both sites derive this key. With `may_rename`, it gets another name if
    /// a bundle of its revision exists.
    pub(super) async fn publish(&self, api: &Api, may_rename: bool) -> Result<(), ApiError> {
        let name = self.seed.as_ref().map(Seed::bundle_name);
        let annotations = json!({ROOT_CHECK: self.root_check_value, KEY_CHECK: self.key_check_value});
        let body = json!({"metadata": {"name": name, "annotations": annotations}, "spec": self.seed});
        self.create(api, &BUNDLES, body, may_rename).await
    }

    /// Creates an object. If its name is taken and `may_rename` is set, the key's check value is appended to the name.
    async fn create(
        &self,
        api: &Api,
        resource: &Resource,
        mut body: Json,
        may_rename: bool,
    ) -> Result<(), ApiError> {
        match kinds::create(api, resource, body.clone()).await {
            Err(error) if error.is_already_exists() && may_rename => {
                body["metadata"]["name"] =
                    format!("{}-{}", text(&body, "/metadata/name"), self.key_check_value).into();
                kinds::create(api, resource, body).await
            }
            result => result,
        }
    }
}

fn data(secret: &Json, key: &str) -> Option<SecretBytes> {
    STANDARD.decode(secret["data"][key].as_str()?).ok().map(SecretBytes::from)
}

/// Drops the server's message about a Secret, in which an admission webhook can quote the content.
pub(super) fn redact(error: ApiError, name: &str) -> ApiError {
    match http::StatusCode::from_u16(error.code) {
        Ok(status) => ApiError {
            message: format!("the API server rejected a write of Secret {NAMESPACE}/{name} with {status}"),
            ..error
        },
        Err(_) => error,
    }
}
