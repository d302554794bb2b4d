//! What Coffer reads from a cluster in order to say which pods have which value of a Secret.
//!
//! `coffer-trace` and `coffer-restart` build on it. Each module uses only those that are listed before it.
//!
//! | Modules | Content |
//! |---|---|
//! | `text`, `words`, `credentials` | text for terminals; what a name suggests; which values are credentials, and their expiry |
//! | `kinds`, `object`, `input`, `verdict` | the kinds that are read, objects of any kind, and the results of a check |
//! | `list`, `watch`, `recent`, `shared` | requests, with the outcome of each |
//! | `secret` | a Secret or ConfigMap with its history, and when each key changed |
//! | `pod`, `workload`, `external`, `references` | one struct for each pod, workload, ExternalSecret and other referrer |
//! | `cluster` | the index of those objects, by the Secrets that they use |
//! | `consumers` | which value each use by a pod holds |
//! | `target` | the objects that a command line names |

#![expect(missing_docs, reason = "many fields are those of the Kubernetes objects, under the same names")]

pub mod cluster;
pub mod consumers;
pub mod credentials;
pub mod external;
pub mod input;
pub mod kinds;
pub mod list;
pub mod object;
pub mod pod;
pub mod recent;
pub mod references;
pub mod secret;
pub mod shared;
pub mod target;
pub mod text;
pub mod verdict;
pub mod watch;
pub mod words;
pub mod workload;
