//! The server's certificate from PEM, reloaded when its files change.

use std::path::Path;
use std::sync::Arc;

use coffer_auth::pki;
use coffer_runtime::serve::Certificate;
use coffer_server::encryption::ConfigFile as _;
use coffer_server::serve::tls::certified;
use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_util::task::AbortOnDropHandle;

use crate::error::{Error, ErrorKind};
use crate::watched_file::{WatchedFile, any_changed};

/// Parses a PEM certificate chain, leaf first, and its private key. `name` identifies them in an error.
pub fn from_pem(name: &str, chain: &[u8], key: &SecretBytes) -> Result<Arc<Certificate>, Error> {
    let certificate = parse(chain, key).and_then(|(chain, key)| {
        certified(chain, key)
            .map(|pair| Arc::new(Certificate::fixed(pair)))
            .map_err(|error| error.to_string())
    });
    certificate.map_err(|why| Error::with_context(ErrorKind::InvalidCertificate, name, why))
}

fn parse(
    chain: &[u8],
    key: &SecretBytes,
) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), String> {
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(chain).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
    if chain.is_empty() {
        return Err("it contains no certificate".to_owned());
    }
    // The parser's errors could quote the key.
    let key = PrivateKeyDer::from_pem_slice(key.expose()).map_err(|_| "the private key cannot be read")?;
    Ok((chain, key))
}

/// Reloads `certificate` from its files until the result is dropped. An invalid pair leaves the previous one in use.
pub fn follow(
    certificate: &Arc<Certificate>,
    chain: &Path,
    key: &Path,
    clock: &Arc<dyn Clock>,
) -> AbortOnDropHandle<()> {
    let certificate = certificate.clone();
    let clock = clock.clone();
    let file = chain.display().to_string();
    let files = [chain, key].map(WatchedFile::new);

    AbortOnDropHandle::new(tokio::spawn(async move {
        let mut logged = None;
        loop {
            let warning = match reload(&certificate, &files).await {
                Ok(chain) => pki::expires_soon(chain.expose(), clock.now())
                    .map(|end| format!("is valid only until {end}")),
                Err(error) => Some(format!("cannot be reloaded, so the previous one stays in use: {error}")),
            };
            if let Some(text) = warning.as_ref().filter(|_| warning != logged) {
                tracing::warn!(file, "the serving certificate {text}");
            }
            logged = warning;
            any_changed(&files, &*clock).await;
        }
    }))
}

/// Reads both files into `certificate`, and returns the PEM of the new chain.
async fn reload(certificate: &Certificate, [chain, key]: &[WatchedFile; 2]) -> Result<SecretBytes, String> {
    let pem = chain.read().await?;
    let key = key.read().await?;
    let (chain, key) = parse(pem.expose(), &key)?;
    certified(chain, key).map(|pair| certificate.replace(pair)).map_err(|error| error.to_string())?;
    Ok(pem)
}
