//! Copies the agents' escrows to an etcd key of their own, if a rule such as `*.*` encrypts their reports.
//!
//! This is the manager's only direct write to etcd.

use bytes::Bytes;
use coffer_store::key::clean_prefix;
use coffer_store::kv::{Compare, Op, RangeRequest, SharedValue, Txn};

use super::Manager;
use super::audit::verify_cluster;
use super::observe::Observed;
use crate::escrow::reports_copy_key;
use crate::rotation::Error;
use crate::rotation::deadline::{REQUEST_TIMEOUT, within};
use crate::rotation::kinds::{CONFIG_CRD, Config, config_key};
use crate::rotation::layout::{KeyId, keys_for};

/// Copies the agents' escrows (encrypted copies of their keys) to an etcd key of their own, if encryption at rest would
/// hide them in backups. A failure is recorded in `observed`.
pub(super) async fn copy_if_encrypted(manager: &Manager, observed: &mut Observed) {
    let reports = || observed.members.reports.iter().map(|(_, report)| report);
    let is_plain = reports().flat_map(|report| keys_for(&report.rules, CONFIG_CRD)).all(KeyId::is_identity);
    let escrows: Vec<&str> = reports().filter_map(|report| report.escrow_data()).collect();
    if is_plain || escrows.is_empty() {
        return;
    }

    let content = Bytes::from(escrows.join("\n"));
    if let Err(error) =
        within(&*manager.clock, REQUEST_TIMEOUT, copy(manager, &observed.config, content)).await
    {
        observed.members.discount_escrows(format!(
            "the file encrypts {CONFIG_CRD}, so the manager must write the escrow to etcd: {error}; \
             fix that, or run the agents with --escrow-recipient none"
        ));
    }
}

async fn copy(manager: &Manager, config: &Config, content: Bytes) -> Result<(), Error> {
    let (kv, prefix) = manager.store.as_ref().ok_or_else(|| Error::rejected("it has no --etcd-servers"))?;
    let root = clean_prefix(prefix).map_err(Error::rejected)?;
    let version = verify_cluster(&**kv, &root, config).await?;

    let key = Bytes::from(reports_copy_key(&root));
    let request = RangeRequest { start: key.clone(), ..RangeRequest::default() };
    if kv.range(request).await.map_err(Error::rejected)?.items.iter().any(|item| item.value == content) {
        return Ok(());
    }

    // The transaction fails if the reports have changed, so that a former leader cannot replace a newer copy.
    // That failure is never stored, because the write of the status then conflicts too.
    let compare = vec![Compare::ModRevision(config_key(&root).into(), version)];
    let success = vec![Op::Put { key, value: SharedValue(content), lease: 0 }];
    let response = kv.txn(Txn { compare, success, failure: Vec::new() }).await.map_err(Error::rejected)?;
    response.succeeded.then_some(()).ok_or_else(|| Error::rejected("the reports have changed"))
}
