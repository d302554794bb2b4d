//! Allocates the cluster IPs and node ports of Services.
//!
//! Each IP is held by an IPAddress object, so that two servers on one store never allocate the same one. The controller
//! in `controllers/address_repair.rs` deletes those that an interrupted write leaves. Absent: dual-stack Services, and
//! health check node ports.

mod in_use;
mod node_ports;
pub(crate) mod range;

use std::net::Ipv4Addr;

use async_trait::async_trait;
use coffer_auth::ports::GroupResource;
use coffer_store::registry::{DeleteCheck, Preconditions, ReadAt};
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path, Shown, go_quote, to_status};
use coffer_types::{Status, Value, random};

use self::in_use::Allocation;
pub(crate) use self::in_use::InUse;
pub(crate) use self::node_ports::{NODE_PORTS_FIELD, node_ports_field};
pub use self::range::Range;
use crate::handlers::write::Scope;
use crate::state::Server;

/// The label of an IPAddress that names its creator.
pub(crate) const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
/// The value of [`MANAGED_BY`] on the addresses that an API server reserves.
pub(crate) const ALLOCATOR: &str = "ipallocator.k8s.io";

/// What one write of a Service holds until it ends.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// The cluster IP that the write has reserved.
    address: Option<String>,
    /// The node ports that the write has locked.
    ports: Vec<node_ports::Lock>,
}

pub(crate) fn is_service(scope: &Scope<'_>) -> bool {
    let info = &scope.resource.info;
    info.group.is_empty() && info.plural == "services" && scope.subresource.is_empty()
}

/// Allocates the cluster IP and the node ports of a new or updated Service, before it is validated. It does nothing
/// for other resources.
pub(crate) async fn allocate(
    scope: &Scope<'_>,
    new: &mut Value,
    old: Option<&Value>,
) -> Result<Claims, Status> {
    let mut claims = Claims::default();
    if !is_service(scope) {
        return Ok(claims);
    }
    if let Some(old) = old {
        keep_allocated(new, old);
    }
    normalize(new, old);

    let kind = new.str_at(&["spec", "type"]).to_owned();
    if kind != "ExternalName" && new.str_at(&["spec", "clusterIP"]) != "None" {
        let before = old.map(|old| old.str_at(&["spec", "clusterIP"]).to_owned()).unwrap_or_default();
        let wanted = new.str_at(&["spec", "clusterIP"]).to_owned();
        if wanted.is_empty() || (wanted != before && wanted.parse::<Ipv4Addr>().is_ok()) {
            let address = claim(scope, new, &wanted, &mut claims).await?;
            new.set(&["spec", "clusterIP"], address.as_str());
            new.set(&["spec", "clusterIPs"], vec![Value::from(address.as_str())]);
        }
    }
    if kind != "ExternalName" {
        set_families(new);
    }

    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") {
        let outcome = node_ports::allocate(scope, new, old, &mut claims.ports).await;
        if let Err(status) = outcome {
            claims.release(scope.server).await;
            return Err(status);
        }
    }
    Ok(claims)
}

impl Claims {
    /// Releases everything, after the write has failed.
    pub(crate) async fn release(self, server: &Server) {
        if let Some(address) = &self.address {
            release_address(server, address).await;
        }
        self.unlock_ports(server).await;
    }

    /// Releases only the locks, after the Service has been stored.
    pub(crate) async fn unlock_ports(self, server: &Server) {
        futures::future::join_all(self.ports.into_iter().map(|lock| lock.release(server))).await;
    }
}

/// Whether an update changes the cluster IPs of a Service, so that old ones may have to be released.
pub(crate) fn changes_cluster_ips(scope: &Scope<'_>, old: &Value, new: &Value) -> bool {
    let path = ["spec", "clusterIPs"];
    is_service(scope) && old.at(&path) != new.at(&path)
}

/// The check that allows every deletion.
struct AlwaysDelete;

#[async_trait]
impl DeleteCheck for AlwaysDelete {
    async fn check(&mut self, _object: &Value) -> Result<(), Status> {
        Ok(())
    }
}

/// Releases the cluster IPs of `old` that `new` does not have, or all of them if the Service was deleted.
pub(crate) async fn release(server: &Server, old: &Value, new: Option<&Value>) {
    let kept = new.map(cluster_ips).unwrap_or_default();
    for address in cluster_ips(old).into_iter().filter(|address| !kept.contains(address)) {
        release_address(server, &address).await;
    }
}

pub(crate) fn cluster_ips(service: &Value) -> Vec<String> {
    let all = service.items_at(&["spec", "clusterIPs"]);
    all.iter().filter_map(Value::as_str).filter(|text| *text != "None").map(str::to_owned).collect()
}

pub(crate) fn addresses() -> GroupResource {
    GroupResource::new("networking.k8s.io", "ipaddresses")
}

async fn release_address(server: &Server, address: &str) {
    let Some(resource) = server.resources.preferred(&addresses()) else { return };
    let Ok(registry) = resource.registry() else { return };
    match registry.delete("", address, &Preconditions::default(), &mut AlwaysDelete).await {
        Ok(_) => {}
        Err(status) if status.code == 404 => {}
        Err(error) => tracing::warn!(address, %error, "the address of a service cannot be released"),
    }
}

/// Copies the allocated IPs, IP families and node ports from `old` wherever the update omits them.
fn keep_allocated(new: &mut Value, old: &Value) {
    let kind = |service: &Value| service.str_at(&["spec", "type"]).to_owned();
    if kind(new) != "ExternalName" && kind(old) != "ExternalName" {
        if new.str_at(&["spec", "clusterIP"]).is_empty() {
            new.set_str(&["spec", "clusterIP"], old.str_at(&["spec", "clusterIP"]));
        }
        let same = new.str_at(&["spec", "clusterIP"]) == old.str_at(&["spec", "clusterIP"]);
        if same
            && new.at(&["spec", "clusterIPs"]).is_none()
            && let Some(all) = old.at(&["spec", "clusterIPs"])
        {
            new.set(&["spec", "clusterIPs"], all.clone());
        }
        for field in ["ipFamilies", "ipFamilyPolicy"] {
            if let (None, Some(before)) = (new.at(&["spec", field]), old.at(&["spec", field])) {
                new.set(&["spec", field], before.clone());
            }
        }
    }
    node_ports::keep_allocated(new, old);
}

/// Makes `clusterIPs` agree with `clusterIP`, for clients that set only the latter.
fn normalize(new: &mut Value, old: Option<&Value>) {
    let single = new.str_at(&["spec", "clusterIP"]).to_owned();
    let before = old.map(|old| old.str_at(&["spec", "clusterIP"]).to_owned());
    let listed = new.at(&["spec", "clusterIPs"]).and_then(Value::as_array).unwrap_or_default().to_vec();
    if !single.is_empty() && listed.is_empty() {
        new.set(&["spec", "clusterIPs"], vec![Value::from(single)]);
    } else if before.is_some_and(|before| before != single)
        && old.and_then(|old| old.at(&["spec", "clusterIPs"])) == new.at(&["spec", "clusterIPs"])
    {
        // The update has changed only `clusterIP`.
        if single.is_empty() {
            new.remove(&["spec", "clusterIPs"]);
        } else {
            new.set(&["spec", "clusterIPs"], vec![Value::from(single)]);
        }
    }
}

/// Defaults a Service to single-stack IPv4.
fn set_families(service: &mut Value) {
    if service.at(&["spec", "ipFamilies"]).is_none() {
        service.set(&["spec", "ipFamilies"], vec![Value::from("IPv4")]);
    }
    if service.at(&["spec", "ipFamilyPolicy"]).is_none() {
        service.set(&["spec", "ipFamilyPolicy"], "SingleStack");
    }
}

/// Allocates the cluster IP `wanted` to a Service, or a random free one if that is empty. It is added to `claims`, so
/// that it can be released if the write fails. A dry run claims nothing.
async fn claim(
    scope: &Scope<'_>,
    service: &Value,
    wanted: &str,
    claims: &mut Claims,
) -> Result<String, Status> {
    let range = scope.server.service_range;
    let invalid = |why: String| {
        let path = Path::of(&["spec", "clusterIPs"]);
        let shown = Shown::verbatim(format!("[{}]", go_quote(wanted)));
        to_status("", "Service", service.name(), &[FieldError::invalid(&path, shown, why)])
    };
    let Ok(address) = wanted.parse::<Ipv4Addr>() else {
        let address = claim_first(scope, service, range.all(random_number(scope)?), claims).await?;
        return address.ok_or_else(|| Status::internal("failed to allocate a serviceIP: range is full"));
    };
    if !range.contains(address) {
        let why = format!(
            "failed to allocate IP {wanted}: the provided IP ({wanted}) is not in the valid range. The range of valid \
             IPs is {range}"
        );
        return Err(invalid(why));
    }
    let address = claim_first(scope, service, std::iter::once(address), claims).await?;
    address
        .ok_or_else(|| invalid(format!("failed to allocate IP {wanted}: provided IP is already allocated")))
}

/// Reserves the first free address among `candidates` for a Service.
async fn claim_first(
    scope: &Scope<'_>,
    service: &Value,
    mut candidates: impl Iterator<Item = Ipv4Addr>,
    claims: &mut Claims,
) -> Result<Option<String>, Status> {
    // An IPAddress object normally reserves an address, but a Service that `coffer sync` has copied from another site
    // has none here. So the addresses of the other Services are checked too.
    while let Some(address) = InUse::first_free(scope, &mut candidates, Allocation::Address).await? {
        let address = address.to_string();
        if scope.options.dry_run {
            return Ok(Some(address));
        }
        match reserve(scope, service, &address).await {
            Ok(is_new) => {
                claims.address = is_new.then(|| address.clone());
                return Ok(Some(address));
            }
            Err(status) if status.reason == "AlreadyExists" => {}
            Err(status) => return Err(status),
        }
    }
    Ok(None)
}

fn random_number(scope: &Scope<'_>) -> Result<u32, Status> {
    let mut bytes = [0_u8; 4];
    scope.server.random.fill(&mut bytes).map_err(Status::internal)?;
    Ok(u32::from_le_bytes(bytes))
}

/// Creates the IPAddress that reserves `address` for a Service. Returns false if that Service already holds it, and
/// fails with `AlreadyExists` if another does.
async fn reserve(scope: &Scope<'_>, service: &Value, address: &str) -> Result<bool, Status> {
    let resource = scope
        .server
        .resources
        .preferred(&addresses())
        .ok_or_else(|| Status::internal("no resource of addresses"))?;

    let mut object = Value::object();
    object.set_type("networking.k8s.io/v1", "IPAddress");
    object.set_meta_str("name", address);
    object.set_meta_str("uid", &random::uuid(&*scope.server.random).map_err(Status::internal)?);
    let now = coffer_types::time::rfc3339(scope.server.clock.now());
    object.set(&["metadata", "creationTimestamp"], now.as_str());
    object.set(&["metadata", "labels", "ipaddress.kubernetes.io/ip-family"], "IPv4");
    object.set(&["metadata", "labels", MANAGED_BY], ALLOCATOR);
    for (field, value) in [
        ("group", ""),
        ("resource", "services"),
        ("namespace", scope.namespace.as_str()),
        ("name", service.name()),
    ] {
        object.set_str(&["spec", "parentRef", field], value);
    }

    let registry = resource.registry()?;
    match registry.create("", address, &object, 0).await {
        Err(status) if status.reason == "AlreadyExists" => {
            // A server that stopped halfway through a write may have left an IPAddress for this same Service.
            let Ok(stored) = registry.get("", address, ReadAt::Latest).await else { return Err(status) };
            let held = registry.decode(&stored)?;
            let parent = |field: &str| held.str_at(&["spec", "parentRef", field]).to_owned();
            let own = parent("namespace") == scope.namespace && parent("name") == service.name();
            if own { Ok(false) } else { Err(status) }
        }
        outcome => outcome.map(|_| true),
    }
}
