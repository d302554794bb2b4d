//! Tests the codecs against the output of Go's serializers (`peers/go/codec`), and the rules against upstream's.

mod codec;
mod kinds;
mod rules;
mod transcode;
mod yaml;
