//! The directory of `coffer up`: keys, certificates, the kubeconfig, and the embedded store. That of `coffer apiserver`
//! has only the store and its encryption key.
//!
//! Each secret file has mode 0600 in a directory of mode 0700. It is written under a temporary name, synced and
//! renamed, so a crash leaves either the old file or the new one.

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_auth::pki::{self, Client, Files, Wanted};
use coffer_config::encryption::Reload;
use coffer_runtime::serve::Certificate;
use coffer_store::embedded::{DATA_FILE, Lock};
use coffer_store::kv::{Kv, RangeRequest};
use coffer_store::platform::DirBuilderExt;
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::{Clock, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::encryption::{Configured, EncryptionSettings};
use crate::error::{Error, ErrorKind};
use crate::store::{self, EtcdSettings};
use crate::{certificate, ec_key};

/// The resources that the encryption configuration of a new data directory encrypts. Fake stores and generators contain
/// their values, and a GeneratorState can identify a live credential.
const ENCRYPTED: [&str; 6] = [
    "secrets",
    "secretstores.external-secrets.io",
    "clustersecretstores.external-secrets.io",
    "fakes.generators.external-secrets.io",
    "clustergenerators.generators.external-secrets.io",
    "generatorstates.generators.external-secrets.io",
];

/// The name of the encryption configuration in a data directory.
const ENCRYPTION_FILE: &str = "encryption.yaml";

/// The content of the directory's `.gitignore`. It lists Coffer's files instead of `*`, because the directory may also
/// hold a project's files.
const GITIGNORE: &str = "\
# Written by Coffer. These files hold keys and Secrets.
/.gitignore
/.*.new
/.coffer-*
/encryption.yaml
/encryption-*
/kubeconfig
/lock
/node/
/pki/
/store.*
/store/
";

/// How often a running server checks whether its certificates need renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// The directory in which `coffer up` keeps its store, keys and certificates, locked against other processes.
#[derive(Clone)]
pub struct DataDir {
    path: PathBuf,
    _lock: Arc<Lock>,
}

impl DataDir {
    /// The name of the admin's kubeconfig in the directory.
    pub const KUBECONFIG: &str = "kubeconfig";

    /// Creates the directory unless it exists, locks it, and hides its files from Git.
    pub fn open(path: &Path) -> Result<Self, Error> {
        let created = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| {
            let kind = match error.kind() {
                io::ErrorKind::AlreadyExists | io::ErrorKind::NotADirectory => ErrorKind::DataDirBlocked,
                _ => ErrorKind::DataDirNotCreated,
            };
            Error::with_context(kind, format!("cannot create the data directory {}", path.display()), error)
        })?;

        // `coffer up` would create a second, empty store, and all objects would seem lost.
        if path.join(DATA_FILE).is_file() && store::find_embedded(&path.join("store")).is_none() {
            let message = format!("{} is the data directory of `coffer apiserver`", path.display());
            return Err(Error::new(ErrorKind::DirectoryOfApiserver, message));
        }

        // The path is made absolute, so that the kubeconfig's path works from any working directory.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let lock = Lock::take(&path).map_err(|error| Error::from_source(ErrorKind::NotOpened, error))?;
        hide_from_git(&path)?;
        Ok(Self { path, _lock: Arc::new(lock) })
    }

    /// Opens the store and its encryption, and generates a key for a new directory.
    ///
    /// Fails if the keys do not decrypt the Secrets below `prefix`. The configuration is reloaded when it changes,
    /// unless stored data would become unreadable.
    pub async fn open_store(
        &self,
        etcd: &EtcdSettings,
        prefix: &str,
        clock: &Arc<dyn Clock>,
        random: &Arc<dyn Random>,
    ) -> Result<(Arc<dyn Kv>, Configured), Error> {
        self.require_store(etcd)?;
        let is_new_key = self.ensure_encryption(&**random)?;
        let kv = store::open(etcd, &self.store(), clock).await?;

        let settings = EncryptionSettings::new(self.encryption(), Reload::Automatic);
        let configured = Configured::load(&settings, clock, random).await?;
        if let Err(error) = configured.check_stored_secrets(&*kv, prefix).await {
            if is_new_key {
                // The generated key decrypts nothing, and must not be mistaken for the missing one later.
                self.remove_encryption();
            }
            return Err(error);
        }
        Ok((kv, configured))
    }

    /// The embedded store's directory.
    fn store(&self) -> PathBuf {
        self.path.join("store")
    }

    /// Fails if the embedded store is missing although a server has run here before, so that no empty store replaces
    /// it.
    fn require_store(&self, etcd: &EtcdSettings) -> Result<(), Error> {
        let file = self.store().join(DATA_FILE);
        let is_lost = etcd.servers.is_empty()
            && store::find_embedded(&self.store()).is_none()
            && self.kubeconfig().exists();
        if !is_lost {
            return Ok(());
        }
        let message = format!("{} is missing although this data directory has been used", file.display());
        Err(Error::new(ErrorKind::StoreMissing, message))
    }

    /// Returns the directory in which the built-in node keeps its files.
    pub fn node(&self) -> PathBuf {
        self.path.join("node")
    }

    /// The directory of keys and certificates.
    pub fn pki_path(&self) -> PathBuf {
        self.path.join("pki")
    }

    /// The admin's kubeconfig.
    fn kubeconfig(&self) -> PathBuf {
        self.path.join(Self::KUBECONFIG)
    }

    /// Returns the path of the encryption configuration file.
    pub fn encryption(&self) -> PathBuf {
        self.path.join(ENCRYPTION_FILE)
    }

    /// Loads the keys and certificates, and first creates or renews those that need it. `names` are additional names
    /// and addresses for the serving certificate.
    pub fn pki(&self, now: Timestamp, names: Vec<String>) -> Result<Files, Error> {
        let directory = self.pki_path();
        create_private_directory(&directory)?;

        let mut files = Files::new();
        for entry in std::fs::read_dir(&directory).map_err(|error| unreadable(&directory, error))? {
            let entry = entry.map_err(|error| unreadable(&directory, error))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // A hidden file is the remainder of a write that a crash interrupted.
            if name.starts_with('.') {
                continue;
            }
            let content = std::fs::read(entry.path()).map_err(|error| unreadable(&entry.path(), error))?;
            files.insert(name, SecretBytes::new(content));
        }

        let wanted = Wanted { extra_names: names, clients: vec![Client::admin()] };
        let written = pki::complete(&mut files, &wanted, now)
            .map_err(|error| Error::with_context(ErrorKind::Generation, directory.display(), error))?;
        for name in written {
            if let Some(content) = files.get(&name) {
                write_private(&directory.join(&name), content.expose())?;
            }
        }
        Ok(files)
    }

    /// Generates an encryption configuration with a new key unless one exists, and returns whether it did. A key is
    /// never replaced.
    fn ensure_encryption(&self, random: &dyn Random) -> Result<bool, Error> {
        let path = self.encryption();
        if path.exists() {
            return Ok(false);
        }
        if self.store().exists() {
            return Err(Error::new(
                ErrorKind::KeysMissing,
                format!("{} is missing although {} holds data", path.display(), self.store().display()),
            ));
        }

        generate_encryption(&path, random)?;
        Ok(true)
    }

    /// Deletes the configuration that [`Self::ensure_encryption`] has just generated.
    fn remove_encryption(&self) {
        // A failure is harmless: the key encrypts nothing, and the next start is rejected in the same way.
        let _ = std::fs::remove_file(self.encryption());
    }

    /// Until `stop`, renews the certificates and the kubeconfig before they expire, and keeps `certificate` up to date
    /// with its files.
    pub async fn keep_certificates(
        self,
        certificate: Arc<Certificate>,
        address: SocketAddr,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Result<(), Error> {
        let [ca, chain, key] = ["ca.crt", "server.crt", "server.key"].map(|name| self.pki_path().join(name));
        let _reloading = certificate::follow(&certificate, &chain, &key, &clock);

        let trusted = std::fs::read(&ca).map_err(|error| unreadable(&ca, error))?;
        let mut published = std::fs::read(self.pki_path().join("admin.crt")).ok().map(SecretBytes::new);
        let mut renew = || {
            // Certificates from another CA would lock every client out.
            if std::fs::read(&ca).ok().as_ref() != Some(&trusted) {
                return Err(Error::new(ErrorKind::Generation, "pki/ca.crt has changed; restart to use it"));
            }
            let mut files = self.pki(clock.now(), vec![address.ip().to_string()])?;
            if files.get("admin.crt") != published.as_ref() {
                let kubeconfig = self.write_kubeconfig(&files, address)?;
                tracing::warn!(file = %kubeconfig.display(), "renewed the kubeconfig; replace any copies of it");
                published = files.remove("admin.crt");
            }
            Ok(())
        };

        while stop.run_until_cancelled(clock.sleep(RENEWAL_INTERVAL)).await.is_some() {
            if let Err(error) = renew() {
                tracing::error!(error = error.to_string(), "cannot renew the certificates");
            }
            if let Some(end) = pki::expires_soon(&trusted, clock.now()) {
                tracing::error!(%end, "the CA expires: remove pki/ca.crt and pki/ca.key, then restart");
            }
        }
        Ok(())
    }

    /// Writes the admin's kubeconfig for a server at `address`.
    pub fn write_kubeconfig(&self, files: &Files, address: SocketAddr) -> Result<PathBuf, Error> {
        let file = |name: &str| {
            files
                .get(name)
                .ok_or_else(|| Error::new(ErrorKind::Generation, format!("pki/{name} was not created")))
        };
        let key = file("admin.key")?;
        let text = pki::kubeconfig(
            &format!("https://{address}"),
            file("ca.crt")?.expose(),
            file("admin.crt")?.expose(),
            ec_key::to_sec1(key).as_ref().unwrap_or(key),
        );
        let path = self.kubeconfig();
        // A restart must not need space, because the disk may be full.
        if !is_written(&path, &text) {
            write_private(&path, text.expose())?;
        }
        Ok(path)
    }
}

/// Returns the encryption configuration in `directory`, which has the open embedded store `kv`. An empty store gets one
/// with a new key. A store that has been used without one keeps its plaintext, and gives `None`.
///
/// The store's lock keeps another process from generating a second key.
pub async fn own_encryption(
    directory: &Path,
    kv: &dyn Kv,
    random: &dyn Random,
) -> Result<Option<PathBuf>, Error> {
    let path = directory.join(ENCRYPTION_FILE);
    // A link whose target is missing must fail to load, and not count as a choice of plaintext.
    if path.symlink_metadata().is_ok() {
        return Ok(Some(path));
    }

    let all = bytes::Bytes::from_static(&[0]);
    let request =
        RangeRequest { start: all.clone(), end: all, limit: 1, keys_only: true, ..RangeRequest::default() };
    let stored =
        kv.range(request).await.map_err(|error| Error::from_source(ErrorKind::StoreRequest, error))?;
    if !stored.items.is_empty() {
        return Ok(None);
    }
    hide_from_git(directory)?;
    generate_encryption(&path, random)?;
    Ok(Some(path))
}

/// Writes an encryption configuration with a new key to `path`.
fn generate_encryption(path: &Path, random: &dyn Random) -> Result<(), Error> {
    let text = coffer_config::encryption::generate(&ENCRYPTED, random).map_err(|error| {
        Error::with_context(ErrorKind::Generation, "cannot generate an encryption key", error)
    })?;
    write_private(path, text.expose())
}

/// Writes the directory's `.gitignore`. An existing one may be a project's, and is left alone.
fn hide_from_git(directory: &Path) -> Result<(), Error> {
    let path = directory.join(".gitignore");
    if !path.exists() {
        return write_private(&path, GITIGNORE.as_bytes());
    }

    let patterns = std::fs::read_to_string(&path).unwrap_or_default();
    let hides_keys = patterns.lines().any(|pattern| pattern == "*" || pattern.ends_with("encryption.yaml"));
    if !hides_keys {
        let file = path.display();
        tracing::warn!(%file, "Git may add keys: ignore encryption.yaml, encryption-*, kubeconfig, node, pki and store");
    }
    Ok(())
}

/// Creates a directory of mode 0700 and its parents, unless they exist.
fn create_private_directory(path: &Path) -> Result<(), Error> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| {
        Error::with_context(
            ErrorKind::SubdirectoryNotCreated,
            format!("cannot create {}", path.display()),
            error,
        )
    })
}

fn unreadable(path: &Path, error: io::Error) -> Error {
    Error::with_context(ErrorKind::DataUnreadable, format!("cannot read {}", path.display()), error)
}

/// Whether the file at `path` has this content, and only its owner can read it.
fn is_written(path: &Path, content: &SecretBytes) -> bool {
    #[cfg(unix)]
    if !path.metadata().is_ok_and(|file| std::os::unix::fs::MetadataExt::mode(&file) & 0o777 == 0o600) {
        return false;
    }
    std::fs::read(path).is_ok_and(|found| SecretBytes::new(found) == *content)
}

/// Atomically and durably replaces the file at `path` with one of mode 0600.
fn write_private(path: &Path, content: &[u8]) -> Result<(), Error> {
    coffer_runtime::files::replace(path, content).map_err(|error| {
        Error::with_context(ErrorKind::DataUnwritable, format!("cannot write {}", path.display()), error)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// A source of randomness that always returns the same byte.
    struct Fixed;

    impl Random for Fixed {
        fn fill(&self, buffer: &mut [u8]) -> Result<(), coffer_types::random::RandomError> {
            buffer.fill(7);
            Ok(())
        }
    }

    fn mode(path: &Path) -> u32 {
        std::fs::metadata(path).expect("there").permissions().mode() & 0o777
    }

    #[test]
    fn what_is_secret_is_private() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(&base.path().join("d")).expect("opened");
        data.ensure_encryption(&Fixed).expect("made");
        let files = data.pki(Timestamp::from_second(1_800_000_000).expect("a time"), vec![]).expect("made");
        let kubeconfig =
            data.write_kubeconfig(&files, "127.0.0.1:1".parse().expect("an address")).expect("made");
        assert_eq!(mode(&base.path().join("d")), 0o700);
        assert_eq!(mode(&data.encryption()), 0o600);
        assert_eq!(mode(&kubeconfig), 0o600);
        for entry in std::fs::read_dir(base.path().join("d/pki")).expect("a directory") {
            assert_eq!(mode(&entry.expect("an entry").path()), 0o600);
        }
    }

    #[test]
    fn keys_are_kept() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(base.path()).expect("opened");
        let now = Timestamp::from_second(1_800_000_000).expect("a time");
        data.ensure_encryption(&Fixed).expect("made");
        let key = std::fs::read(data.encryption()).expect("there");
        let first = data.pki(now, vec![]).expect("made");
        let second = data.pki(now, vec![]).expect("read");
        assert!(first == second, "certificates were made anew");
        assert!(!data.ensure_encryption(&Fixed).expect("kept"));
        assert!(std::fs::read(data.encryption()).expect("there") == key, "the key was replaced");
    }

    /// A lost key is noticed before anything is written under another one.
    #[test]
    fn a_missing_key_for_existing_data_is_an_error() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(base.path()).expect("opened");
        std::fs::create_dir(data.store()).expect("made");
        let error = data.ensure_encryption(&Fixed).expect_err("data without its key");
        assert!(error.to_string().contains("encryption.yaml is missing"), "{error}");
    }

    #[tokio::test]
    async fn a_running_server_renews_its_certificates_and_kubeconfig() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(base.path()).expect("opened");
        let clock =
            Arc::new(coffer_sim::SimClock::new(Timestamp::from_second(1_800_000_000).expect("a time")));
        let old = data.pki(clock.now(), vec![]).expect("created");
        let served =
            certificate::from_pem("", old["server.crt"].expose(), &old["server.key"]).expect("valid");
        let before = format!("{served:?}");
        let address = "127.0.0.1:1".parse().expect("an address");
        tokio::spawn(data.clone().keep_certificates(
            served.clone(),
            address,
            clock.clone(),
            CancellationToken::new(),
        ));

        let mut days = 0;
        while format!("{served:?}") == before {
            assert!(days < 365, "the certificate has expired");
            tokio::time::sleep(Duration::from_millis(1)).await;
            clock.advance(Duration::from_secs(5 * 24 * 3600));
            days += 5;
        }

        assert!(335 <= days, "renewed after {days} days");
        assert!(pki::expires_soon(old["admin.crt"].expose(), clock.now()).is_some());
        let renewed = std::fs::read(data.kubeconfig()).expect("written");
        let new = data.pki(clock.now(), vec![]).expect("read");
        assert!(new["ca.crt"] == old["ca.crt"] && new["admin.crt"] != old["admin.crt"]);
        assert!(
            std::fs::read(data.write_kubeconfig(&new, address).expect("written")).expect("read") == renewed
        );
    }

    #[test]
    fn a_file_in_the_path_of_the_directory_is_reported() {
        let base = tempfile::tempdir().expect("a directory");
        let file = base.path().join("file");
        std::fs::write(&file, "").expect("written");
        let error = DataDir::open(&file.join("d")).err().expect("not a directory");
        assert!(error.to_string().contains("cannot create the data directory"), "{error}");
        assert_eq!(error.kind(), ErrorKind::DataDirBlocked);
        let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref::<io::Error>());
        assert_eq!(source.map(io::Error::kind), Some(io::ErrorKind::NotADirectory));
    }
}
