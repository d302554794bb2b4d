//! The on-disk format: the database's tables and the encoding of a row.
//!
//! A row records one change of one key, and is immutable. It consists of 1 for a write or 0 for a deletion;
//! the creation revision, the version and the lease (big-endian, 8 bytes each); the length of the key (4
//! bytes); the key; and the value.

use bytes::Bytes;
use redb::{ReadableTable, StorageError, TableDefinition};

use super::index::{Entry, RowKey};
use crate::kv::{KeyValue, LeaseId, Revision};
use crate::snapshot::Record;

/// The table with one row for each key's current value, and for every change since the last compaction.
pub(crate) const ROWS: TableDefinition<'_, RowKey, &[u8]> = TableDefinition::new("rows");

/// The TTL of each lease, in seconds.
pub(crate) const LEASES: TableDefinition<'_, LeaseId, u64> = TableDefinition::new("leases");

/// The store's metadata: the numbers that the `META_*` constants name.
pub(crate) const META: TableDefinition<'_, &str, i64> = TableDefinition::new("meta");

/// The name of the metadata entry that holds the file's format version, which must not exceed [`FORMAT`].
pub(crate) const META_FORMAT: &str = "format";
/// The name of the metadata entry that holds the number of commits so far.
pub(crate) const META_COMMIT: &str = "commit";
/// The name of the metadata entry that holds the store's revision.
pub(crate) const META_REVISION: &str = "revision";
/// The name of the metadata entry that holds the revision of the last compaction.
pub(crate) const META_COMPACTED: &str = "compacted";
/// The name of the metadata entry that holds the ID of the most recently granted lease.
pub(crate) const META_LEASE: &str = "lease";
/// The name of the metadata entry that exists once the row of a long, unencrypted Secret has been removed from this
/// file. See [`super::free_pages`].
pub(crate) const META_FREED_PLAINTEXT: &str = "freed-plaintext";

/// The version of the data file's format that this program writes, and the newest that it reads.
pub(crate) const FORMAT: i64 = 1;

/// The length of a row's header, which precedes the key.
const HEADER_LEN: usize = 29;

/// Encodes one change of a key as a database row, which replaces the content of `buffer`.
pub(crate) fn encode(buffer: &mut Vec<u8>, entry: &Entry, key: &[u8], value: &[u8]) {
    buffer.clear();
    buffer.push(u8::from(!entry.deleted()));
    for number in [entry.created, entry.version, entry.lease] {
        buffer.extend_from_slice(&number.to_be_bytes());
    }
    // Requests are limited to far less than 4 GiB.
    buffer.extend_from_slice(&u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes());
    buffer.extend_from_slice(key);
    buffer.extend_from_slice(value);
}

/// A decoded database row, which records one change of one key.
pub(crate) struct Row {
    /// The key and its metadata, with an empty value for a deletion.
    pub(crate) kv: KeyValue,
    /// Whether it is a deletion.
    pub(crate) deleted: bool,
}

/// Decodes the database row of one change. The key and the value share one allocation.
pub(crate) fn decode(row: RowKey, bytes: &[u8]) -> Result<Row, StorageError> {
    let parts = parse_header(bytes).and_then(|header| {
        let value_at = HEADER_LEN.checked_add(header.key_len)?;
        (value_at <= bytes.len()).then_some((header, value_at))
    });
    let Some((header, value_at)) = parts else { return Err(damaged(row)) };

    let shared = Bytes::copy_from_slice(&bytes[HEADER_LEN..]);
    Ok(Row {
        kv: KeyValue {
            key: shared.slice(..header.key_len),
            value: shared.slice(value_at - HEADER_LEN..),
            create_revision: header.created,
            mod_revision: row.0,
            version: header.version,
            lease: header.lease,
        },
        deleted: header.deleted,
    })
}

/// Decodes the key and the metadata of a database row, without its value, for the in-memory index.
pub(crate) fn decode_entry(row: RowKey, bytes: &[u8]) -> Result<(Bytes, Entry), StorageError> {
    let parts = parse_header(bytes).and_then(|header| {
        let key = bytes.get(HEADER_LEN..HEADER_LEN.checked_add(header.key_len)?)?;
        Some((header, key))
    });
    let Some((header, key)) = parts else { return Err(damaged(row)) };
    let entry = Entry { row, version: header.version, created: header.created, lease: header.lease };
    Ok((Bytes::copy_from_slice(key), entry))
}

/// Decodes the database row of one change into a record that borrows its key and value.
pub(crate) fn record(row: RowKey, bytes: &[u8]) -> Result<Record<'_>, StorageError> {
    let Header { deleted, created, version, lease, key_len } =
        parse_header(bytes).ok_or_else(|| damaged(row))?;
    let (key, value) = bytes[HEADER_LEN..].split_at_checked(key_len).ok_or_else(|| damaged(row))?;
    let revision = row.0;
    let sub = row.1.into();
    Ok(Record { revision, sub, deleted, key, value, create_revision: created, version, lease, page: 0 })
}

/// Reads and decodes the row that an index entry refers to.
pub(crate) fn load(
    rows: &impl ReadableTable<RowKey, &'static [u8]>,
    row: RowKey,
) -> Result<KeyValue, StorageError> {
    let found = rows.get(row)?.ok_or_else(|| damaged(row))?;
    Ok(decode(row, found.value())?.kv)
}

/// The fields of a row that precede its key.
struct Header {
    deleted: bool,
    created: Revision,
    version: i64,
    lease: LeaseId,
    key_len: usize,
}

fn parse_header(bytes: &[u8]) -> Option<Header> {
    let number = |at: usize| Some(i64::from_be_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let deleted = match bytes.first()? {
        0 => true,
        1 => false,
        _ => return None,
    };
    let created = number(1)?;
    let version = number(9)?;
    // Only a deletion has version 0.
    if deleted != (version == 0) || version < 0 {
        return None;
    }

    let key_len = u32::from_be_bytes(bytes.get(25..29)?.try_into().ok()?);
    Some(Header { deleted, created, version, lease: number(17)?, key_len: usize::try_from(key_len).ok()? })
}

pub(crate) fn damaged(row: RowKey) -> StorageError {
    StorageError::Corrupted(format!("the row of revision {}.{} is damaged or missing", row.0, row.1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_comes_back_as_it_was_written() {
        for (version, created, value) in [(3, 7, &b"value"[..]), (1, 9, b""), (0, 0, b"")] {
            let entry = Entry { row: (9, 2), version, created, lease: 5 };
            let mut bytes = Vec::new();
            encode(&mut bytes, &entry, b"/key", value);
            let row = decode((9, 2), &bytes).expect("whole");
            assert_eq!((&*row.kv.key, &*row.kv.value, row.kv.version), (&b"/key"[..], value, version));
            assert_eq!((row.kv.create_revision, row.kv.mod_revision, row.kv.lease), (created, 9, 5));
            assert_eq!(row.deleted, version == 0);
            assert_eq!(decode_entry((9, 2), &bytes).expect("whole"), (Bytes::from_static(b"/key"), entry));
            for cut in 0..HEADER_LEN + 4 {
                assert!(decode((9, 2), &bytes[..cut]).is_err(), "cut at {cut}");
                assert!(decode_entry((9, 2), &bytes[..cut]).is_err(), "cut at {cut}");
            }
        }
    }
}
