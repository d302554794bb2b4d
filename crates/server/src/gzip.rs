//! Streaming gzip for large responses, at the fastest level, as upstream uses.

use std::io::Write as _;

use flate2::Compression;
use flate2::write::GzEncoder;

/// A gzip stream whose output can be taken at any time.
pub(crate) struct Encoder(GzEncoder<Vec<u8>>);

impl Encoder {
    pub(crate) fn new() -> Self {
        Self(GzEncoder::new(Vec::new(), Compression::fast()))
    }

    /// Compresses more bytes.
    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).expect("writing to memory cannot fail");
    }

    /// Ends the stream. Nothing may be written afterwards.
    pub(crate) fn finish(&mut self) {
        self.0.try_finish().expect("writing to memory cannot fail");
    }

    /// The number of compressed bytes that [`Self::take`] would return.
    pub(crate) fn ready(&self) -> usize {
        self.0.get_ref().len()
    }

    /// Returns the compressed output so far. Further output is appended to `buffer`.
    pub(crate) fn take(&mut self, buffer: Vec<u8>) -> Vec<u8> {
        std::mem::replace(self.0.get_mut(), buffer)
    }
}

/// Compresses a whole body.
pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = Encoder::new();
    encoder.write(bytes);
    encoder.finish();
    encoder.take(Vec::new())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use proptest::prelude::*;

    use super::*;

    const BLOCK: usize = 32 * 1024;

    fn unzipped(bytes: &[u8]) -> Vec<u8> {
        let mut plain = Vec::new();
        let mut decoder = flate2::read::GzDecoder::new(bytes);
        decoder.read_to_end(&mut plain).expect("well-formed");
        plain
    }

    /// Returns pseudo-random bytes, which do not compress.
    fn noise(seed: u64, length: usize) -> Vec<u8> {
        let mut state = seed | 1;
        std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 56) as u8
        })
        .take(length)
        .collect()
    }

    /// Returns JSON like that of a list of Secrets: the same field names around values that differ.
    fn list(items: u64) -> Vec<u8> {
        let mut list = Vec::new();
        for number in 0..items {
            let value: String = noise(number, 300).iter().map(|byte| char::from(b'A' + byte % 26)).collect();
            list.extend_from_slice(
                format!(
                    r#"{{"metadata":{{"name":"s-{number:06}","namespace":"bench","resourceVersion":"{}","managedFields":[{{"manager":"load","operation":"Update","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{{"f:data":{{".":{{}},"f:key0":{{}}}},"f:type":{{}}}}}}]}},"data":{{"key0":"{value}"}},"type":"Opaque"}},"#,
                    number * 7
                )
                .as_bytes(),
            );
        }
        list
    }

    #[test]
    fn what_was_compressed_comes_back() {
        let around_blocks = [0, 1, 2, 7, 8, 13, BLOCK - 1, BLOCK, BLOCK + 1, 2 * BLOCK, 3 * BLOCK + 5];
        for length in around_blocks {
            for bytes in [vec![b'x'; length], noise(3, length), list(300)[..length.min(90_000)].to_vec()] {
                assert!(unzipped(&compress(&bytes)) == bytes, "{length}");
            }
        }
        let mixed = [list(200), noise(5, 100_000), vec![0; 70_000], list(200)].concat();
        assert!(unzipped(&compress(&mixed)) == mixed);
    }

    #[test]
    fn chunks_form_one_stream_whose_output_can_be_taken_early() {
        let bytes = list(2000);
        let mut encoder = Encoder::new();
        let mut out = Vec::new();
        let mut taken = 0;
        for chunk in bytes.chunks(10_007) {
            encoder.write(chunk);
            if 20_000 < encoder.ready() {
                out.extend(encoder.take(Vec::new()));
                taken += 1;
            }
        }
        encoder.finish();
        out.extend(encoder.take(Vec::new()));
        assert!(5 < taken);
        assert!(unzipped(&out) == bytes);
    }

    proptest! {
        #[test]
        fn anything_comes_back(
            parts in prop::collection::vec((0_u8..4, any::<u64>(), 0_usize..9000), 0..24),
            chunk in 1_usize..70_000,
        ) {
            let mut bytes: Vec<u8> = Vec::new();
            for (kind, seed, length) in parts {
                match kind {
                    0 => bytes.extend(noise(seed, length)),
                    1 => bytes.extend(std::iter::repeat_n(seed as u8, length)),
                    // Random bytes from an alphabet of three.
                    2 => bytes.extend(noise(seed, length).iter().map(|byte| byte % 3)),
                    // A copy of earlier bytes, if there are any.
                    _ if bytes.is_empty() => {}
                    _ => {
                        let from = usize::try_from(seed % bytes.len() as u64).expect("small");
                        let to = bytes.len().min(from + length);
                        bytes.extend_from_within(from..to);
                    }
                }
            }
            let mut encoder = Encoder::new();
            bytes.chunks(chunk).for_each(|chunk| encoder.write(chunk));
            encoder.finish();
            prop_assert!(unzipped(&encoder.take(Vec::new())) == bytes);
        }
    }
}
