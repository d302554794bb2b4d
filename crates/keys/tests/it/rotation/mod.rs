//! Key rotation: the real state machine in a model of two sites, and the node's files.

mod files;
mod pair;
mod role;
mod scenarios;
mod simulation;
mod site;
