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

/// The cluster's Services, once they have been listed.
#[derive(Default)]
pub(crate) struct Services(Mutex<Option<Table>>);

impl Services {
    /// Keeps the table current until the future is dropped.
    pub(crate) async fn watch(&self, agent: &Agent) {
        let key = |service: &Service| (service.namespace().unwrap_or_default(), service.name_any());
        let mut events =
            agent.watch(&Resource::namespaced("", "v1", "services", "Service"), Config::default());
        let mut listed = Table::new();
        while let Some(event) = events.next().await {
            let mut table = self.0.lock();
            match event {
                Event::Init => listed.clear(),
                Event::InitApply(one) => drop(listed.insert(key(&one), variables(&one))),
                Event::InitDone => *table = Some(std::mem::take(&mut listed)),
                Event::Apply(one) => drop(table.get_or_insert_default().insert(key(&one), variables(&one))),
                Event::Delete(one) => drop(table.get_or_insert_default().remove(&key(&one))),
            }
        }
    }

    /// The variables of the API server's Service and, with `links`, of the Services in `namespace`.
    pub(crate) fn variables(
        &self,
        namespace: &str,
        links: bool,
    ) -> Result<BTreeMap<String, SecretBytes>, String> {
        let table = self.0.lock();
        let table = table
            .as_ref()
            .ok_or("services have not yet been read at least once, cannot construct envvars")?;
        let server = table.get(&("default".to_owned(), "kubernetes".to_owned()));
        let local =
            table.iter().filter(|(key, _)| links && key.0 == namespace).map(|(_, variables)| variables);
        Ok(server
            .into_iter()
            .chain(local)
            .flatten()
            .map(|(name, value)| (name.clone(), value.clone().into()))
            .collect())
    }
}

fn variables(service: &Service) -> Vec<(String, String)> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let Some(ip) = spec.cluster_ip.as_ref().filter(|ip| !ip.is_empty() && *ip != "None") else {
        return Vec::new();
    };
    let host = if ip.contains(':') { format!("[{ip}]") } else { ip.clone() };
    let mut all = Vec::new();
    let mut add = |suffix: &str, value: &str| {
        all.push((
            format!("{}_{suffix}", service.name_any()).to_uppercase().replace('-', "_"),
            value.to_owned(),
        ));
    };
    add("SERVICE_HOST", ip);
    for (index, port) in spec.ports.iter().flatten().enumerate() {
        let (number, protocol) =
            (port.port.to_string(), port.protocol.as_deref().unwrap_or("TCP").to_lowercase());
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
    all
}
