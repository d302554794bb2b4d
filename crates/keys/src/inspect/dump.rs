//! Extracts a stored value from what `etcdctl get` prints: the default format, `--print-value-only`, `--hex`
//! and `-w json`. A raw value and its base64 are accepted too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_types::encoding::to_utf8;
use coffer_types::{SecretBytes, Value};

use super::{Opened, Stored, decode_object, explain, identify};

/// One key and its value.
#[derive(Debug)]
pub struct Dumped {
    /// The etcd key; empty if neither the input nor the caller names it.
    pub etcd_key: String,
    /// The stored bytes.
    pub value: SecretBytes,
}

/// Why the input does not contain the one value that is wanted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum DumpError {
    /// There is no value.
    #[error("it contains no value; etcdctl prints none for a key that does not exist")]
    Empty,
    /// The input has several keys, and none was selected.
    #[error("it contains several keys; get a single key, or use -w json and specify the key")]
    Several,
    /// The input has only other keys than the selected one.
    #[error("it does not contain the specified key")]
    OtherKey,
    /// The input is an object as the API returns it, and not as it is stored.
    #[error("it is an object from the API, which does not show how it is stored")]
    FromApi,
}

/// Parses `input.value`. `input.etcd_key`, unless empty, selects the key. Unknown input is returned unchanged.
///
/// # Errors
/// The input is recognised, but does not contain exactly one matching value.
pub fn parse(input: &Stored<'_>) -> Result<Dumped, DumpError> {
    let text = to_utf8(input.value).unwrap_or_default();
    let text = text.expose();
    let mut entries = match json(text).or_else(|| hex(text)).or_else(|| base64(text)) {
        Some(entries) => entries,
        None => vec![plain(input)?],
    };
    if entries.iter().all(|entry| entry.value.expose().trim_ascii().is_empty()) {
        return Err(DumpError::Empty);
    }

    entries.retain(|entry| input.etcd_key.is_empty() || ["", input.etcd_key].contains(&&*entry.etcd_key));
    let mut found = entries.pop().ok_or(DumpError::OtherKey)?;
    if !entries.is_empty() {
        return Err(DumpError::Several);
    }

    if found.etcd_key.is_empty() {
        if is_from_api(found.value.expose()) {
            return Err(DumpError::FromApi);
        }
        input.etcd_key.clone_into(&mut found.etcd_key);
    }
    Ok(found)
}

/// Whether the value is a list, or has a resource version. Servers clear that before they store an object.
fn is_from_api(value: &[u8]) -> bool {
    decode_object(value).is_some_and(|object| {
        let version = object.get("metadata").and_then(|metadata| metadata.get("resourceVersion"));
        object.get("kind").and_then(Value::as_str) == Some("List")
            || matches!(version, Some(Value::String(version)) if !version.is_empty())
    })
}

fn entry(key: &[u8], value: Vec<u8>) -> Dumped {
    Dumped { etcd_key: String::from_utf8_lossy(key).into_owned(), value: SecretBytes::new(value) }
}

/// Parses the output of `etcdctl get -w json`.
fn json(text: &[u8]) -> Option<Vec<Dumped>> {
    let response: serde_json::Value = serde_json::from_slice(text).ok()?;
    response.get("header")?.get("revision")?;
    let decode = |field: &serde_json::Value| STANDARD.decode(field.as_str().unwrap_or_default()).ok();
    let pairs = response["kvs"].as_array().into_iter().flatten();
    pairs.map(|pair| Some(entry(&decode(&pair["key"])?, decode(&pair["value"])?))).collect()
}

/// Parses the output of `etcdctl get --hex`, whose lines look like `\x2f\x72`.
fn hex(text: &[u8]) -> Option<Vec<Dumped>> {
    let decode = |line: &str| -> Option<Vec<u8>> {
        line.strip_prefix("\\x")?.split("\\x").map(|digits| u8::from_str_radix(digits, 16).ok()).collect()
    };
    text.strip_prefix(b"\\x")?;
    let mut lines = std::str::from_utf8(text).ok()?.split_ascii_whitespace();
    let mut entries = Vec::new();
    while let Some(line) = lines.next() {
        let first = decode(line)?;
        entries.push(if first.starts_with(b"/") {
            entry(&first, decode(lines.next()?)?)
        } else {
            entry(b"", first)
        });
    }
    Some(entries)
}

/// Decodes base64, but only if the result looks like a stored value.
fn base64(text: &[u8]) -> Option<Vec<Dumped>> {
    let digits = SecretBytes::new(text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect());
    let value = STANDARD.decode(digits.expose()).ok()?;
    (value.starts_with(b"k8s") || identify(&value).is_some()).then(|| vec![entry(b"", value)])
}

/// Parses a raw value, with or without a line for its key before it and a newline after it.
fn plain(input: &Stored<'_>) -> Result<Dumped, DumpError> {
    if let Some((key, rest)) = key_line(input.value) {
        if (0..rest.len()).any(|at| rest[at] == b'\n' && key_line(&rest[at + 1..]).is_some()) {
            return Err(DumpError::Several);
        }
        return Ok(entry(key, rest.strip_suffix(b"\n").unwrap_or(rest).to_vec()));
    }
    // The final newline is dropped only if that helps, because one in 256 ciphertexts really ends in one.
    let value = match input.value.strip_suffix(b"\n") {
        Some(shorter) if plausibility(input) < plausibility(&Stored { value: shorter, ..*input }) => shorter,
        _ => input.value,
    };
    Ok(entry(b"", value.to_vec()))
}

/// Splits off a first line that is an etcd key, but only if a stored object follows: the first line of any other
/// file may be a secret.
fn key_line(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = bytes.strip_prefix(b"/")?.iter().position(|byte| *byte == b'\n')? + 1;
    let starts: [&[u8]; 5] = [b"k8s\0", b"k8s:enc:", b"{\"", b"apiVersion:", b"\xd9\xd9\xf7"];
    let key = std::str::from_utf8(&bytes[..end]).ok()?;
    let rest = &bytes[end + 1..];
    starts.iter().any(|start| rest.starts_with(start)).then_some((key.as_bytes(), rest))
}

/// Rates how intact a value looks, as an array that compares in order of importance: it yields an object; it has an
/// intact envelope or is plaintext; it has whole aescbc blocks.
fn plausibility(stored: &Stored<'_>) -> [bool; 3] {
    let Ok((found, _)) = explain(stored) else { return [false; 3] };
    [
        matches!(found.opened, Some(Opened::Readable { object: Some(_), .. })),
        found.envelope.is_some() || found.provider == "identity",
        found.provider == "aescbc" && found.parts.last().is_some_and(|part| part.length.is_multiple_of(16)),
    ]
}
