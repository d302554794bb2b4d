//! What a text says once its encodings are undone. Pure.
//!
//! A value is found anywhere inside another, also if that is indented, gzipped, or quoted for a shell or for SQL. Up to
//! three layers of base64, percent-encoding and the escapes of JSON, YAML and XML are undone. Inner escapes are undone
//! line by line, so they can hide a value of several lines.
//!
//! At most 16 MiB of each object, or of each top-level field of a custom resource, are unpacked, and 256 MiB of inner
//! layers are decoded. An object that has more is named as not checked, and a wait needs an acknowledgement for it.

use std::io::Read as _;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use coffer_inventory::credentials::escapes::unescaped;
use coffer_providers::contract::SecretMap;
use coffer_types::SecretBytes;
use flate2::bufread::GzDecoder;
use memchr::{memchr, memchr_iter, memchr2, memmem};

use super::values::MIN_BYTES;

/// The most bytes that are unpacked from all gzipped values of one object.
pub(super) const MAX_UNPACKED: u64 = 16 << 20;
/// The most bytes that are decoded below the first encoding in one object. Only unpacked values can have so many.
const MAX_NESTED: usize = 256 << 20;
/// The most encodings that are undone one inside another, as for a URL in JSON in base64.
const MAX_DEPTH: usize = 3;
/// The size above which only the runs of UTF-8 in binary data are decoded. The rest contains every escape by chance.
const MAX_BINARY: usize = 16 << 10;
/// The start of a gzip stream.
const GZIP: [u8; 3] = [0x1f, 0x8b, 8];
/// Each decoder of escapes, with the byte that starts them.
const ESCAPES: [(u8, Decoder); 3] = [(b'\\', unescaped), (b'%', without_percents), (b'&', without_entities)];

type Decoder = fn(&[u8]) -> SecretBytes;

/// A text, and what it says after gzip, percent-encoding, backslash escapes, XML's entities, base64 or indentation is
/// undone.
pub(super) struct Views<'a> {
    pub(super) plain: &'a [u8],
    decoded: Vec<SecretBytes>,
    /// Whether a part of the text was not decoded because of the [`limits`].
    pub(super) is_cut: bool,
}

/// How many more bytes may be unpacked and decoded while one object is searched for values.
struct Budget {
    unpacked: u64,
    nested: usize,
}

impl Budget {
    const FULL: Self = Self { unpacked: MAX_UNPACKED, nested: MAX_NESTED };
}

/// Describes the limits for one object, for messages.
pub(super) fn limits() -> String {
    format!("{} MiB, or {} MiB in nested encodings", MAX_UNPACKED >> 20, MAX_NESTED >> 20)
}

impl<'a> Views<'a> {
    pub(super) fn new(plain: &'a [u8]) -> Self {
        Self::within(plain, &mut { Budget::FULL })
    }

    /// Decodes each value of one object. They share one budget.
    pub(super) fn of(data: &'a SecretMap) -> Vec<(&'a str, Self)> {
        let mut budget = Budget::FULL;
        data.iter().map(|(key, value)| (key.as_str(), Self::within(value.expose(), &mut budget))).collect()
    }

    /// Decodes `plain` layer by layer, so that an encoded value can be found in it. Each result is a *view*. `budget`
    /// limits the bytes that this may produce for one Kubernetes object, and `is_cut` is set if that was too little.
    fn within(plain: &'a [u8], budget: &mut Budget) -> Self {
        let mut views = Self { plain, decoded: Vec::new(), is_cut: false };
        // `unpack` decompresses gzip, and `streams` remembers what it has seen, so that nothing is unpacked twice.
        let mut streams = Vec::new();
        if plain.starts_with(&GZIP) {
            let unpacked = views.unpack(plain, &mut streams, budget);
            views.decoded.extend(unpacked);
        }

        // Each round decodes the views that the previous one has added. `layer` has their positions in `all`, which
        // yields `plain` and then the decoded views.
        let mut layer = views.decoded.len()..views.decoded.len() + 1;
        for depth in 0..MAX_DEPTH {
            for position in layer.clone() {
                let text = views.all().nth(position).unwrap_or_default();
                for view in decodings(text, 0 < depth) {
                    if view.len() < MIN_BYTES || views.all().any(|known| known == view.expose()) {
                        continue;
                    }
                    // Keep the view and what it unpacks to. The first round does not count against `budget.nested`.
                    match budget.nested.checked_sub(if 0 < depth { view.len() } else { 0 }) {
                        Some(left) => {
                            budget.nested = left;
                            let unpacked = views.unpack(view.expose(), &mut streams, budget);
                            views.decoded.extend([view].into_iter().chain(unpacked));
                        }
                        None => views.is_cut = true,
                    }
                }
            }
            layer = layer.end..views.decoded.len() + 1;
        }

        // A value with several lines may have been indented, as in YAML, so such views are also added without that.
        let is_indented = |view: &&[u8]| {
            memchr(b'\n', view).is_some() && lines(view).any(|line| line.trim_ascii().len() < line.len())
        };
        let mut is_cut = views.is_cut;
        let fits = |view: &&[u8]| match budget.nested.checked_sub(view.len()) {
            Some(left) => {
                budget.nested = left;
                true
            }
            None => {
                is_cut = true;
                false
            }
        };
        let trimmed = Vec::from_iter(views.all().filter(is_indented).filter(fits).map(unindented));
        views.decoded.extend(trimmed);
        views.is_cut = is_cut;
        views
    }

    /// The content of the gzip streams in `bytes`. Several views can have one stream, so those in `seen` are skipped.
    fn unpack(
        &mut self,
        bytes: &[u8],
        seen: &mut Vec<SecretBytes>,
        budget: &mut Budget,
    ) -> Option<SecretBytes> {
        let mut all = Vec::new();
        for stream in memmem::find_iter(bytes, &GZIP).map(|at| &bytes[at..]) {
            if self.is_cut || seen.iter().any(|it| stream.starts_with(it.expose())) {
                continue;
            }

            let mut rest = stream;
            let start = all.len();
            let read = GzDecoder::new(&mut rest).take(budget.unpacked + 1).read_to_end(&mut all);
            let size = (all.len() - start) as u64;
            self.is_cut = budget.unpacked < size;
            budget.unpacked = budget.unpacked.saturating_sub(size);

            if read.is_ok() {
                seen.push(stream[..stream.len() - rest.len()].to_vec().into());
            }
            if 0 < size {
                all.push(b'\n');
            }
        }
        (!all.is_empty()).then(|| all.into())
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &[u8]> {
        [self.plain].into_iter().chain(self.decoded.iter().map(SecretBytes::expose))
    }
}

/// `text` without one encoding, for each that it may have. Of a nested text, only the lines with an escape are kept,
/// so that a few escapes do not multiply a large file.
fn decodings(text: &[u8], is_nested: bool) -> Vec<SecretBytes> {
    let runs = (MAX_BINARY < text.len() && str::from_utf8(text).is_err()).then(|| text_runs(text));
    let text = runs.as_ref().map_or(text, SecretBytes::expose);
    let present = ESCAPES.iter().filter(|(start, _)| memchr(*start, text).is_some());
    let decoded = present.filter_map(|(start, decode)| {
        let kept = is_nested.then(|| {
            let escaped = lines(text).filter(|line| memchr(*start, line).is_some());
            SecretBytes::new(Vec::from_iter(escaped).join(&b'\n'))
        });
        let text = kept.as_ref().map_or(text, SecretBytes::expose);
        Some(decode(text)).filter(|it| it.expose() != text)
    });
    decoded.chain([from_base64(text)]).collect()
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr_iter(b'\n', text)
        .chain([text.len()])
        .map(move |end| &text[std::mem::replace(&mut start, end + 1)..end])
}

/// The runs of UTF-8 that are long enough for a value, each on its own line.
fn text_runs(bytes: &[u8]) -> SecretBytes {
    let runs = bytes.utf8_chunks().map(|it| it.valid().as_bytes()).filter(|it| MIN_BYTES <= it.len());
    Vec::from_iter(runs).join(&b'\n').into()
}

/// Builds a table of the bytes that are not digits of the base64 alphabet with these two `signs`. A lookup avoids
/// comparisons, which would be mispredicted all the time.
const fn separators(signs: [u8; 2]) -> [bool; 256] {
    let mut table = [true; 256];
    let mut byte = 0_u8;
    while byte.is_ascii() {
        table[byte as usize] = !(byte.is_ascii_alphanumeric() || byte == signs[0] || byte == signs[1]);
        byte += 1;
    }
    table
}

/// Every run of base64 in `text`, decoded on a line of its own. The lines of wrapped base64 are joined.
fn from_base64(text: &[u8]) -> SecretBytes {
    const WRAPPED: [usize; 3] = [60, 64, 76];
    static STANDARD: [bool; 256] = separators(*b"+/");
    static URL_SAFE: [bool; 256] = separators(*b"-_");

    let mut bytes = Vec::with_capacity(2 * text.len() + 6);
    let mut continues = false;
    let runs = text.split(|byte| STANDARD[usize::from(*byte)]);
    for run in runs.filter(|run| !run.is_empty()) {
        if continues || MIN_BYTES < run.len() {
            let start = bytes.len();
            let is_valid = STANDARD_NO_PAD.decode_vec(run, &mut bytes).is_ok();
            continues = is_valid && WRAPPED.contains(&run.len());
            if !is_valid {
                bytes.truncate(start);
            } else if !continues {
                bytes.push(b'\n');
            }
        }
    }

    // The alphabet for URLs, as in a JWT, and the segments of a URL's path, which the loop above has joined.
    for line in lines(text) {
        let is_url = memmem::find(line, b"://").is_some();
        if !is_url && memchr2(b'-', b'_', line).is_none() {
            continue;
        }
        for run in line.split(|byte| URL_SAFE[usize::from(*byte)]) {
            if MIN_BYTES < run.len() && (is_url || memchr2(b'-', b'_', run).is_some()) {
                let start = bytes.len();
                match URL_SAFE_NO_PAD.decode_vec(run, &mut bytes) {
                    Ok(()) => bytes.push(b'\n'),
                    Err(_) => bytes.truncate(start),
                }
            }
        }
    }
    bytes.into()
}

/// The first `limit` bytes of a gzip stream, or as many as are intact.
pub(super) fn gunzipped(bytes: &[u8], limit: u64) -> Option<SecretBytes> {
    let mut plain = Vec::new();
    let read = bytes.starts_with(&GZIP).then(|| GzDecoder::new(bytes).take(limit).read_to_end(&mut plain))?;
    (read.is_ok() || !plain.is_empty()).then(|| plain.into())
}

/// Undoes percent-encoding, also where an INI file has doubled its sign.
fn without_percents(text: &[u8]) -> SecretBytes {
    let mut single = text.to_vec();
    single.dedup_by(|one, other| (*one, *other) == (b'%', b'%'));
    let mut bytes = Vec::with_capacity(text.len());
    bytes.extend(percent_encoding::percent_decode(SecretBytes::new(single).expose()));
    bytes.into()
}

/// Undoes the escapes of XML.
fn without_entities(text: &[u8]) -> SecretBytes {
    /// The length of the longest entity after its `&`, which is `#x10FFFF;`.
    const LONGEST: usize = 9;
    let entity = |part: &[u8]| {
        let end = part.iter().take(LONGEST).position(|byte| *byte == b';')?;
        let character = match str::from_utf8(&part[..end]).ok()? {
            "amp" => '&',
            "lt" => '<',
            "gt" => '>',
            "quot" => '"',
            "apos" => '\'',
            name => char::from_u32(match name.strip_prefix("#x") {
                Some(digits) => u32::from_str_radix(digits, 16).ok()?,
                None => name.strip_prefix('#')?.parse().ok()?,
            })?,
        };
        Some((character, end + 1))
    };

    let mut parts = text.split(|byte| *byte == b'&');
    let mut bytes = Vec::with_capacity(text.len());
    bytes.extend(parts.next().unwrap_or_default());
    for part in parts {
        let (character, length) = entity(part).unwrap_or(('&', 0));
        bytes.extend(character.encode_utf8(&mut [0; 4]).bytes());
        bytes.extend(&part[length..]);
    }
    bytes.into()
}

pub(super) fn unindented(text: &[u8]) -> SecretBytes {
    Vec::from_iter(lines(text).map(<[u8]>::trim_ascii)).join(&b'\n').into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_binary_data_is_searched_without_multiplying_it() {
        let digest = |it: u32| aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &it.to_le_bytes());
        let noise = Vec::from_iter((0..1000).flat_map(|it| digest(it).as_ref().to_vec()));
        let bytes = [&noise[..], b" p%40ssword-1 cEBzc3dvcmQtMg== ", &noise].concat();
        let views = Views::new(&bytes);
        for value in ["p@ssword-1", "p@ssword-2"] {
            assert!(views.all().any(|it| memmem::find(it, value.as_bytes()).is_some()), "{value}");
        }
        assert!(views.all().map(<[u8]>::len).sum::<usize>() < 3 * bytes.len());
    }

    #[test]
    fn gzip_inside_base64_is_unpacked_once_and_within_the_limit() {
        let packed = |text: &[u8]| {
            let mut bytes = Vec::new();
            flate2::read::GzEncoder::new(text, flate2::Compression::fast()).read_to_end(&mut bytes).unwrap();
            base64::engine::general_purpose::STANDARD.encode(bytes)
        };
        let bundle =
            serde_json::json!([{"content": packed(b"kind: A\n")}, {"content": packed(b"pw: old%40one")}]);
        let text = crate::search::holders::literals::text(&bundle);
        let within = |unpacked| Views::within(text.expose(), &mut Budget { unpacked, ..Budget::FULL });
        assert!(!within(21).is_cut && within(21).all().any(|it| memmem::find(it, b"old@one").is_some()));
        assert!(within(20).is_cut);
    }

    #[test]
    fn both_alphabets_of_base64_are_decoded() {
        for text in ["t=dTpvbGQ/Pz8+Pj5vbmU=", "t=dTpvbGQ_Pz8-Pj5vbmU"] {
            let views = Views::new(text.as_bytes());
            assert!(views.all().any(|it| memmem::find(it, b"old???>>>one").is_some()), "{text}");
        }
    }

    #[test]
    fn a_segment_of_a_path_is_decoded() {
        let views = Views::new(b"https://hooks.test/v1/b2xkLXBhc3N3b3Jk/send");
        assert!(views.all().any(|it| memmem::find(it, b"old-password").is_some()));
    }

    #[test]
    fn the_escapes_of_yaml_and_shells_are_undone() {
        for (text, expected) in [
            (r"Gr\xF6\xDFe9", "Größe9"),
            (r"Gr\xc3\xb6\xc3\x9fe9", "Größe9"),
            (r"\U0001F511\u00f6", "🔑ö"),
            ("one\\\n  \\ two", "one two"),
            (r"\xZ\U1\x4", "xZU1x4"),
        ] {
            assert_eq!(unescaped(text.as_bytes()).expose(), expected.as_bytes(), "{text}");
        }
    }

    #[test]
    fn nested_encodings_beyond_the_limit_are_reported() {
        let within = |nested| Views::within(b"password%2540", &mut Budget { nested, ..Budget::FULL });
        assert!(!within(9).is_cut && within(9).all().any(|view| view == b"password@"));
        assert!(within(8).is_cut);
    }
}
