//! The values that a Secret had before it was deleted and created again, which is a common way to change one.

use std::collections::HashMap;

use coffer_inventory::list::{Search, SearchResult};
use coffer_inventory::secret::{self, HistoryEnd, MAX_HISTORY, Secret, Subject};
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ApiError;
use kube::{Client, Error};
use parking_lot::Mutex;

const CUT_SHORT: &str = "a request for the history has failed";

/// The values of earlier, deleted Secrets of the same name, which count as old values. They are cached by the UID of
/// the present Secret.
#[derive(Default)]
pub(crate) struct Predecessors(Mutex<HashMap<Option<String>, Vec<SecretMap>>>);

impl Predecessors {
    /// Sets [`Secret::predecessors`] to the values of earlier, deleted Secrets of the same name, if the history reaches
    /// back to the creation. Returns the request that has failed, if any.
    pub(crate) async fn fill(&self, client: &Client, subject: &mut Subject) -> Option<Search> {
        let secret = subject.secret.as_mut()?;
        let uid = secret.metadata.uid.clone();
        let mut failure = subject.is_cut_short.then(|| CUT_SHORT.to_owned());

        if subject.timeline.as_ref().is_some_and(|it| it.is_complete) && !self.0.lock().contains_key(&uid) {
            match read(client, subject.earlier.last().unwrap_or(secret)).await {
                Ok(found) => drop(self.0.lock().insert(uid.clone(), found)),
                Err(message) => failure = Some(message),
            }
        }

        secret.predecessors = self.0.lock().get(&uid).cloned().unwrap_or_default();
        let search = Search::new("history", &subject.key.namespace, Ok(()));
        Some(Search { result: SearchResult::Failed, message: failure?, ..search })
    }
}

/// Reads the values of the Secrets that had this name before the `first` version of the present one, newest first.
async fn read(client: &Client, first: &Secret) -> Result<Vec<SecretMap>, String> {
    let mut created = revision(first);
    let mut found = Vec::new();
    while found.len() < MAX_HISTORY
        && let Some(last) =
            last_before(client, first, created).await.map_err(|it| ApiError::from(it).message)?
    {
        let (earlier, end) = last.history(client, None).await;
        created = revision(earlier.last().unwrap_or(&last));
        found.extend([last].into_iter().chain(earlier).map(|it| it.data));
        match end {
            HistoryEnd::Creation => {}
            HistoryEnd::Limit => break,
            HistoryEnd::Failure => return Err(CUT_SHORT.to_owned()),
        }
    }
    Ok(found)
}

fn revision(secret: &Secret) -> u64 {
    secret.version().parse().unwrap_or_default()
}

/// The last object with the name of `secret` before the revision `created`.
///
/// The steps back double until they reach an object or a compaction, so they can miss one that existed only briefly.
async fn last_before(client: &Client, secret: &Secret, created: u64) -> Result<Option<Secret>, Error> {
    // The search is between the revision `before` and the revision `absent`, at which the name was free.
    let mut before = 0;
    let mut absent = created;
    let mut step = 1_u64;
    let mut found = None;
    while before + 1 < absent {
        let revision = absent - step.min((absent - before) / 2);
        step = step.saturating_mul(2);
        let Some(listed) = secret.at(client, revision).await else { break };
        match listed {
            Ok(Some(object)) => {
                before = revision;
                found = Some(object);
            }
            Ok(None) => absent = revision,
            Err(Error::Api(status)) if status.code == 410 => before = revision,
            Err(error) if secret::is_transient(&error) => return Err(error),
            Err(_) => break,
        }
    }
    Ok(found)
}
