//! Resolves a Service to the address of one of its endpoints, because the server cannot rely on a service network.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{GroupResource, Objects};
use coffer_types::Value;
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::Meta as _;

/// Finds the address at which a port of a Service can be reached.
#[async_trait]
pub trait Resolve: Send + Sync + 'static {
    /// Returns the host and port of a ready endpoint, or a message that explains why there is none.
    async fn endpoint(&self, namespace: &str, name: &str, port: u16) -> Result<(String, u16), String>;
}

/// A resolver that reads the stored Services, EndpointSlices and Endpoints.
pub struct Services(pub Arc<dyn Objects>);

#[async_trait]
impl Resolve for Services {
    async fn endpoint(&self, namespace: &str, name: &str, port: u16) -> Result<(String, u16), String> {
        let found = self.0.get(&GroupResource::new("", "services"), namespace, name, false).await;
        let service = found
            .map_err(|status| status.message)?
            .ok_or_else(|| format!("service {} not found", quote(name)))?;
        let port_name = port_name(&service, port)?;

        // EndpointSlices take precedence, but they may not be served, or no controller may create them.
        let slices = GroupResource::new("discovery.k8s.io", "endpointslices");
        let slices = self.0.list(&slices, namespace).await.unwrap_or_default();
        let from_slices = slices
            .iter()
            .filter(|slice| slice.str_at(&["metadata", "labels", "kubernetes.io/service-name"]) == name)
            .find_map(|slice| address_in_slice(slice, &port_name));
        if let Some(address) = from_slices {
            return Ok(address);
        }

        let endpoints = self.0.get(&GroupResource::new("", "endpoints"), namespace, name, false).await;
        endpoints
            .map_err(|status| status.message)?
            .and_then(|endpoints| address_in_endpoints(&endpoints, &port_name))
            .ok_or_else(|| format!("no endpoints available for service {}", quote(name)))
    }
}

/// Returns the name of a Service's port, by which its endpoints list that port. The name may be empty.
fn port_name(service: &Value, port: u16) -> Result<String, String> {
    let service_type = service.str_at(&["spec", "type"]);
    if !matches!(service_type, "" | "ClusterIP" | "LoadBalancer" | "NodePort") {
        return Err(format!("unsupported service type {}", quote(service_type)));
    }

    match service.items_at(&["spec", "ports"]).iter().find(|entry| port_number(entry) == Some(port)) {
        Some(entry) => Ok(entry.str_at(&["name"]).to_owned()),
        None => Err(format!("no service port {port} found for service {}", quote(service.name()))),
    }
}

fn port_number(entry: &Value) -> Option<u16> {
    u16::try_from(entry.get("port")?.as_i64()?).ok()
}

/// Returns the number of a named port in an EndpointSlice or in a subset of an Endpoints object.
fn named_port(parent: &Value, name: &str) -> Option<u16> {
    parent.items_at(&["ports"]).iter().find(|entry| entry.str_at(&["name"]) == name).and_then(port_number)
}

/// Returns the first ready address of an EndpointSlice. An endpoint without a `ready` condition counts as ready.
fn address_in_slice(slice: &Value, port_name: &str) -> Option<(String, u16)> {
    let port = named_port(slice, port_name)?;
    let address = slice
        .items_at(&["endpoints"])
        .iter()
        .filter(|endpoint| endpoint.at(&["conditions", "ready"]).and_then(Value::as_bool).unwrap_or(true))
        .find_map(|endpoint| endpoint.items_at(&["addresses"]).first()?.as_str())?;
    Some((address.to_owned(), port))
}

/// Returns the first ready address of an Endpoints object that has the named port.
fn address_in_endpoints(endpoints: &Value, port_name: &str) -> Option<(String, u16)> {
    endpoints.items_at(&["subsets"]).iter().find_map(|subset| {
        let port = named_port(subset, port_name)?;
        let addresses = subset.items_at(&["addresses"]);
        let address = addresses.iter().map(|address| address.str_at(&["ip"])).find(|ip| !ip.is_empty())?;
        Some((address.to_owned(), port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn yaml(text: &str) -> Value {
        coffer_types::codec::yaml::decode_untyped(text.as_bytes()).expect("YAML").object
    }

    #[test]
    fn a_port_is_named() {
        let service = |kind: &str| {
            yaml(&format!(
                "{{metadata: {{name: s}}, spec: {{type: {kind}, ports: [{{port: 443}}, {{port: 80, name: web}}]}}}}"
            ))
        };
        for (kind, port, expected) in [
            ("ClusterIP", 443, Ok("")),
            ("NodePort", 80, Ok("web")),
            ("ClusterIP", 81, Err("no service port 81 found for service \"s\"")),
            ("ExternalName", 443, Err("unsupported service type \"ExternalName\"")),
        ] {
            let found = port_name(&service(kind), port);
            assert_eq!(found.as_deref().map_err(String::as_str), expected, "{kind} {port}");
        }
    }

    #[test]
    fn the_first_ready_address_is_taken() {
        let slice = yaml(
            "{ports: [{name: web, port: 8080}], endpoints: [{addresses: [10.0.0.1], conditions: {ready: false}}, \
             {addresses: [10.0.0.2, 10.0.0.3]}]}",
        );
        assert_eq!(address_in_slice(&slice, "web"), Some(("10.0.0.2".to_owned(), 8080)));
        assert_eq!(address_in_slice(&slice, ""), None);

        let endpoints = yaml(
            "{subsets: [{notReadyAddresses: [{ip: 10.0.0.1}], ports: [{port: 1}]}, \
             {addresses: [{ip: 10.0.0.2}], ports: [{port: 9443}]}]}",
        );
        assert_eq!(address_in_endpoints(&endpoints, ""), Some(("10.0.0.2".to_owned(), 9443)));
        assert_eq!(address_in_endpoints(&endpoints, "web"), None);
    }
}
