//! Requests and limits as numbers, and `resourceFieldRef`.

use coffer_types::codec::quantity::Fixed;
use k8s_openapi::api::core::v1::{Container, Pod, ResourceFieldSelector};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::machine;
use crate::references::containers;

/// Converts a quantity to millicores for `cpu`, and otherwise to whole units.
/// It is `None` unless it is valid and positive.
pub(crate) fn number(resource: &str, quantity: &Quantity) -> Option<i64> {
    let parsed = Fixed::parse(&quantity.0).ok()?;
    let number = if resource == "cpu" { parsed.thousandths() } else { parsed.whole() };
    (0 < number).then(|| i64::try_from(number).unwrap_or(i64::MAX))
}

pub(crate) fn limit(container: &Container, resource: &str) -> Option<i64> {
    number(resource, container.resources.as_ref()?.limits.as_ref()?.get(resource)?)
}

pub(crate) fn request(container: &Container, resource: &str) -> Option<i64> {
    number(resource, container.resources.as_ref()?.requests.as_ref()?.get(resource)?)
}

/// Returns the value of a `resourceFieldRef`, divided and rounded up. An absent limit counts as the machine's capacity.
pub(crate) fn field(
    pod: &Pod,
    default_container: &str,
    selector: &ResourceFieldSelector,
) -> Result<String, String> {
    let name =
        selector.container_name.as_deref().filter(|name| !name.is_empty()).unwrap_or(default_container);
    let container = containers(pod).into_iter().find(|container| container.name == name);
    let container = container.ok_or_else(|| format!("container {name} not found"))?;

    let (section, resource) = selector.resource.split_once('.').unwrap_or_default();
    let amount = match section {
        "requests" => request(&container, resource).unwrap_or(0),
        "limits" => limit(&container, resource).unwrap_or_else(|| match resource {
            "cpu" => machine::cpus() * 1000,
            "memory" => machine::memory(),
            "ephemeral-storage" => machine::storage(),
            _ => 0,
        }),
        _ => return Err(format!("unsupported container resource : {}", selector.resource)),
    };

    let divisor = selector.divisor.as_ref().and_then(|divisor| number(resource, divisor));
    let divisor = divisor.unwrap_or(if resource == "cpu" { 1000 } else { 1 });
    Ok(amount.unsigned_abs().div_ceil(divisor.unsigned_abs()).to_string())
}
