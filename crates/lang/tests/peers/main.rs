//! Compares CEL with kube-apiserver's implementation, which runs in `peers/go/cel`.

#[path = "../it/cel.rs"]
mod cel;
mod differential;
mod generate;
#[path = "../../../crypto/tests/peers/original.rs"]
mod original;
