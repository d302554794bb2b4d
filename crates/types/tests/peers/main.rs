//! Compares field management with upstream's implementation (`peers/go/apply`).

mod definition;
mod generate;
#[path = "../../../crypto/tests/peers/original.rs"]
mod original;
mod sequences;
