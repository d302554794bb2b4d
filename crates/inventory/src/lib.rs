//! What Coffer reads from a cluster in order to say which pods have which value of a Secret.
//!
//! `coffer-trace` and `coffer-restart` build on it, and `coffer-trace` re-exports the types that reports contain.
//! The modules are hidden from the documentation, because they can change with any release. Each uses only those
//! that are listed before it.
//!
//! | Modules | Content |
//! |---|---|
//! | `text`, `words`, `credentials` | text for terminals; what a name suggests; the credentials inside a longer value |
//! | `kinds`, `object`, `input`, `verdict` | the kinds that are read, objects of any kind, and the results of a check |
//! | `list`, `watch`, `recent` | requests, with the outcome of each |
//! | `secret` | a Secret or ConfigMap with its history, and when each key changed |
//! | `pod`, `workload`, `external`, `references` | one struct for each pod, workload, ExternalSecret and other referrer |
//! | `cluster` | the index of those objects, by the Secrets that they use |
//! | `consumers` | which value each use by a pod holds |
//! | `target` | the objects that a command line names |

#[doc(hidden)]
pub mod cluster;
#[doc(hidden)]
pub mod consumers;
#[doc(hidden)]
pub mod credentials;
#[doc(hidden)]
pub mod external;
#[doc(hidden)]
pub mod input;
#[doc(hidden)]
pub mod kinds;
#[doc(hidden)]
pub mod list;
#[doc(hidden)]
pub mod object;
#[doc(hidden)]
pub mod pod;
#[doc(hidden)]
pub mod recent;
#[doc(hidden)]
pub mod references;
#[doc(hidden)]
pub mod secret;
#[doc(hidden)]
pub mod target;
#[doc(hidden)]
pub mod text;
#[doc(hidden)]
pub mod verdict;
#[doc(hidden)]
pub mod watch;
#[doc(hidden)]
pub mod words;
#[doc(hidden)]
pub mod workload;
