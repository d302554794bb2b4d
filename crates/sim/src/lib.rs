//! Test only: clock, network, disk and fault injection, models, validators, and the originals as processes.

pub mod api;
pub mod clock;
pub mod disk;
pub mod encryption_configs;
pub mod golden;
pub mod history;
pub mod idle;
pub mod marks;
pub mod mocks;
pub mod pages;
pub mod peers;
pub mod pod_fields;
pub mod random;
pub mod readme;

pub use clock::SimClock;
pub use disk::{Fault, FaultyDisk};
pub use random::SeededRandom;
