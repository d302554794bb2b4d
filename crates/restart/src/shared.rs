//! The readings that the concurrent rollouts of one process share.

use coffer_inventory::cluster::Inventory;
use coffer_inventory::shared::Readings;

use crate::store::Stored;

/// Lets concurrent rollouts in a namespace share the lists of its pods and workloads and the reads of its record, and
/// take turns in writing that. Give each a clone in its [`Options`](crate::Options), and all the same client.
#[derive(Clone, Default)]
pub struct SharedReadings {
    pub(crate) inventories: Readings<Inventory>,
    pub(crate) records: Readings<Stored>,
}
