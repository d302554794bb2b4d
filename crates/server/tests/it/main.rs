//! Tests of the API server on the embedded store. Most call it in process, and some over a TLS socket.
#![allow(missing_docs, reason = "tests")]

mod apply;
mod audit_file;
mod bad_input;
mod custom_conversion;
mod custom_life;
mod custom_scale;
mod custom_selectors;
mod discovery;
mod early_errors;
mod full_disk;
mod hook;
mod interrupted_deletion;
mod kinds;
mod kms;
mod kubelets;
mod large_lists;
mod limits;
mod namespace_limits;
mod network;
mod objects;
mod overtaken;
mod panics;
mod policies;
mod records;
mod reload;
mod secured;
mod siblings;
mod support;
mod unread_responses;
mod unreadable;
mod webhooks;
mod wire_client;
