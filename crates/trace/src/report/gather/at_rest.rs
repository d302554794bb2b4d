//! How the stored copy of a Secret is encrypted.

use coffer_inventory::list;
use coffer_inventory::secret::{Subject, Timeline};
use coffer_runtime::api::{ApiError, ObjectKey, percent_encode};
use kube::{Client, Error};
use serde::Deserialize;

use crate::output::AtRest;
use crate::search::options::Options;

/// Determines how `subject` is encrypted, from what the caller has read from the storage, or else by querying the API
/// server.
pub(super) async fn find(client: &Client, options: &Options, subject: &Subject) -> AtRest {
    if subject.is_absent() {
        return AtRest::default();
    }
    match options.at_rest.get(&subject.key.name) {
        Some(Some((revision, stored))) => match &subject.timeline {
            Some(Timeline { version, .. }) if *version != revision.to_string() => AtRest::Unknown {
                why: format!("the specified store has revision {revision} of the Secret, not {version}"),
            },
            _ => stored.clone(),
        },
        Some(None) => AtRest::Unknown { why: "the specified store does not have the Secret".to_owned() },
        None if options.queries_at_rest => query(client, &subject.key).await,
        None => AtRest::Unknown { why: "it was not requested".to_owned() },
    }
}

/// The response of Coffer's API server at `/coffer/v1/at-rest`, which says how a Secret is encrypted in storage.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredCopy {
    provider: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    stale: bool,
    #[serde(default)]
    readable: bool,
    #[serde(default)]
    only_in_memory: bool,
}

async fn query(client: &Client, key: &ObjectKey) -> AtRest {
    let mut path = "/coffer/v1/at-rest?resource=secrets&namespace=".to_owned();
    percent_encode(&key.namespace, &mut path);
    path.push_str("&name=");
    percent_encode(&key.name, &mut path);
    match list::get::<StoredCopy>(client, &path).await {
        Ok(copy) if copy.provider == "identity" => AtRest::Plaintext,
        Ok(copy) => AtRest::Encrypted {
            provider: copy.provider,
            key: copy.key,
            stale: copy.stale,
            readable: copy.readable,
            only_in_memory: copy.only_in_memory,
        },
        Err(Error::Api(status)) if status.code == 403 => AtRest::Unknown {
            why: "you may not get /coffer/v1/at-rest; on kube-apiserver, add --etcd-servers".to_owned(),
        },
        Err(Error::Api(status)) if status.code == 404 => {
            AtRest::Unknown { why: "this API server does not report it; add --etcd-servers".to_owned() }
        }
        Err(error) => AtRest::Unknown { why: ApiError::from(error).message },
    }
}
