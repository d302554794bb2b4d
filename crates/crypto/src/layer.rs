//! One step of a transformation, which appends instead of allocating.

use std::sync::Arc;

use crate::{Failure, Plain, PrefixList, TransformError, Transformer};

/// One step of encrypting or decrypting a stored value, which writes into the caller's buffer.
///
/// Layers nest (provider prefix, key prefix, cipher); the outermost one reserves the buffer once for all of them, so
/// that no stored value is ever copied or grown on its way out.
pub trait Layer: Send + Sync + 'static {
    /// Decrypts `stored`, from which the outer layers have already removed their prefixes.
    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure>;

    /// Returns how many bytes [`Layer::seal_into`] appends for a plaintext of `plain` bytes.
    /// KMS v1 can only give a lower bound.
    fn sealed_len(&self, plain: usize) -> usize;

    /// Appends what is to be stored to `out`. After an error, `out` may hold a part of it,
    /// but never plaintext that the result would not have held.
    fn seal_into(&self, plain: &[u8], context: &[u8], out: &mut Vec<u8>) -> Result<(), Failure>;

    /// Returns this layer as a [`PrefixList`] if it is one, so that metrics can count each of its keys.
    fn list(&self) -> Option<&PrefixList> {
        None
    }

    /// Returns the prefix that [`Layer::seal_into`] writes, which names the provider and key and is not secret.
    fn seals_under(&self) -> String {
        String::new()
    }
}

impl<L: Layer + ?Sized> Layer for Arc<L> {
    fn open(&self, stored: &[u8], context: &[u8]) -> Result<Plain, Failure> {
        (**self).open(stored, context)
    }

    fn sealed_len(&self, plain: usize) -> usize {
        (**self).sealed_len(plain)
    }

    fn seal_into(&self, plain: &[u8], context: &[u8], out: &mut Vec<u8>) -> Result<(), Failure> {
        (**self).seal_into(plain, context, out)
    }

    fn list(&self) -> Option<&PrefixList> {
        (**self).list()
    }

    fn seals_under(&self) -> String {
        (**self).seals_under()
    }
}

impl<L: Layer> Transformer for L {
    fn from_storage(&self, stored: &[u8], context: &[u8]) -> Result<Plain, TransformError> {
        Ok(self.open(stored, context)?)
    }

    fn to_storage(&self, plain: &[u8], context: &[u8]) -> Result<Vec<u8>, TransformError> {
        let mut out = Vec::with_capacity(self.sealed_len(plain.len()));
        self.seal_into(plain, context, &mut out)?;
        Ok(out)
    }

    fn writes_under(&self) -> String {
        self.seals_under()
    }
}
