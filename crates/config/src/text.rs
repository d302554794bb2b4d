//! The character encoding of configuration files.

use coffer_types::SecretBytes;

/// Converts a file to UTF-8. As in upstream's YAML parser, a byte order mark selects UTF-16, which
/// Windows PowerShell writes by default. Other files are returned unchanged.
///
/// # Errors
/// When the file starts with a UTF-16 byte order mark but is not valid UTF-16.
pub fn utf8(bytes: &[u8]) -> Result<SecretBytes, String> {
    let unit = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        _ => return Ok(SecretBytes::new(bytes.to_vec())),
    };
    let (pairs, []) = bytes[2..].as_chunks::<2>() else {
        return Err("yaml: incomplete UTF-16 character".to_owned());
    };
    // Large enough never to reallocate, which would leave a copy of the keys behind.
    let mut text = String::with_capacity(pairs.len() * 3);
    let decoded = char::decode_utf16(pairs.iter().copied().map(unit))
        .try_for_each(|character| character.map(|character| text.push(character)));
    let text = SecretBytes::from(text);
    decoded.map(|()| text).map_err(|_| "yaml: invalid UTF-16 surrogate pair".to_owned())
}
