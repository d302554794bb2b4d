//! The ExternalSecret controller, which syncs values from stores and generators into a target Secret.
//!
//! `reconcile` makes one pass over an ExternalSecret. If `due` finds that a refresh is due, `refresh` takes four
//! steps:
//!
//! 1. `observe` reads the target and its generated values.
//! 2. `produce` reads the stores, runs the generators whose values are not kept, and renders the template.
//! 3. `decide` turns both results into actions or a `refusal`. It is pure, and `loss` has its rules.
//! 4. `act` backs up the values that would be lost, records the generated ones, and writes the target.
//!
//! Before the last step, `check` logs in with the new credentials. `recheck` does so periodically with the current
//! ones. `report` then writes the status. `operator plan` takes only the first three steps.
//!
//! `docs/reference/operator.md` lists the differences from ESO that users notice. These are the smaller ones:
//!
//! - The condition names a missing key or property, and adds `; N entries do not exist at the provider` for skipped
//!   entries, about which ESO is silent.
//! - The failures of a missing key or a failing store are shared, with backoff, to save quota. In ESO, each object
//!   retries.
//! - Failures of ownership, immutability and policy are retried at the refresh interval. ESO waits for an edit.
//! - Labels that the template has dropped are also removed for names of 28 to 63 characters, where ESO removes nothing.
//! - The annotation `coffer.dev/source-versions` records the remote versions unless a generator is used, and removing
//!   it causes one refresh. After a switch back, ESO copies it into a Secret without a template.
//! - If the CRDs are missing at startup, the operator logs what to install and becomes ready when they exist. ESO
//!   exits.
//! - The finalizer is added after the first fetch, or before it with `deletionPolicy: Delete`, and not for stores of
//!   another class. ESO adds it first, whatever the class.
//! - Errors leave out the template and the rendered text or key, which ESO can quote.
//! - A refresh runs when its sync window opens. ESO polls with backoff, which can miss a short window.
//! - Generators run after all store reads, and a credential that no target took is revoked. ESO runs them in spec
//!   order, and records their state before the write.
//! - The metrics of a deleted ExternalSecret are removed. ESO keeps a `Deleted` series.
//! - An invalid pattern or selector in a ClusterSecretStore's `conditions` fails only the namespaces that no condition
//!   admits. In ESO, it fails each that no earlier condition admits.
//!
//! ESO also keeps no copy of a displaced value, deletes or empties a Secret whose source is missing after an edit, and
//! deletes the Secret of a deleted ExternalSecret although another one wants it.

mod act;
mod check;
mod consumers;
pub(crate) mod controller;
pub(crate) mod decide;
mod deletion;
mod due;
mod end;
mod first_look;
pub(crate) mod generic;
mod idle;
mod ignored;
mod in_place;
mod indexes;
mod loss;
pub(crate) mod machine;
mod marks;
mod metadata;
pub(crate) mod observe;
mod pending;
pub(crate) mod produce;
mod recheck;
mod reconcile;
mod redis_server;
mod refresh;
pub(crate) mod refusal;
mod release;
mod report;
pub(crate) mod restored;
mod rotation_request;
mod standing;
pub(crate) mod status;
pub(crate) mod target;
mod triggers;
mod unverified;
