//! Decodes backslash escapes. Pure.

use coffer_types::SecretBytes;

/// Undoes the escapes of JSON and of YAML's double quotes.
pub fn unescaped(mut rest: &[u8]) -> SecretBytes {
    let mut bytes = Vec::with_capacity(rest.len());
    loop {
        let parse_character =
            |digits: &[u8]| char::from_u32(u32::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?);
        // An escape that stands for one byte yields that byte and its own length. The others advance by themselves.
        let (byte, length) = match rest {
            [] => return bytes.into(),
            [b'\\', b'x', ..] if hex_byte(rest).is_some() => {
                let run = SecretBytes::new(rest.chunks(4).map_while(hex_byte).collect());
                // YAML escapes characters, and shells escape the bytes of UTF-8.
                match str::from_utf8(run.expose()) {
                    Ok(text) => bytes.extend(text.bytes()),
                    Err(_) => {
                        for byte in run.expose() {
                            bytes.extend(char::from(*byte).encode_utf8(&mut [0; 4]).bytes());
                        }
                    }
                }
                rest = &rest[4 * run.len()..];
                continue;
            }
            [b'\\', letter @ (b'u' | b'U'), tail @ ..] => {
                let digits = if *letter == b'u' { 4 } else { 8 };
                match tail.get(..digits).and_then(parse_character) {
                    Some(character) => {
                        bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
                        rest = &tail[digits..];
                        continue;
                    }
                    None => (*letter, 2),
                }
            }
            // YAML folds a long line with a backslash, and indents its continuation.
            [b'\\', b'\n', tail @ ..] => {
                rest = tail.trim_ascii_start();
                continue;
            }
            [b'\\', b'n', ..] => (b'\n', 2),
            [b'\\', b'r', ..] => (b'\r', 2),
            [b'\\', b't', ..] => (b'\t', 2),
            [b'\\', byte, ..] => (*byte, 2),
            [byte, ..] => (*byte, 1),
        };
        bytes.push(byte);
        rest = &rest[length..];
    }
}

/// The byte of the `\xHH` that `text` starts with.
fn hex_byte(text: &[u8]) -> Option<u8> {
    u8::from_str_radix(str::from_utf8(text.strip_prefix(b"\\x")?.get(..2)?).ok()?, 16).ok()
}
