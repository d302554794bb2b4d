//! Bytes as JSON strings, as Go's encoder writes them.

use coffer_types::SecretBytes;

use crate::contract::SecretMap;
use crate::json;

/// Encodes `data` as an object of strings. `html` escapes `<`, `>` and `&`.
pub(crate) fn object(data: &SecretMap, html: bool) -> SecretBytes {
    let members: Vec<String> = data
        .iter()
        .map(|(key, value)| format!("{}:{}", string(key.as_bytes(), html), string(value.expose(), html)))
        .collect();
    format!("{{{}}}", members.join(",")).into()
}

/// Encodes `bytes` as a string. Each byte that is not UTF-8 becomes the escape `\ufffd`.
pub(crate) fn string(bytes: &[u8], html: bool) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        let mut quoted = String::new();
        json::write_string(chunk.valid(), html, &mut quoted);
        out.push_str(&quoted[1..quoted.len() - 1]);
        out.push_str(&"\\ufffd".repeat(chunk.invalid().len()));
    }
    out.push('"');
    out
}
