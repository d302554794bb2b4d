//! Counts the rounds of key derivation in a PKCS#12 archive, so that reading it can be charged in advance.
//!
//! The archive's author chooses the number of rounds, separately for every bag.

use memchr::memmem;

/// The encoded object identifiers of PBKDF2, of the PKCS#12 ciphers without their last byte, and of scrypt.
const PBKDF2: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x05\x0c";
const PKCS12_CIPHER: &[u8] = b"\x06\x0a\x2a\x86\x48\x86\xf7\x0d\x01\x0c\x01";
const SCRYPT: &[u8] = b"\x06\x09\x2b\x06\x01\x04\x01\xda\x47\x04\x0b";

/// Sums the key derivation rounds that a PKCS#12 archive declares in its unencrypted parts, so that the work of opening
/// it can be limited beforehand.
///
/// Returns `None` if the archive uses scrypt, which upstream rejects too.
pub(super) fn total(archive: &[u8]) -> Option<usize> {
    if memmem::find(archive, SCRYPT).is_some() {
        return None;
    }
    let parameters = [(PBKDF2, 0), (PKCS12_CIPHER, 1)].into_iter().flat_map(|(identifier, rest)| {
        memmem::find_iter(archive, identifier)
            .filter_map(move |at| archive.get(at + identifier.len() + rest..))
    });
    Some(parameters.filter_map(rounds).fold(0, usize::saturating_add))
}

/// Reads the rounds from the parameters of PBKDF2 or a PKCS#12 cipher, which both start with salt and rounds.
fn rounds(parameters: &[u8]) -> Option<usize> {
    let (sequence, _) = element(parameters)?;
    let (_salt, rest) = element(sequence)?;
    Some(number(element(rest)?.0))
}

/// The content of the first DER element, and what follows it.
fn element(der: &[u8]) -> Option<(&[u8], &[u8])> {
    match der {
        [_, length @ 0..0x80, rest @ ..] => rest.split_at_checked(usize::from(*length)),
        [_, size, rest @ ..] => {
            let (length, rest) = rest.split_at_checked(usize::from(size & 0x7f))?;
            rest.split_at_checked(number(length))
        }
        _ => None,
    }
}

fn number(big_endian: &[u8]) -> usize {
    big_endian
        .iter()
        .take(16)
        .fold(0, |sum: usize, byte| sum.saturating_mul(256).saturating_add(usize::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounds_of_all_bags_are_added() {
        let parameters = b"\x30\x09\x04\x02ab\x02\x03\x0f\x42\x40";
        let archive = [&b"junk"[..], PBKDF2, parameters, PKCS12_CIPHER, b"\x03", parameters, PBKDF2].concat();
        assert_eq!(total(&archive), Some(2_000_000));
        assert_eq!(total(SCRYPT), None);
    }
}
