//! The protobuf codec of streaming calls.

use std::marker::PhantomData;

use prost::Message;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// The initial size of a stream's two buffers, which grow on demand. A server has a watch for each resource,
/// and most are idle; tonic's default of 8 KiB would cost it a megabyte.
const INITIAL_BUFFER: usize = 256;
/// The number of encoded bytes after which tonic sends them. This is its default.
const YIELD_THRESHOLD: usize = 32 * 1024;

/// Encodes requests of type `Q` and decodes responses of type `A`.
pub(super) struct StreamCodec<Q, A>(pub(super) PhantomData<(Q, A)>);

impl<Q: Message + 'static, A: Message + Default + 'static> Codec for StreamCodec<Q, A> {
    type Encode = Q;
    type Decode = A;
    type Encoder = ProstEncoder<Q>;
    type Decoder = ProstDecoder<A>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(INITIAL_BUFFER, YIELD_THRESHOLD))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(INITIAL_BUFFER, YIELD_THRESHOLD))
    }
}
