//! What hurt users of the original, one test for each row, on an injected clock and without any peer.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails at that place")]

mod access;
mod api;
mod budget;
mod collector;
mod compare;
mod deletion;
mod drift;
mod features;
mod fields;
mod generators;
mod handover;
mod in_use;
mod lead;
mod limits;
mod logins;
mod memory;
mod notifications;
mod outage;
mod parents;
mod plan;
mod probes;
mod push_credentials;
mod push_entries;
mod push_generated;
mod push_orphaning;
mod push_ownership;
mod push_plan;
mod push_recovery;
mod push_seeds;
mod push_sources;
mod push_world;
mod refresh;
mod remote;
mod resolver;
mod role;
mod sharing;
mod simulation;
mod standby;
mod start;
mod takeover;
mod templates;
mod validation;
mod world;
mod writable;
