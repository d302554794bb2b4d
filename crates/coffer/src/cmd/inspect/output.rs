//! The report of `coffer inspect` as text.

use std::fmt::Write as _;

use coffer_keys::inspect::{Envelope, Explained, Object, Opened};
use coffer_types::terminal::{Paint, columns, escaped};

/// Describes a stored value from the outside in: its etcd key, its encryption, and the object that it contains.
pub(crate) fn render(explained: &Explained, paint: Paint) -> String {
    let mut out = String::new();
    let row = |name: &str, text: String| vec![name.to_owned(), escaped(&text)];

    // Show what can be read without a key. `key` names the encryption key, `envelope` is the wrapping that a KMS
    // provider adds, and `parts` are the sections of the stored bytes.
    let mut rows = Vec::new();
    if !explained.etcd_key.is_empty() {
        rows.push(row("key in etcd", explained.etcd_key.clone()));
    }
    if !explained.resource.is_empty() {
        rows.push(row("resource", explained.resource.clone()));
    }
    let provider = match explained.provider.as_str() {
        "identity" => "identity: not encrypted".to_owned(),
        provider => provider.to_owned(),
    };
    rows.push(row("provider", provider));
    if !explained.key.is_empty() {
        rows.push(row("key", explained.key.clone()));
    }
    if let Some(envelope) = &explained.envelope {
        rows.extend(envelope_rows(envelope).into_iter().map(|(name, text)| row(name, text)));
    }
    let parts: Vec<String> =
        explained.parts.iter().map(|part| format!("{} {}", part.name, part.length)).collect();
    rows.push(row("bytes", format!("{}: {}", explained.bytes, parts.join(", "))));

    // `opened` is the result of trying to decrypt and decode the value, or `None` if that was not tried.
    let state = match &explained.opened {
        None if !explained.recognised() => "neither an object nor a known encrypted format".to_owned(),
        None => "not tried: add --config FILE".to_owned(),
        Some(Opened::Undecryptable { reason }) => {
            paint.red(&format!("no key decrypts it: {}", escaped(reason)))
        }
        Some(Opened::Readable { stale: true, .. }) => {
            paint.red("readable, but not stored with the write key")
        }
        Some(Opened::Readable { .. }) if explained.provider == "identity" => "readable by anyone".to_owned(),
        Some(Opened::Readable { .. }) => paint.green("decrypts with the write key"),
    };
    rows.push(vec!["state".to_owned(), state]);
    out.push_str(&columns(&rows, ""));

    if let Some(Opened::Readable { object, .. }) = &explained.opened {
        match object {
            Some(object) => out.push_str(&describe_object(object, paint)),
            None => out.push_str("\nIt is not an object in any known encoding.\n"),
        }
    }
    out
}

/// Returns the table rows that describe how a KMS plugin has encrypted the value's data key.
fn envelope_rows(envelope: &Envelope) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if !envelope.key_id.is_empty() {
        rows.push(("plugin's key", envelope.key_id.clone()));
    }
    let source = &envelope.source;
    rows.push(("encrypted by it", format!("the {source}, {} bytes", envelope.source_length)));
    if !envelope.annotations.is_empty() {
        let all = envelope.annotations.iter();
        let all: Vec<String> = all.map(|(name, length)| format!("{name} {length}")).collect();
        rows.push(("annotations", all.join(", ")));
    }
    rows
}

/// Describes the decoded object, with the names and sizes of its data but no values.
fn describe_object(object: &Object, paint: Paint) -> String {
    let mut out = String::from("\n");
    let name = match object.namespace.as_str() {
        "" => object.name.clone(),
        namespace => format!("{namespace}/{}", object.name),
    };
    let summary = format!("{} {} {name} ({})", object.api_version, object.kind, object.encoding);
    let _ = writeln!(out, "{} {}", paint.bold("Holds"), escaped(&summary));
    if object.misplaced {
        let _ = writeln!(out, "  {}", paint.red("but the key in etcd is that of another object"));
    }
    let rows: Vec<Vec<String>> =
        object.data.iter().map(|(name, length)| vec![escaped(name), format!("{length} bytes")]).collect();
    out.push_str(&columns(&rows, "  "));
    out
}
