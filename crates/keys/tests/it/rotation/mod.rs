//! Key rotation: the real state machine in a model of two sites, and the node's files.

mod files;
mod messages;
mod operations;
mod pair;
mod proofs;
mod role;
mod scenarios;
mod server;
mod simulation;
mod site;
