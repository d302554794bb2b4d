//! The whole node over an API server in memory, a clock that the tests move, and directories for volumes.

mod delivery;
mod passes;
mod pods;
mod process;
mod registration;
mod reports;
mod world;
