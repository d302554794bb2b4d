//! Serves authorized requests. Each verb has its own file, and the same code serves every resource.
//!
//! # Minor differences from kube-apiserver
//!
//! `docs/reference/api-server.md` has the others.
//!
//! | Case | Upstream | Coffer |
//! |---|---|---|
//! | table of `StorageClass` objects | marks the default class | no mark |
//! | eviction with invalid options | charges the budget | rejects it first |
//! | eviction with a precondition | may ignore it | honors it |
//! | eviction whose budget was deleted | can return that 404 | 429 |

mod answer;
mod applying;
pub(crate) mod bind;
pub(crate) mod call;
pub(crate) mod create;
mod create_only;
pub(crate) mod delete;
mod delete_collection;
pub(crate) mod dispatch;
mod evict;
mod finalizers;
mod forms;
mod get;
mod list;
pub(crate) mod objects;
pub(crate) mod options;
mod patch;
mod patching;
mod pod_log;
mod pod_stream;
mod pod_target;
mod scale;
mod selection;
mod table;
pub(crate) mod update;
mod watch;
pub(crate) mod write;
