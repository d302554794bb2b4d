//! Validates requests as etcd does, with its limits and messages, so that both engines accept the same ones.

use crate::kv::{KvError, Op, RangeRequest, Txn};

/// The maximum size of a request, which is the default of etcd's `--max-request-bytes`.
pub const MAX_REQUEST_BYTES: usize = 1536 * 1024;

/// The maximum number of conditions, or of steps in one branch, of a transaction. It is the default of etcd's
/// `--max-txn-ops`.
pub const MAX_TXN_OPS: usize = 128;

/// The bytes that etcd adds to a request before it checks the size: the request's type, length and ID.
pub(crate) const REQUEST_OVERHEAD: usize = 24;

fn error(text: &str) -> KvError {
    KvError::Other(text.to_owned())
}

/// Checks a read as etcd does.
pub(crate) fn check_range(request: &RangeRequest) -> Result<(), KvError> {
    if request.start.is_empty() {
        return Err(error("etcdserver: key is not provided"));
    }
    Ok(())
}

/// Checks a transaction as etcd does, except for its size.
pub(crate) fn check_txn(txn: &Txn) -> Result<(), KvError> {
    let longest = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if MAX_TXN_OPS < longest {
        return Err(error("etcdserver: too many operations in txn request"));
    }

    for compare in &txn.compare {
        let (crate::kv::Compare::ModRevision(key, _) | crate::kv::Compare::Version(key, _)) = compare;
        if key.is_empty() {
            return Err(error("etcdserver: key is not provided"));
        }
    }

    for ops in [&txn.success, &txn.failure] {
        check_ops(ops)?;
    }
    Ok(())
}

fn check_ops(ops: &[Op]) -> Result<(), KvError> {
    for op in ops {
        match op {
            Op::Put { key, .. } | Op::Delete { key } | Op::DeleteRange { start: key, .. }
                if key.is_empty() =>
            {
                return Err(error("etcdserver: key is not provided"));
            }
            Op::Range(request) => check_range(request)?,
            Op::Put { .. } | Op::Delete { .. } | Op::DeleteRange { .. } => {}
        }
    }
    check_no_duplicate_keys(ops)
}

/// Checks that no key is written twice, or both written and deleted.
fn check_no_duplicate_keys(ops: &[Op]) -> Result<(), KvError> {
    let mut written = std::collections::BTreeSet::new();
    for op in ops {
        if let Op::Put { key, .. } = op
            && !written.insert(&**key)
        {
            return Err(error("etcdserver: duplicate key given in txn request"));
        }
    }

    let deletes_a_written_key = ops.iter().any(|op| match op {
        Op::Delete { key } => written.contains(&**key),
        Op::DeleteRange { start, end } => match &**end {
            [] => written.contains(&**start),
            // In this check, etcd compares the zero byte that means "no end" as an ordinary key, and so finds
            // no overlap.
            end => written.iter().any(|key| **start <= **key && *key < end),
        },
        Op::Put { .. } | Op::Range(_) => false,
    });
    if deletes_a_written_key { Err(error("etcdserver: duplicate key given in txn request")) } else { Ok(()) }
}
