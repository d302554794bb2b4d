//! PEM framing by Go's rules. Which malformed blocks are skipped decides the result of `filterPEM`,
//! and the PEM crates decide differently.

use std::collections::BTreeMap;

use coffer_types::SecretBytes;
use memchr::memmem;

use crate::error::Fallible;
use crate::functions::encoding::{from_base64, to_base64};

const BEGIN: &[u8] = b"-----BEGIN ";
const END: &[u8] = b"-----END ";
const DASHES: &[u8] = b"-----";

pub(super) struct Block<'t> {
    label: &'t [u8],
    headers: BTreeMap<&'t [u8], &'t [u8]>,
    pub(super) der: SecretBytes,
}

/// Iterates over the well-formed PEM blocks of a text. The field is the text after the last block returned.
pub(super) struct Blocks<'t>(pub(super) &'t [u8]);

impl<'t> Blocks<'t> {
    /// Starts at the first BEGIN marker, even if that is not at the start of a line.
    pub(super) fn after_junk(text: &'t [u8]) -> Self {
        Self(&text[memmem::find(text, BEGIN.trim_ascii()).unwrap_or(0)..])
    }

    pub(super) fn first(mut self) -> Fallible<SecretBytes> {
        Ok(self.next().ok_or("failed to decode PEM block")?.der)
    }
}

impl<'t> Iterator for Blocks<'t> {
    type Item = Block<'t>;

    fn next(&mut self) -> Option<Block<'t>> {
        let text = self.0;
        let mut offset = 0;
        // The label of the last BEGIN line, and the offset of the body after it.
        let mut open = None;
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let label = |marker| line.trim_ascii_end().strip_prefix(marker)?.strip_suffix(DASHES);
            if let Some(label) = label(BEGIN) {
                open = Some((label, offset + line.len()));
            } else if line.starts_with(END)
                && let Some((opened, start)) = open.take()
                && label(END) == Some(opened)
                && let Some(block) = Block::decode(opened, &text[start..offset])
            {
                self.0 = &text[offset + line.len()..];
                return Some(block);
            }
            offset += line.len();
        }
        None
    }
}

impl<'t> Block<'t> {
    fn decode(label: &'t [u8], mut body: &'t [u8]) -> Option<Self> {
        let mut headers = BTreeMap::new();
        while let Some(end) = memchr::memchr(b'\n', body)
            && let Some(colon) = memchr::memchr(b':', &body[..end])
        {
            headers.insert(body[..colon].trim_ascii(), body[colon + 1..end].trim_ascii());
            body = &body[end + 1..];
        }

        let mut base64 = body.to_vec();
        base64.retain(|byte| !matches!(byte, b' ' | b'\t' | b'\r' | b'\n'));
        Some(Self { label, headers, der: from_base64(SecretBytes::new(base64).expose())?.into() })
    }

    fn encode(mut self) -> Vec<u8> {
        let mut out = [BEGIN, self.label, DASHES, b"\n"].concat();

        if !self.headers.is_empty() {
            for (name, value) in self.headers.remove_entry(&b"Proc-Type"[..]).into_iter().chain(self.headers)
            {
                out.extend([name, b": ", value, b"\n"].concat());
            }
            out.push(b'\n');
        }

        for line in SecretBytes::from(to_base64(self.der.expose())).expose().chunks(64) {
            out.extend_from_slice(line);
            out.push(b'\n');
        }
        out.extend([END, self.label, DASHES, b"\n"].concat());
        out
    }
}

pub(super) fn encode(label: &str, der: &[u8]) -> Vec<u8> {
    Block { label: label.as_bytes(), headers: BTreeMap::new(), der: der.to_vec().into() }.encode()
}

/// Implements `filterPEM`, which keeps the blocks with the given label.
pub(super) fn filter(label: &[u8], text: &[u8]) -> Fallible<Vec<u8>> {
    let mut blocks = Blocks::after_junk(text);
    let found: Vec<_> =
        blocks.by_ref().filter(|block| block.label.eq_ignore_ascii_case(label)).map(Block::encode).collect();
    if found.is_empty() && !blocks.0.is_empty() {
        Err("error filtering pem: found junk".into())
    } else {
        Ok(found.concat())
    }
}
