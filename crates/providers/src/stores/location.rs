//! The parts from which writers build addresses. Receipts store the results, so no spelling may change.

use aws_lc_rs::digest::{SHA256, digest};
use coffer_http::{redact_url, request_url};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;

use crate::contract::{
    Address, Destination, Found, Leftover, ProviderError, Push, Receipt, Result, SecretWriter, SourceSecret,
};

/// How many bytes of a setting's SHA-256 digest go into a pushed value's address, which is enough to distinguish
/// settings.
const FINGERPRINT_LENGTH: usize = 8;

/// Builds the part of a pushed value's address that names the server, such as
/// `kubernetes https://cluster.test namespace=shop`. Empty parts are omitted.
pub(super) fn backend(kind: &str, url: &str, scope: &[(&str, &str)]) -> String {
    let scope = scope.iter().filter(|(_, value)| !value.is_empty());
    let scope =
        scope.map(|(name, value)| format!("{name}={}", value.replace('%', "%25").replace(' ', "%20")));
    let words = [kind.to_owned(), server(url)].into_iter().chain(scope);
    words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// `url` with its host in lower case, and without user information, default port, query and trailing slash.
pub(super) fn server(url: &str) -> String {
    let url = match request_url(url.trim()) {
        Ok(url) => format!("{}{}", url.origin().ascii_serialization(), url.path()),
        Err(_) => redact_url(url),
    };
    url.trim_end_matches('/').to_owned()
}

/// A short digest, for a setting that must not be stored itself.
pub(super) fn fingerprint(setting: &[u8]) -> String {
    HEXLOWER.encode(&digest(&SHA256, setting).as_ref()[..FINGERPRINT_LENGTH])
}

/// Caches the ID that a name, such as a vault's, had at its last lookup, so that resolving a push's address needs no
/// request.
#[derive(Default)]
pub(super) struct KnownId(Mutex<Option<String>>);

impl KnownId {
    /// The known ID, or else the result of `lookup`, which must call [`Self::confirm`].
    pub(super) async fn get(&self, lookup: impl Future<Output = Result<String>>) -> Result<String> {
        let known = self.0.lock().clone();
        match known {
            Some(id) => Ok(id),
            None => lookup.await,
        }
    }

    /// Records the result of a lookup. A new ID fails once, because the caller may have checked the old address.
    pub(super) fn confirm(&self, what: &str, id: &str) -> Result<()> {
        match self.0.lock().replace(id.to_owned()) {
            Some(old) if old != id => Err(ProviderError::retryable(format!(
                "the {what} was replaced by another of the same name; the next attempt uses the new one"
            ))),
            _ => Ok(()),
        }
    }
}

/// Returns the properties that `receipts` record, before they are deleted. Fails if the PushSecret's entry for one now
/// leads to another address.
pub(super) async fn confirmed_properties<'r>(
    writer: &dyn SecretWriter,
    receipts: &'r [Receipt],
) -> Result<Vec<&'r str>> {
    for receipt in receipts {
        receipt.confirm(&writer.address_of(&receipt.destination).await?)?;
    }
    Ok(receipts.iter().map(|receipt| receipt.destination.remote.property.as_str()).collect())
}

/// Deletes the pushed value that `receipt` records, for a store whose addresses depend on a lookup. Once the remote
/// object is gone, its entry resolves to where a push would create it. That counts as deleted, and not as a changed
/// address, if `is_reachable` finds that the current address can still see the recorded server.
pub(super) async fn retract_if_present(
    writer: &dyn SecretWriter,
    receipt: &Receipt,
    is_reachable: impl Fn(&Address) -> bool + Send,
) -> Result<Option<Leftover>> {
    if is_gone(writer, receipt, is_reachable).await? {
        return Ok(None);
    }
    writer.delete_at(&receipt.destination).await
}

/// Whether the pushed value that `receipt` records is already gone, in a store whose addresses depend on a lookup.
/// Fails if the PushSecret's entry now leads elsewhere, unless nothing is there and `is_reachable` accepts that
/// address.
pub(super) async fn is_gone(
    writer: &dyn SecretWriter,
    receipt: &Receipt,
    is_reachable: impl Fn(&Address) -> bool + Send,
) -> Result<bool> {
    let address = writer.address_of(&receipt.destination).await?;
    if address != receipt.address && is_reachable(&address) {
        let Destination { remote, secret_key, metadata } = &receipt.destination;
        let secret = &SourceSecret::default();
        if writer.inspect(&Push { secret, secret_key, remote, metadata: metadata.as_ref() }).await?
            == Found::Absent
        {
            return Ok(true);
        }
    }
    receipt.confirm(&address).map(|()| false)
}
