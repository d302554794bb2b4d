//! Resolves arguments in kubectl's spellings to the names of Secrets and ConfigMaps.

use coffer_inventory::input::Input;
pub use coffer_inventory::input::is_name;
pub use coffer_inventory::target::{Target, parse, secrets};
use kube::{Client, Error};

use crate::course::Course;

/// The ConfigMaps among `targets`, and the Secrets that they are, write or use.
///
/// # Errors
/// If an object other than a Secret or ConfigMap cannot be read, or a workload's pods cannot be listed.
pub async fn inputs(client: &Client, namespace: &str, targets: &[Target]) -> Result<Vec<Input>, Error> {
    Ok(Course::start(client, namespace, targets).await?.inputs())
}
