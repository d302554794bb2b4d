//! PLACEHOLDER.

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    Vec::new()
}
