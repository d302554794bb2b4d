//! An unambiguous encoding of a list of fields, used as the input of key derivation and check values.

/// The maximum length of one input of a key derivation, which its two-byte length prefix must be able to hold.
pub(crate) const LONGEST_FIELD: usize = u16::MAX as usize;

/// The byte order of the length that precedes each input of a key derivation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LengthOrder {
    /// Most significant byte first.
    BigEndian,
    /// Least significant byte first.
    LittleEndian,
}

/// Concatenates the fields, each after a two-byte length prefix.
///
/// Returns the index of the first field that is too long, because a wrapped length would give two lists
/// the same encoding.
pub(crate) fn encode(fields: &[&[u8]], order: LengthOrder) -> Result<Vec<u8>, usize> {
    let mut out = Vec::with_capacity(fields.iter().map(|field| 2 + field.len()).sum());
    for (index, field) in fields.iter().enumerate() {
        let length = u16::try_from(field.len()).map_err(|_| index)?;
        out.extend_from_slice(&match order {
            LengthOrder::BigEndian => length.to_be_bytes(),
            LengthOrder::LittleEndian => length.to_le_bytes(),
        });
        out.extend_from_slice(field);
    }
    Ok(out)
}
