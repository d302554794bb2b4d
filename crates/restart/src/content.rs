//! One version of a Secret or ConfigMap, reduced to what restarts need. Pure. Times are Unix seconds.

use aws_lc_rs::digest::{Context, SHA256};
use coffer_inventory::credentials;
use coffer_inventory::input::{Input, InputKind};
use coffer_inventory::secret::Secret;
use coffer_inventory::workload::reloader::Marks;
use coffer_model::annotations::login::Checked;

/// The annotation of an object whose workloads cannot take a change one at a time.
const ALL_AT_ONCE: &str = "coffer.dev/restart-all-at-once";
/// The length from which a value is compared across namespaces. A shorter one recurs by accident, and can be
/// guessed.
const DISTINCTIVE_BYTES: usize = 12;
/// The most embedded credentials, such as the password of a URL, that are tracked for one value of a Secret.
const MAX_PARTS: usize = 8;
const MAX_LINE_BYTES: usize = 1024;

/// The identity of a value. It is an unkeyed hash, which would confirm a guess, so it must stay in memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Digest {
    pub bytes: [u8; 16],
    /// Whether the value is long enough to be compared with the values of other namespaces.
    pub(crate) is_distinctive: bool,
}

impl Digest {
    /// The digest of the `value` of `key`, or of its absence. A Secret's value has the same digest under any name.
    /// Settings and absences coincide all the time, so their digests include the object and the key.
    pub(crate) fn new(input: &Input, key: &str, value: Option<&[u8]>) -> Self {
        let prefix = match value {
            Some(_) if input.kind == InputKind::Secret => "secret\0".to_owned(),
            Some(_) => format!("value\0{input}\0{key}\0"),
            None => format!("absent\0{input}\0{key}\0"),
        };
        let value = value.unwrap_or_default();

        let mut context = Context::new(&SHA256);
        context.update(prefix.as_bytes());
        context.update(value);
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&context.finish().as_ref()[..16]);
        Self { bytes, is_distinctive: DISTINCTIVE_BYTES <= value.len() }
    }
}

/// One version of a Secret or ConfigMap, with digests in place of its values.
#[derive(Clone, Default)]
pub struct Content {
    pub entries: Box<[Entry]>,
    pub created: i64,
    /// The latest time in its metadata.
    pub written: i64,
    pub is_immutable: bool,
    /// Whether its annotation asks that all its workloads restart at once.
    pub(crate) is_all_at_once: bool,
    /// Whether a login check has shown that a server accepts these values and rejects the previous ones.
    pub(crate) is_cut_over: bool,
    pub(crate) marks: Marks,
}

/// One key of a Secret or ConfigMap, with digests in place of its value.
#[derive(Clone)]
pub struct Entry {
    pub key: Box<str>,
    /// The digest of the value, followed by those of the credentials in it, such as the password of a URL.
    pub(crate) digests: Box<[Digest]>,
    /// The latest time at which the key can have changed.
    pub changed: i64,
    /// Whether the operator has recorded that it had another value until then.
    pub has_changed: bool,
}

impl Content {
    pub fn new(object: &Secret) -> Self {
        Self::of(&Input::new(object.kind, object.key().name), object)
    }

    pub fn of(input: &Input, object: &Secret) -> Self {
        let changes = object.changes();
        let created = object.created();
        let written = object.written().unwrap_or_default().max(created);
        let entries = object.data.iter().map(|(key, value)| {
            let has_parts = input.kind == InputKind::Secret && is_line(value.expose());
            let parts = if has_parts { credentials::within(value.expose()) } else { Vec::new() };
            let values = [value].into_iter().chain(parts.iter().map(|(_, part)| part).take(MAX_PARTS));
            let changed = changes.get(key).map_or(written, |it| it.time.as_second());
            Entry {
                key: key.as_str().into(),
                digests: values.map(|it| Digest::new(input, key, Some(it.expose()))).collect(),
                changed,
                has_changed: created < changed && changes.get(key).is_some_and(|it| it.recorded),
            }
        });

        Self {
            entries: entries.collect(),
            created,
            written,
            is_immutable: object.immutable == Some(true),
            is_all_at_once: object.annotation(ALL_AT_ONCE) == Some("true"),
            is_cut_over: Checked::of(&object.metadata) == Some(Checked::CutOver)
                && object.is_edited() == Some(false),
            marks: Marks::of(object),
        }
    }

    pub fn entry(&self, key: &str) -> Option<&Entry> {
        self.entries.binary_search_by(|it| (*it.key).cmp(key)).ok().map(|index| &self.entries[index])
    }

    /// Whether `other`, a later version of the object, differs in a value or a setting that matters for restarts.
    pub fn differs(&self, other: &Self) -> bool {
        let settings = |it: &Self| (it.created, it.is_immutable, it.is_all_at_once, it.is_cut_over, it.marks);
        let [own, others] = [self, other].map(|it| it.entries.iter().map(|it| (&it.key, &it.digests)));
        settings(self) != settings(other) || own.ne(others)
    }
}

/// Whether `value` is one short line, from which credentials are extracted. A whole file is not searched: it mostly
/// changes for other reasons than its passwords, which it shares with other files.
fn is_line(value: &[u8]) -> bool {
    value.len() <= MAX_LINE_BYTES && !value.trim_ascii_end().contains(&b'\n')
}
