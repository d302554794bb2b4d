//! Loads the encryption configuration with its KMS plugins, checks it against the stored Secrets, and reloads it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use coffer_config::encryption::{Reload, Transformers};
use coffer_keys::at_rest::{AtRestError, foreign_copy};
use coffer_keys::audit::key_guard::KeyGuard;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_server::encryption::{Encryption, InUse, Loader, LoaderParts, Reloader};
use coffer_store::Storage;
use coffer_store::kv::Kv;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::Clock;

use crate::error::{Error, ErrorKind, InputFile};
use crate::key_guard::Guard;
use crate::watched_file::WatchedFile;

/// How an encryption configuration is loaded.
#[derive(Clone)]
pub struct EncryptionSettings {
    /// The path of the EncryptionConfiguration file.
    pub file: PathBuf,
    /// Whether the file is loaded again when it changes.
    pub reload: Reload,
    /// Whether KMS v1 providers are accepted.
    pub kms_v1: bool,
    /// The registry for the metrics of encryption, which the server then uses too.
    pub metrics: Arc<Registry>,
}

impl EncryptionSettings {
    /// Creates settings for `file` that reject KMS v1 providers.
    pub fn new(file: impl Into<PathBuf>, reload: Reload) -> Self {
        Self { file: file.into(), reload, kms_v1: false, metrics: Arc::default() }
    }
}

/// The loaded encryption configuration that a server starts with, and the file from which it is reloaded.
pub struct Configured {
    pub(crate) encryption: Arc<Encryption>,
    /// The configuration file, or `None` if the server encrypts nothing.
    pub(crate) watched: Option<Watched>,
    /// The metrics registry that the KMS plugins and the server share.
    pub metrics: Arc<Registry>,
}

/// An encryption configuration file, with the loader that reloads it.
pub(crate) struct Watched {
    loader: Loader,
    pub(crate) reload: Reload,
    pub(crate) file: Arc<WatchedFile>,
}

impl Configured {
    /// Returns the configuration of a server that encrypts nothing.
    pub fn none() -> Self {
        Self { encryption: Encryption::none(), watched: None, metrics: Arc::default() }
    }

    /// Loads the file and probes each KMS plugin once. A plugin that does not respond is not an error, since it may
    /// start later.
    pub async fn load(
        settings: &EncryptionSettings,
        clock: &Arc<dyn Clock>,
        random: &Arc<dyn Random>,
    ) -> Result<Self, Error> {
        let EncryptionSettings { ref file, reload, .. } = *settings;
        let loader = loader(settings, clock, random);
        // The watch starts before the file is read, so that no change is missed.
        let watched = WatchedFile::new(file);
        let loaded = load(InputFile::ServerKeys, file, &loader).await?;
        crate::identity::publish_start(loader.metrics(), clock);
        Ok(Self {
            encryption: Encryption::start(&loader, loaded),
            metrics: loader.metrics().clone(),
            watched: Some(Watched { loader, reload, file: Arc::new(watched) }),
        })
    }

    /// Whether new Secrets are encrypted.
    pub fn encrypts_secrets(&self) -> bool {
        !self.encryption.current().transformers().transformer_for("", "secrets").writes_under().is_empty()
    }

    /// Checks, before anything is written, that the keys belong to the Secrets that `kv` has below `prefix`.
    ///
    /// Fails if none of the keys decrypts the stored Secrets, or if those use another key with the write key's name.
    /// If a KMS plugin is unhealthy, the error names that instead.
    pub async fn check_stored_secrets(&self, kv: &dyn Kv, prefix: &str) -> Result<(), Error> {
        let result = self.compare_with_store(kv, prefix).await;
        if let (Err(_), Some(watched)) = (&result, &self.watched) {
            require_plugins(&self.encryption.current(), Path::new(&watched.name())).await?;
        }
        result
    }

    async fn compare_with_store(&self, kv: &dyn Kv, prefix: &str) -> Result<(), Error> {
        let failed = |error| match error {
            AtRestError::Key(error) => Error::from_source(ErrorKind::InvalidPrefix, error),
            error @ AtRestError::Store(_) => Error::from_source(ErrorKind::StoreRequest, error),
        };
        let transformers = self.encryption.current().transformers();
        let foreign = foreign_copy(kv, &transformers, prefix, "secrets").await.map_err(failed)?;

        let Some(file) = self.watched.as_ref().map(Watched::name) else {
            let Some(key) = foreign else { return Ok(()) };
            let message =
                format!("the store contains encrypted Secrets, such as {key}, but the server has no keys");
            return Err(Error::new(ErrorKind::NotConfigured, message));
        };
        if let Some(key) = foreign {
            let message = format!("the store contains Secrets that no key of {file} decrypts, such as {key}");
            return Err(Error::new(ErrorKind::ForeignSecrets, message));
        }

        let guard = KeyGuard::new(transformers.transformer_for("", "secrets"));
        match guard.check(kv, prefix).await.map_err(failed)? {
            None => Ok(()),
            Some(conflict) => Err(Error::new(ErrorKind::KeyConflict, format!("{file}: {conflict}"))),
        }
    }
}

impl Watched {
    /// Returns the file's path as it appears in messages.
    pub(crate) fn name(&self) -> String {
        self.loader.file().to_owned()
    }

    /// Builds the task that applies each accepted change of the encryption configuration to `storage`, and reports a
    /// change that is not applied. `guard` rejects a file that does not fit the stored data.
    pub(crate) fn reloader(
        self,
        encryption: Arc<Encryption>,
        storage: Arc<Storage>,
        guard: Arc<Guard>,
    ) -> Reloader {
        let vet = Some(guard.clone().vet(encryption.clone()));
        let swap = Box::new(move |transformers| storage.set_transformers(guard.replace(transformers)));
        Reloader { loader: self.loader, file: self.file, encryption, swap, vet }
    }
}

fn loader(settings: &EncryptionSettings, clock: &Arc<dyn Clock>, random: &Arc<dyn Random>) -> Loader {
    Loader::new(LoaderParts {
        file: settings.file.display().to_string(),
        reload: settings.reload,
        clock: clock.clone(),
        random: random.clone(),
        metrics: settings.metrics.clone(),
        allow_kms_v1: settings.kms_v1,
    })
}

async fn load(input: InputFile, file: &Path, loader: &Loader) -> Result<InUse, Error> {
    let text = SecretBytes::new(input.read(file)?);
    loader
        .load(text.expose())
        .await
        .map_err(|error| Error::with_context(ErrorKind::InvalidEncryption, file.display(), error))
}

/// Fails if a KMS plugin is unhealthy. Without this check, all of that plugin's values would be reported as
/// undecryptable.
async fn require_plugins(loaded: &InUse, file: &Path) -> Result<(), Error> {
    loaded.check_plugins().await.map_err(|why| {
        let context = format!("a KMS plugin of {} is unhealthy", file.display());
        Error::with_context(ErrorKind::PluginUnhealthy, context, why)
    })
}

/// Loads the keys of `file`, and its KMS plugins of both versions, for a command that only decrypts.
pub async fn readers(file: Option<&Path>, random: &Arc<dyn Random>) -> Result<Option<Transformers>, Error> {
    let Some(file) = file else { return Ok(None) };
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let settings = EncryptionSettings { kms_v1: true, ..EncryptionSettings::new(file, Reload::Never) };
    let loaded = load(InputFile::ReaderKeys, file, &loader(&settings, &clock, random)).await?;
    require_plugins(&loaded, file).await?;
    Ok(Some(Transformers::clone(&loaded.transformers())))
}
