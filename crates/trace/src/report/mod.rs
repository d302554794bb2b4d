//! Runs the searches and evaluations: for named Secrets (`gather`), for all of them once (`overview`), and
//! continuously (`monitor`). The last two share `row`.

pub(crate) mod age;
pub mod gather;
pub mod monitor;
pub(crate) mod overview;
pub(crate) mod row;
