//! The character encoding of the files that people save.

use encoding_rs::{Encoding, UTF_8};
use zeroize::Zeroizing;

use crate::SecretBytes;

/// A file starts with the byte order mark of UTF-16, and continues with something else.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid or incomplete UTF-16")]
pub struct InvalidUtf16;

/// Removes a file's byte order mark, and converts the UTF-16 that Windows PowerShell writes to UTF-8. A file without a
/// mark stays as it is.
pub fn to_utf8(file: &[u8]) -> Result<SecretBytes, InvalidUtf16> {
    let (text, is_damaged) = decode(file);
    if is_damaged { Err(InvalidUtf16) } else { Ok(text) }
}

/// Converts like [`to_utf8`], with U+FFFD in place of invalid UTF-16, for a reader that saves what it can.
pub fn to_utf8_lossy(file: &[u8]) -> SecretBytes {
    decode(file).0
}

/// Also returns whether anything was replaced. The buffer has room for all text, so that no copy stays unwiped.
fn decode(file: &[u8]) -> (SecretBytes, bool) {
    let (encoding, mark) = Encoding::for_bom(file).unwrap_or((UTF_8, 0));
    let content = &file[mark..];
    if encoding == UTF_8 {
        return (content.to_vec().into(), false);
    }

    let mut decoder = encoding.new_decoder_without_bom_handling();
    let mut text = Zeroizing::new(vec![0; decoder.max_utf8_buffer_length(content.len()).unwrap_or_default()]);
    let (_, read, written, has_replaced) = decoder.decode_to_utf8(content, &mut text, true);
    (text[..written].to_vec().into(), has_replaced || read < content.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_byte_order_mark_selects_an_encoding() {
        let cases: [(&[u8], Option<&[u8]>); 7] = [
            (b"a\xff\0", Some(b"a\xff\0")),
            (b"\xef\xbb\xbfa", Some(b"a")),
            (b"\xff\xfea\0\xe9\0", Some("aé".as_bytes())),
            (b"\xfe\xff\xd8\x3d\xdd\x11", Some("🔑".as_bytes())),
            (b"\xff\xfe", Some(b"")),
            (b"\xff\xfea\0b", None),
            (b"\xfe\xff\xd8\x3d\0a", None),
        ];
        for (file, expected) in cases {
            assert_eq!(to_utf8(file).ok().as_ref().map(SecretBytes::expose), expected, "{file:?}");
        }
    }
}
