//! What every controller shares: work queue, reflectors, clock, events, metrics.
//!
//! This example queues a key twice, takes it once, and takes it again after the back-off of a failure.
//!
//! ```
//! use coffer_runtime::queue::core::{Next, Queue, QueueConfig, Urgency};
//!
//! let (mut queue, now) = (Queue::new(QueueConfig::default()), std::time::Duration::ZERO);
//! queue.add("shop/db", "vault", Urgency::Periodic, now);
//! queue.add("shop/db", "vault", Urgency::Fresh, now);
//! assert_eq!(queue.depth(), 1);
//!
//! let taken = queue.take(now).expect("a ready key");
//! let backoff = queue.done(&taken.key, Next::Retry, now).expect("a back-off");
//! assert_eq!(queue.take(now), None);
//! assert_eq!(queue.take(now + backoff).map(|taken| taken.key), Some("shop/db"));
//! ```

pub mod anonymous;
pub mod api;
pub mod client;
pub mod clock;
pub mod events;
pub mod files;
pub mod health;
pub mod informer;
pub mod lease;
pub mod list_watch;
pub mod metrics;
pub mod outage;
pub mod pages;
pub mod queue;
pub mod random;
pub mod reload;
pub mod serve;
pub mod site;
pub mod token_bucket;
