//! etcd's data model with two engines, the generic registry store and its watch cache.
//!
//! The crate deliberately has no rules of specific kinds, no HTTP API and no clock of its own.
//!
//! This example creates a key in the embedded engine with a transaction that succeeds only once.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let clock = std::sync::Arc::new(coffer_runtime::clock::SystemClock::new());
//! use coffer_store::embedded::{Embedded, EmbeddedOptions};
//! use coffer_store::kv::{Compare, Kv, Op, RangeRequest, SharedValue, Txn};
//!
//! let kv = Embedded::in_memory(EmbeddedOptions::new(clock)).await?;
//! let put = Op::Put { key: "/a".into(), value: SharedValue("one".into()), lease: 0 };
//! let absent = Compare::ModRevision("/a".into(), 0);
//! let create = Txn { compare: vec![absent], success: vec![put], failure: Vec::new() };
//!
//! assert!(kv.txn(create.clone()).await?.succeeded);
//! assert!(!kv.txn(create).await?.succeeded);
//! let found = kv.range(RangeRequest { start: "/a".into(), ..RangeRequest::default() }).await?;
//! assert_eq!(found.items[0].value, "one");
//! # Ok(())
//! # }
//! ```

pub mod cache;
pub mod clusters;
pub mod compactor;
pub mod continue_token;
pub mod embedded;
pub mod etcd;
pub mod health;
pub mod key;
mod key_writes;
pub mod kv;
pub mod limits;
pub mod platform;
pub mod registry;
mod round_trips;
mod shared;
pub mod snapshot;
pub mod statistics;
mod storage;
pub mod stored_resource;

pub use key_writes::WRITES_PER_KEY;
pub use storage::{Storage, StorageConfig, Transformers};
