//! Publishes the running API servers as the endpoints of the Service `kubernetes`.
//!
//! Each server keeps an expiring key under `masterleases/`, in kube-apiserver's format, so both can share a cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use coffer_auth::ports::{GroupResource, Objects};
use coffer_store::key::{KeyError, clean_prefix};
use coffer_store::kv::{Kv, Op, RangeRequest, SharedValue, Txn, prefix_end};
use coffer_types::codec::proto;
use coffer_types::meta::Meta as _;
use coffer_types::time::Clock;
use coffer_types::{Status, Value, schema};

/// The lifetime of the key in the store by which a server announces itself as an endpoint of the Service `kubernetes`,
/// as upstream.
const TTL: Duration = Duration::from_secs(15);
/// The interval at which a server renews its key among the endpoints of the Service `kubernetes`, as upstream.
const INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping server tries to remove itself from the endpoints of the Service `kubernetes`.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);

const NAMESPACE: &str = "default";
const NAME: &str = "kubernetes";

/// Whether an address is valid in an Endpoints object.
pub fn is_publishable(address: IpAddr) -> bool {
    let is_link_local = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(address.is_unspecified() || address.is_loopback() || address.is_multicast() || is_link_local)
}

/// Keeps this server among the endpoints of the Service `kubernetes`. Each server renews an expiring key in the store,
/// its lease, and publishes the addresses of all that have one.
#[derive(Clone)]
pub struct Reconciler {
    address: SocketAddr,
    kv: Arc<dyn Kv>,
    directory: String,
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
}

impl Reconciler {
    /// Creates the reconciler of the server that clients reach at `address`.
    ///
    /// # Errors
    /// When the etcd prefix is invalid.
    pub fn new(
        address: SocketAddr,
        kv: Arc<dyn Kv>,
        prefix: &str,
        objects: Arc<dyn Objects>,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, KeyError> {
        Ok(Self { address, kv, directory: clean_prefix(prefix)? + "masterleases/", objects, clock })
    }

    /// Renews the lease and updates the endpoints until the future is dropped. Start it once the server is ready.
    pub async fn run(self) {
        let mut has_target_port = false;
        let mut failures = 0_u64;
        loop {
            let mut result = self.renew().await;
            if result.is_ok() && !has_target_port {
                result = self.set_target_port().await;
                has_target_port = result.is_ok();
            }

            failures = if result.is_ok() { 0 } else { failures + 1 };
            // A single failure is usually a conflict with another server.
            if let (Err(status), 3) = (&result, failures) {
                tracing::warn!(
                    error = status.message,
                    "cannot update the endpoints of the kubernetes Service"
                );
            }

            self.clock.sleep(if result.is_ok() { INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    /// Removes this server from the endpoints. If that fails, the lease expires.
    pub async fn withdraw(&self) {
        let withdraw = async {
            self.write(Op::Delete { key: self.key().into() }).await?;
            self.publish(&self.leases().await?).await
        };
        let is_done = tokio::select! {
            result = withdraw => result.is_ok(),
            () = self.clock.sleep(WITHDRAW_TIMEOUT) => false,
        };
        if !is_done {
            tracing::warn!("cannot remove this server from the endpoints of the kubernetes Service");
        }
    }

    /// Stores this server's lease with a new lifetime, and publishes the addresses of all servers that hold one.
    async fn renew(&self) -> Result<(), Status> {
        let own = BTreeSet::from([self.address.ip().to_string()]);
        let kind = schema::lookup("", "v1", "Endpoints")
            .ok_or_else(|| Status::internal("no schema for Endpoints"))?;
        let object = Value::from([("subsets", vec![subset(&own)])]);
        let value = SharedValue(proto::encode_enveloped(kind, &object).into());

        let lease = self.kv.lease_grant(TTL).await.map_err(Status::internal)?;
        self.write(Op::Put { key: self.key().into(), value, lease }).await?;

        self.publish(&(&self.leases().await? | &own)).await
    }

    fn key(&self) -> String {
        format!("{}{}", self.directory, self.address.ip())
    }

    async fn write(&self, operation: Op) -> Result<(), Status> {
        self.kv
            .txn(Txn { success: vec![operation], ..Txn::default() })
            .await
            .map(drop)
            .map_err(Status::internal)
    }

    /// Returns the addresses of the servers that hold a lease.
    async fn leases(&self) -> Result<BTreeSet<String>, Status> {
        let start = self.directory.clone().into();
        let end = prefix_end(self.directory.as_bytes());
        let request = RangeRequest { start, end, keys_only: true, ..RangeRequest::default() };
        let items = self.kv.range(request).await.map_err(Status::internal)?.items;
        let names =
            items.iter().filter_map(|item| str::from_utf8(&item.key).ok()?.strip_prefix(&self.directory));
        Ok(names.filter(|name| name.parse().is_ok_and(is_publishable)).map(str::to_owned).collect())
    }

    /// Writes `addresses` to the Endpoints and to the EndpointSlice of the Service.
    async fn publish(&self, addresses: &BTreeSet<String>) -> Result<(), Status> {
        let number = Value::Int(self.address.port().into());
        let port = Value::from([("name", "https".into()), ("port", number), ("protocol", "TCP".into())]);
        let ports = if addresses.is_empty() { Vec::new() } else { vec![port] };

        self.upsert(GroupResource::new("", "endpoints"), &|endpoints| {
            let mut subset = subset(addresses);
            subset.set(&["ports"], ports.clone());
            endpoints.set_type("v1", "Endpoints");
            endpoints.set(&["metadata", "labels", "endpointslice.kubernetes.io/skip-mirror"], "true");
            endpoints.set(&["subsets"], if addresses.is_empty() { Vec::new() } else { vec![subset] });
        })
        .await?;

        self.upsert(GroupResource::new("discovery.k8s.io", "endpointslices"), &|slice| {
            let is_ipv6 = self.address.is_ipv6();
            let endpoints =
                addresses.iter().filter(|address| address.contains(':') == is_ipv6).map(|address| {
                    let addresses = Value::Array(vec![address.as_str().into()]);
                    Value::from([("addresses", addresses), ("conditions", [("ready", true)].into())])
                });
            slice.set_type("discovery.k8s.io/v1", "EndpointSlice");
            slice.set(&["metadata", "labels", "kubernetes.io/service-name"], NAME);
            slice.set(&["addressType"], if is_ipv6 { "IPv6" } else { "IPv4" });
            slice.set(&["endpoints"], Vec::from_iter(endpoints));
            slice.set(&["ports"], ports.clone());
        })
        .await
    }

    /// Creates the object, or updates it if `edit` changes it.
    async fn upsert(
        &self,
        resource: GroupResource,
        edit: &(dyn Fn(&mut Value) + Sync),
    ) -> Result<(), Status> {
        let stored = self.objects.get(&resource, NAMESPACE, NAME, true).await?;
        let mut object = stored
            .clone()
            .unwrap_or_else(|| [("metadata", [("name", NAME), ("namespace", NAMESPACE)])].into());
        edit(&mut object);
        match stored {
            None => self.objects.create(&resource, object).await.map(drop),
            Some(stored) if stored == object => Ok(()),
            Some(_) => self.objects.update(&resource, "", object).await.map(drop),
        }
    }

    /// Points the Service's port `https` at the port on which this server listens.
    async fn set_target_port(&self) -> Result<(), Status> {
        let resource = GroupResource::new("", "services");
        let service = self.objects.get(&resource, NAMESPACE, NAME, true).await?;
        let mut service = service.ok_or_else(|| Status::not_found("", "services", NAME))?;
        let ports = service.object_at_mut(&["spec"]).get_mut("ports").and_then(Value::as_array_mut);
        for port in ports.into_iter().flatten().filter(|port| port.str_at(&["name"]) == "https") {
            port.set(&["targetPort"], i64::from(self.address.port()));
        }
        self.objects.update(&resource, "", service).await.map(drop)
    }
}

fn subset(addresses: &BTreeSet<String>) -> Value {
    let addresses = addresses.iter().map(|address| Value::from([("ip", address.as_str())]));
    Value::from([("addresses", Vec::from_iter(addresses))])
}
