//! The parts from which writers build addresses. Receipts store the results, so no spelling may change.

use aws_lc_rs::digest::{SHA256, digest};
use coffer_http::{redact_url, request_url};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;

use crate::contract::{
    Address, Destination, Found, Leftover, ProviderError, Push, Receipt, Result, SecretWriter, SourceSecret,
};

/// The bytes of a digest that are kept, which are enough to distinguish settings.
const FINGERPRINT_LENGTH: usize = 8;

/// The backend of an address, such as `kubernetes https://cluster.test namespace=shop`. Empty parts are omitted.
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

/// The ID that a name had at its last lookup, so that an address needs no request.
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
            Some(old) if old != id => Err(ProviderError::Retryable(format!(
                "the {what} was replaced by another of the same name; the next attempt uses the new one"
            ))),
            _ => Ok(()),
        }
    }
}

/// The properties of `receipts`. Fails if the entry of one now resolves to another address.
pub(super) async fn confirmed_properties<'r>(
    writer: &dyn SecretWriter,
    receipts: &'r [Receipt],
) -> Result<Vec<&'r str>> {
    for receipt in receipts {
        receipt.confirm(&writer.address_of(&receipt.destination).await?)?;
    }
    Ok(receipts.iter().map(|receipt| receipt.destination.remote.property.as_str()).collect())
}

/// [`SecretWriter::retract`] for a store that looks an object up to resolve its address. The entry of a deleted
/// object resolves to where a push would create it, which is no reason to fail if `is_reachable` accepts the
/// recorded backend, given the current address.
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

/// The check of [`retract_if_present`]: whether nothing is left to delete. Fails if the entry leads elsewhere.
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
