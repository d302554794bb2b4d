//! Tests the operator's controllers against a simulated cluster, on a simulated clock and without other
//! programs.
//!
//! Start with `world`, which connects real operators to the API server of `coffer_sim::api` and the secret store of
//! `remote`. `target_world`, `push_world` and `rotation::site` extend it for ExternalSecrets, PushSecrets and
//! rotations. `simulation` plays random scenarios on the same parts. ESO stands for the upstream External
//! Secrets Operator.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

mod access;
mod agreement;
mod bookkeeping;
mod budget;
mod causes;
mod central_login;
mod collector;
mod compare;
mod conditions;
mod costly;
mod deletion;
mod denials;
mod detach;
mod drift;
mod early;
mod edits;
mod exchange;
mod extensions;
mod features;
mod generators;
mod handover;
mod import;
mod in_use;
mod lasting;
mod lead;
mod limits;
mod logins;
mod long_lived;
mod manifest_wins;
mod memory;
mod names;
mod notifications;
mod optional;
mod outage;
mod own_secrets;
mod own_source;
mod parents;
mod placeholders;
mod plan;
mod probes;
mod processes;
mod push_claims;
mod push_copies;
mod push_credentials;
mod push_entries;
mod push_generated;
mod push_inherited;
mod push_moves;
mod push_once;
mod push_orphaning;
mod push_ownership;
mod push_plan;
mod push_properties;
mod push_record;
mod push_recovery;
mod push_seeds;
mod push_sources;
mod push_undo;
mod push_way_back;
mod push_world;
mod readers;
mod recreation;
mod refresh;
mod remote;
mod resolver;
mod retention;
mod role;
mod rotation;
mod service;
mod sharing;
mod simulation;
mod standby;
mod start;
mod store_edits;
mod store_fields;
mod store_limits;
mod stored;
mod successors;
mod surprises;
mod takeover;
mod target_names;
mod target_world;
mod templates;
mod tenants;
mod validation;
mod way_back;
mod world;
mod writable;
