//! Runs the searches and evaluations: for named Secrets (`gather`), for all of them once (`overview`), and
//! continuously (`monitor`). The last two share `row`. `credentials` lists the credentials in them.

pub(crate) mod age;
pub(crate) mod credentials;
pub mod gather;
pub mod monitor;
pub(crate) mod overview;
pub(crate) mod row;
