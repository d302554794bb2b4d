//! The variables that describe Services, such as `KUBERNETES_SERVICE_HOST`.

use std::collections::BTreeMap;

use coffer_runtime::api::Resource;
use coffer_runtime::list_watch::{Config, Event};
use coffer_types::SecretBytes;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use parking_lot::Mutex;

use crate::agent::Agent;

/// The variables of each Service, by namespace and name.
type Table = BTreeMap<(String, String), Vec<(String, String)>>;

/// A cache of the variables of all Services in the cluster. It is `None` until the first list is complete.
#[derive(Default)]
pub(crate) struct Services(Mutex<Option<Table>>);

/// No container can start yet, because its variables for Services would be incomplete. The message is the kubelet's.
#[derive(Debug, thiserror::Error)]
#[error("services have not yet been read at least once, cannot construct envvars")]
pub(crate) struct ServicesNotListed;

impl Services {
    /// Watches all Services, and keeps their environment variables current until the future is dropped.
    pub(crate) async fn watch(&self, agent: &Agent) {
        let key = |service: &Service| (service.namespace().unwrap_or_default(), service.name_any());
        let mut events =
            agent.watch(&Resource::namespaced("", "v1", "services", "Service"), Config::default());

        let mut listed = Table::new();
        while let Some(event) = events.next().await {
            let mut table = self.0.lock();
            match event {
                Event::Init => listed.clear(),
                Event::InitApply(service) => {
                    listed.insert(key(&service), variables(&service));
                }
                Event::InitDone => *table = Some(std::mem::take(&mut listed)),
                Event::Apply(service) => {
                    table.get_or_insert_default().insert(key(&service), variables(&service));
                }
                Event::Delete(service) => {
                    table.get_or_insert_default().remove(&key(&service));
                }
            }
        }
    }

    /// Returns the variables of the API server's Service and, with `service_links`, of the Services in `namespace`.
    pub(crate) fn variables(
        &self,
        namespace: &str,
        service_links: bool,
    ) -> Result<BTreeMap<String, SecretBytes>, ServicesNotListed> {
        let table = self.0.lock();
        let table = table.as_ref().ok_or(ServicesNotListed)?;

        let of_api_server = table.get(&("default".to_owned(), "kubernetes".to_owned()));
        let of_namespace = table
            .iter()
            .filter(|(key, _)| service_links && key.0 == namespace)
            .map(|(_, variables)| variables);
        let variables = of_api_server.into_iter().chain(of_namespace).flatten();
        Ok(variables.map(|(name, value)| (name.clone(), value.clone().into())).collect())
    }
}

/// Builds the variables of one Service, including those in the style of Docker links. A headless Service has none.
fn variables(service: &Service) -> Vec<(String, String)> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let Some(ip) = spec.cluster_ip.as_ref().filter(|ip| !ip.is_empty() && *ip != "None") else {
        return Vec::new();
    };
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };

    let mut variables = Vec::new();
    let mut add = |suffix: &str, value: &str| {
        let name = format!("{}_{suffix}", service.name_any()).to_uppercase().replace('-', "_");
        variables.push((name, value.to_owned()));
    };

    add("SERVICE_HOST", ip);
    for (index, port) in spec.ports.iter().flatten().enumerate() {
        let number = port.port.to_string();
        let protocol = port.protocol.as_deref().unwrap_or("TCP").to_lowercase();
        let url = format!("{protocol}://{host}:{number}");
        if index == 0 {
            add("SERVICE_PORT", &number);
            add("PORT", &url);
        }
        if let Some(name) = port.name.as_ref().filter(|name| !name.is_empty()) {
            add(&format!("SERVICE_PORT_{name}"), &number);
        }
        for (suffix, value) in [("", &url), ("_PROTO", &protocol), ("_PORT", &number), ("_ADDR", ip)] {
            add(&format!("PORT_{number}_{protocol}{suffix}"), value);
        }
    }
    variables
}
