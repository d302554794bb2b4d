//! Decodes the strings of a schema's `format: byte`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Decodes padded base64 in the standard alphabet. As in Go, line breaks are skipped.
pub(crate) fn decode(text: &str) -> Option<Vec<u8>> {
    if text.contains(['\r', '\n']) {
        let text: String = text.chars().filter(|character| !matches!(character, '\r' | '\n')).collect();
        return STANDARD.decode(text).ok();
    }
    STANDARD.decode(text).ok()
}
