//! The one type for secret bytes.

use std::fmt;

use subtle::ConstantTimeEq;

/// Bytes that are never printed, are wiped when dropped, and compare in constant time.
///
/// `Debug` exists so that containers can be inspected, and prints nothing but a
/// fixed word: not even the length.
#[derive(Clone, Default)]
pub struct SecretBytes(Vec<u8>);

impl Drop for SecretBytes {
    fn drop(&mut self) {
        wipe(&mut self.0);
    }
}

/// Zeroes the vector's whole capacity as one block, which is faster than the byte-wise writes of `zeroize`.
fn wipe(bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.resize(bytes.capacity(), 0);
    // Without the barrier, the compiler could remove writes that are never read.
    zeroize::optimization_barrier(bytes.as_slice());
}

impl SecretBytes {
    /// Wraps `bytes`. It takes ownership, so that no copy is left unwiped.
    pub fn new(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }

    /// Returns the secret bytes. The caller must not log or format them.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there is no byte.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Vec<u8>> for SecretBytes {
    fn from(bytes: Vec<u8>) -> Self {
        Self::new(bytes)
    }
}

impl From<String> for SecretBytes {
    fn from(text: String) -> Self {
        Self::new(text.into_bytes())
    }
}

// For `bytes::Bytes::from_owner`: shared bytes that are wiped when the last reader is gone.
impl AsRef<[u8]> for SecretBytes {
    fn as_ref(&self) -> &[u8] {
        self.expose()
    }
}

impl PartialEq for SecretBytes {
    fn eq(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }

        // Each comparison passes an optimization barrier, so it compares a word and not a byte.
        let (words, rest) = self.0.as_chunks::<8>();
        let (other_words, other_rest) = other.0.as_chunks::<8>();
        let mut is_equal = rest.ct_eq(other_rest);
        for (word, other_word) in words.iter().zip(other_words) {
            is_equal &= u64::from_ne_bytes(*word).ct_eq(&u64::from_ne_bytes(*other_word));
        }
        is_equal.into()
    }
}

impl Eq for SecretBytes {}

impl fmt::Debug for SecretBytes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("[REDACTED]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_shows_nothing_of_the_content() {
        let secret = SecretBytes::from("hunter2".to_owned());
        assert_eq!(format!("{secret:?}"), "[REDACTED]");
    }

    /// Capacity beyond the length may still hold earlier content.
    #[test]
    fn wiping_reaches_all_that_is_allocated() {
        let mut bytes = b"hunter2 and more".to_vec();
        bytes.truncate(7);
        let place = bytes.as_ptr();
        wipe(&mut bytes);
        assert_eq!(bytes.as_ptr(), place, "in place");
        assert_eq!(bytes, vec![0; bytes.capacity()]);
        assert!(16 <= bytes.len());
    }

    #[test]
    fn equality_is_by_content() {
        assert_eq!(SecretBytes::new(vec![1, 2]), SecretBytes::new(vec![1, 2]));
        assert_ne!(SecretBytes::new(vec![1, 2]), SecretBytes::new(vec![1, 2, 3]));
        for place in 0..19 {
            let mut other = vec![7; 19];
            other[place] = 8;
            assert_ne!(SecretBytes::new(vec![7; 19]), SecretBytes::new(other), "{place}");
        }
    }
}
