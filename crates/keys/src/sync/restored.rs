//! The note in the target that its source was restored. Later writes to the source erase the evidence.

use bytes::Bytes;
use coffer_store::kv::{Op, Revision, SharedValue, Txn};
use serde::{Deserialize, Serialize};

use super::{Error, Link, Side};

const DAMAGED: &str = "the target has a damaged note that the source was restored";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Note {
    /// The target's revision of the checkpoint that no longer applies. A new checkpoint ends the note.
    stored_at: Revision,
    cause: String,
}

fn key(link: &Link) -> Bytes {
    format!("coffer-sync{}restored", link.root).into()
}

/// Returns the recorded evidence that the source was restored after the target stored its checkpoint at `stored_at`.
pub(super) async fn read(link: &Link, stored_at: Revision) -> Result<Option<String>, Error> {
    let Some(item) = link.get(Side::Target, key(link)).await? else { return Ok(None) };
    Ok(match serde_json::from_slice::<Note>(&item.value) {
        Ok(note) => (note.stored_at == stored_at).then_some(note.cause),
        Err(_) => (stored_at < item.mod_revision).then(|| DAMAGED.to_owned()),
    })
}

/// Notes in the target that the source was restored after the checkpoint of revision `stored_at`, unless that is
/// already noted. Later writes to the source could hide the restore.
pub(super) async fn record(link: &Link, stored_at: Revision, cause: &str) -> Result<(), Error> {
    if read(link, stored_at).await?.is_some() {
        return Ok(());
    }
    let value = serde_json::json!(Note { stored_at, cause: cause.to_owned() }).to_string();
    let put = Op::Put { key: key(link), value: SharedValue(value.into()), lease: 0 };
    link.target.txn(Txn { success: vec![put], ..Txn::default() }).await.map(drop).map_err(Error::Target)
}
