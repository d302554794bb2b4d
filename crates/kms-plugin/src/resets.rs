//! Notices calls that the HTTP/2 library rejects as malformed.
//!
//! kube-apiserver before 1.32 sends a socket's encoded path as `:authority`. The library resets such a stream
//! without notifying its caller, so the only evidence is in the frames that it writes.

/// The size of a frame's header, which starts with three bytes of length and one of type (RFC 9113, 4.1).
const HEADER: usize = 9;
const RST_STREAM: u8 = 3;
const PROTOCOL_ERROR: u32 = 1;

/// Detects that the HTTP/2 library has rejected a call as malformed, which shows only in the frames that it writes. It
/// keeps no payload except the error code of a reset.
#[derive(Default)]
pub(super) struct Resets {
    /// The position in the current frame.
    offset: usize,
    length: usize,
    is_reset: bool,
    code: u32,
}

impl Resets {
    /// Consumes the next written bytes, and returns whether they complete a reset for a protocol error.
    pub(super) fn found_in(&mut self, written: &[u8]) -> bool {
        let mut found = false;
        for &byte in written {
            match self.offset {
                0..3 => self.length = (self.length << 8) | usize::from(byte),
                3 => self.is_reset = byte == RST_STREAM,
                HEADER.. if self.is_reset => self.code = (self.code << 8) | u32::from(byte),
                _ => {}
            }
            self.offset += 1;
            if self.offset == HEADER + self.length {
                found |= std::mem::take(self).code == PROTOCOL_ERROR;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
        [&length[1..], &[kind, 0, 0, 0, 0, 1], payload].concat()
    }

    #[test]
    fn only_a_protocol_error_counts_however_the_writes_are_split() {
        let malformed = frame(RST_STREAM, &[0, 0, 0, 1]);
        let harmless =
            [frame(4, &[]), frame(0, &malformed.repeat(30)), frame(RST_STREAM, &[0, 0, 0, 8])].concat();
        for size in 1..30 {
            let mut resets = Resets::default();
            assert!(!harmless.chunks(size).any(|chunk| resets.found_in(chunk)));
            assert!(malformed.chunks(size).any(|chunk| resets.found_in(chunk)));
        }
    }
}
