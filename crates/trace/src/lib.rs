//! Traces Secrets from their external source to their consumers.
//!
//! [`gather::report`] reports on named Secrets, [`listing`] on all, and [`credentials`] on the credentials in them.
//! `coffer-inventory` reads the objects and says
//! which value each pod has. The rest has layers, each of which uses only those before it: `output` has the types of
//! the reports, `search` finds copies and other holders, `evaluate` concludes, and `report` runs both.
//! [`holders`] applies them to revocations.
//! Values are compared in memory: no report has a value or a digest. This crate prints nothing.
//!
//! ```
//! use std::sync::Arc;
//!
//! use coffer_inventory::target;
//! use coffer_inventory::verdict::Verdict;
//! use coffer_runtime::clock::SystemClock;
//! use coffer_trace::{Options, gather};
//!
//! /// Whether everything that was traced for `targets` has the current values.
//! async fn is_current(client: &kube::Client, targets: &[target::Target]) -> Result<bool, kube::Error> {
//!     let names = target::secrets(client, "default", targets).await?;
//!     let options = Options::new(Arc::new(SystemClock::new()));
//!     Ok(gather::report(client, "default", &names, &options).await?.verdict == Verdict::Current)
//! }
//!
//! // Targets have kubectl's spellings. A Deployment stands for all the Secrets that it uses.
//! let targets = target::parse(&["secret/db".to_owned(), "deploy/web".to_owned()])?;
//! assert!(targets[0].is_one_secret() && !targets[1].is_one_secret());
//! # Ok::<(), String>(())
//! ```

mod course;
pub mod csi;
mod evaluate;
#[cfg(test)]
mod fixtures;
pub mod holders;
mod output;
mod report;
mod search;
pub mod wait;

pub use self::course::Course;
pub use self::evaluate::facts::{Trace, Traces};
pub use self::evaluate::problem::{Problem, ProblemKind};
pub use self::evaluate::under_way::{ChangeKind, UnderWay};
pub use self::output::finding::{Finding, FindingKind, Part, Severity, TracedCopy};
pub use self::output::standing::{Outlook, Standing};
pub use self::output::summary::Summary;
pub use self::output::waiver::{Waived, Waiver};
pub use self::output::{AtRest, SecretFacts, ValueCopy, Workload};
pub use self::report::age::Age;
pub use self::report::credentials::credential::{
    Credential, Dated, ExpiryBasis, KeyLocation, State as CredentialState,
};
pub use self::report::credentials::place::Replacement;
pub use self::report::credentials::{Credentials, credentials};
pub use self::report::overview::listing;
pub use self::report::row::{ListedRotation, ListedSecret, Listing};
pub use self::report::{gather, monitor};
pub use self::search::copies::isolation::{HiddenCopies, Isolation};
pub use self::search::copies::locate::{Location, Locations, locate};
pub use self::search::copies::values::searchable::Searchable;
pub use self::search::copies::values::whole::CopiedValue;
pub use self::search::copies::values::{InvalidValue, Value, ValueSearch, has_same_credentials};
pub use self::search::holders::table::{InvalidTable, ReferenceTable};
pub use self::search::holders::unchecked::{Acknowledgement, InvalidAcknowledgement, UncheckedHolder};
pub use self::search::options::{Options, ProgressListener};
pub use self::search::owner::OwnerCondition;
pub use self::search::replacement::ReplacementAdvice;
