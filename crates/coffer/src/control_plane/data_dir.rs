//! The directory of `coffer up`: keys, certificates, the kubeconfig, and the embedded store.
//!
//! Everything secret is a file of mode 0600 in a directory of mode 0700, and is written
//! beside its place first, synced, and renamed: a crash leaves the old file or the new one.

use std::io::{ErrorKind, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_server::pki::{self, Client, Files, Wanted};
use coffer_server::serve::tls::ServerCertificate;
use coffer_store::embedded::{DATA_FILE, Lock};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::time::{Clock, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::cli::EtcdFlags;
use crate::exit::Failure;

/// Resources that a generated configuration encrypts. Fake stores and generators contain their values,
/// and a GeneratorState can identify a live credential.
const ENCRYPTED: [&str; 6] = [
    "secrets",
    "secretstores.external-secrets.io",
    "clustersecretstores.external-secrets.io",
    "fakes.generators.external-secrets.io",
    "clustergenerators.generators.external-secrets.io",
    "generatorstates.generators.external-secrets.io",
];

/// The file with the admin's kubeconfig, in the directory.
pub(crate) const KUBECONFIG: &str = "kubeconfig";

/// How often a running server checks whether its certificates need renewal.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

/// The directory, which no other process has meanwhile.
#[derive(Clone)]
pub(crate) struct DataDir {
    path: PathBuf,
    _lock: Arc<Lock>,
}

impl DataDir {
    /// Makes it unless it is there, and locks it.
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let made = std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        made.map_err(|error| {
            let next = match error.kind() {
                ErrorKind::AlreadyExists | ErrorKind::NotADirectory => {
                    "a file is in the way: choose another directory with --data-dir"
                }
                _ => "give this user write access, or choose another with --data-dir",
            };
            Failure::problem(format!("cannot create the data directory {}: {error}", path.display()))
                .next(next)
        })?;
        // Absolute, so that the kubeconfig's path works from everywhere.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let lock = Lock::take(&path).map_err(Failure::problem)?;
        Ok(Self { path, _lock: Arc::new(lock) })
    }

    /// The embedded store's directory.
    pub(crate) fn store(&self) -> PathBuf {
        self.path.join("store")
    }

    /// Refuses to create an empty store where a server has run before.
    pub(crate) fn require_store(&self, etcd: &EtcdFlags) -> Result<(), Failure> {
        let file = self.store().join(DATA_FILE);
        if !etcd.etcd_servers.is_empty()
            || super::store::find_embedded(&self.store()).is_some()
            || !self.kubeconfig().exists()
        {
            return Ok(());
        }
        Err(Failure::problem(format!("{} is missing although this data directory has been used", file.display())).next(
            "run `coffer snapshot restore`, or specify --etcd-servers if the data is in etcd; to start empty, \
             choose another --data-dir",
        ))
    }

    /// The node's directory.
    pub(crate) fn node(&self) -> PathBuf {
        self.path.join("node")
    }

    /// The directory of keys and certificates.
    pub(crate) fn pki_path(&self) -> PathBuf {
        self.path.join("pki")
    }

    /// The admin's kubeconfig.
    pub(crate) fn kubeconfig(&self) -> PathBuf {
        self.path.join(KUBECONFIG)
    }

    /// The encryption configuration.
    pub(crate) fn encryption(&self) -> PathBuf {
        self.path.join("encryption.yaml")
    }

    /// The keys and certificates, made or renewed where needed.
    pub(crate) fn pki(&self, now: Timestamp, names: Vec<String>) -> Result<Files, Failure> {
        let directory = self.pki_path();
        make_private(&directory)?;
        let mut files = Files::new();
        for entry in std::fs::read_dir(&directory).map_err(|error| unreadable(&directory, &error))? {
            let entry = entry.map_err(|error| unreadable(&directory, &error))?;
            let name = entry.file_name().to_string_lossy().into_owned();
            // Leftovers of a crash while writing.
            if name.starts_with('.') {
                continue;
            }
            let content = std::fs::read(entry.path()).map_err(|error| unreadable(&entry.path(), &error))?;
            files.insert(name, SecretBytes::new(content));
        }
        let wanted = Wanted { extra_names: names, clients: vec![Client::admin()] };
        let written = pki::complete(&mut files, &wanted, now)
            .map_err(|error| Failure::problem(format!("{}: {error}", directory.display())))?;
        for name in written {
            if let Some(content) = files.get(&name) {
                write_private(&directory.join(&name), content.expose())?;
            }
        }
        Ok(files)
    }

    /// Makes an encryption configuration with a new key unless there is one; a key is never replaced.
    /// Says whether it was made.
    pub(crate) fn ensure_encryption(&self, random: &dyn Random) -> Result<bool, Failure> {
        let path = self.encryption();
        if path.exists() {
            return Ok(false);
        }
        if self.store().exists() {
            return Err(Failure::problem(format!(
                "{} is missing although {} holds data that it encrypted",
                path.display(),
                self.store().display()
            ))
            .next("restore the file from a backup; without it the Secrets cannot be read"));
        }
        let text = coffer_config::encryption::generate(&ENCRYPTED, random)
            .map_err(|error| Failure::problem(format!("cannot generate an encryption key: {error}")))?;
        write_private(&path, text.expose())?;
        Ok(true)
    }

    /// Takes back a configuration that was just made.
    pub(crate) fn remove_encryption(&self) {
        // It protects nothing; whoever starts again meets the same refusal.
        let _ = std::fs::remove_file(self.encryption());
    }

    /// Renews the certificates and the kubeconfig before they expire, and serves the current certificate.
    pub(crate) async fn keep_certificates(
        self,
        certificate: Arc<ServerCertificate>,
        address: SocketAddr,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Result<(), Failure> {
        let [ca, chain, key] = ["ca.crt", "server.crt", "server.key"].map(|name| self.pki_path().join(name));
        let _reloading = super::certificate::follow(&certificate, &chain, &key, &clock);
        let trusted = std::fs::read(&ca).map_err(|error| unreadable(&ca, &error))?;
        let mut published = std::fs::read(self.pki_path().join("admin.crt")).ok().map(SecretBytes::new);
        let mut renew = || {
            // Certificates from another CA would lock every client out.
            if std::fs::read(&ca).ok().as_ref() != Some(&trusted) {
                return Err(Failure::problem("pki/ca.crt has changed; restart to use it"));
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
            if let Err(failure) = renew() {
                tracing::error!(error = failure.message, "cannot renew the certificates");
            }
            if let Some(end) = pki::expires_soon(&trusted, clock.now()) {
                tracing::error!(%end, "the CA expires: remove pki/ca.crt and pki/ca.key, then restart");
            }
        }
        Ok(())
    }

    /// Writes the admin's kubeconfig for a server at `address`.
    pub(crate) fn write_kubeconfig(&self, files: &Files, address: SocketAddr) -> Result<PathBuf, Failure> {
        let file = |name: &str| {
            files.get(name).ok_or_else(|| Failure::problem(format!("pki/{name} was not created")))
        };
        let text = pki::kubeconfig(
            &format!("https://{address}"),
            file("ca.crt")?.expose(),
            file("admin.crt")?.expose(),
            file("admin.key")?,
        );
        let path = self.kubeconfig();
        write_private(&path, text.expose())?;
        Ok(path)
    }
}

fn make_private(path: &Path) -> Result<(), Failure> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(|error| {
        Failure::problem(format!("cannot create {}: {error}", path.display()))
            .next("give this user write access, or choose another directory with --data-dir")
    })
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::problem(format!("cannot read {}: {error}", path.display()))
        .next("give this user read access, or choose another directory with --data-dir")
}

/// Writes a file of mode 0600 in one step.
fn write_private(path: &Path, content: &[u8]) -> Result<(), Failure> {
    let unfinished = path.with_file_name(format!(
        ".{}.new",
        path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
    ));
    let write = || {
        let _ = std::fs::remove_file(&unfinished);
        let mut file =
            std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished)?;
        file.write_all(content)?;
        file.sync_all()?;
        std::fs::rename(&unfinished, path)?;
        std::fs::File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
    };
    write().map_err(|error| {
        Failure::problem(format!("cannot write {}: {error}", path.display())).next(
            "give this user write access and free some space, or choose another directory with --data-dir",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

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

    /// Field case K27: a lost key is noticed before anything is written under another one.
    #[test]
    fn k27_a_missing_key_beside_data_is_an_error() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(base.path()).expect("opened");
        std::fs::create_dir(data.store()).expect("made");
        let failure = data.ensure_encryption(&Fixed).expect_err("data without its key");
        assert!(failure.message.contains("encryption.yaml is missing"), "{failure}");
    }

    #[tokio::test]
    async fn a_running_server_renews_its_certificates_and_kubeconfig() {
        let base = tempfile::tempdir().expect("a directory");
        let data = DataDir::open(base.path()).expect("opened");
        let clock =
            Arc::new(coffer_sim::SimClock::new(Timestamp::from_second(1_800_000_000).expect("a time")));
        let old = data.pki(clock.now(), vec![]).expect("created");
        let served = super::super::certificate::from_pem("", old["server.crt"].expose(), &old["server.key"])
            .expect("valid");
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
    fn a_place_that_cannot_be_is_named() {
        let base = tempfile::tempdir().expect("a directory");
        let file = base.path().join("file");
        std::fs::write(&file, "").expect("written");
        let failure = DataDir::open(&file.join("d")).err().expect("not a directory");
        assert!(failure.message.contains("cannot create the data directory"), "{failure}");
        assert!(failure.next.contains("--data-dir"));
    }
}
