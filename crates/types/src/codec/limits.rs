//! Limits on the work and memory that decoding one body can take.

/// The maximum nesting of JSON and YAML. Upstream allows 10,000 levels of JSON, because Go's stacks grow. No real
/// object comes near this limit, and it fits a thread's fixed stack.
pub const MAX_DEPTH: usize = 512;

/// The maximum nesting of protobuf messages. Each message can become two levels of JSON.
pub(crate) const MAX_MESSAGE_DEPTH: usize = 256;

/// The maximum number of messages in one protobuf body. An empty message takes two bytes on the wire and hundreds
/// in memory, so the body's size alone does not bound what is allocated.
pub(crate) const MAX_MESSAGES: usize = 500_000;

/// The maximum number of unknown and duplicate fields that are reported for one body, as upstream.
pub const MAX_STRICT_ERRORS: usize = 100;

/// The maximum size of what the aliases of one YAML stream expand to, and of what the anchors of one document hold.
/// A size is the bytes of text plus a fixed cost per node. Nine levels of nine aliases would expand to gigabytes.
pub const MAX_ALIAS_COST: usize = 16 << 20;
