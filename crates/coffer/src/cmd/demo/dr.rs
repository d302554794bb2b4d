//! `coffer demo --dr`: two embedded sites, a rotation and a failover.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_keys::pair;
use coffer_keys::rotation::control::{self, Request};
use coffer_keys::rotation::report::{self, Phase, Report};
use coffer_keys::rotation::role::Role;
use coffer_keys::rotation::{self, ROOT_SECRET};
use coffer_keys::sync::{self, KeyProof, Link, Options, Replicator, Rules, Standby};
use coffer_runtime::api::{Api, CONFIG_MAPS, NAMESPACES, ObjectKey, Preconditions, Resource, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_store::kv::RangeRequest;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::{Narrator, cluster_options, interrupted};
use crate::cmd::keys::flags::rotation::RotationFlags;
use crate::cmd::ui;
use crate::cmd::up::LocalCluster;
use crate::exit::Failure;
use crate::flags::Global;
use crate::signals::Signals;

const PREFIX: &str = "/registry/";
/// `correct-horse` in base64.
const PASSWORD: &str = "Y29ycmVjdC1ob3JzZQ==";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs the demo on two sites: replication and a rotation, then the loss of site A and the failover to site B.
/// Unless `once` is set, site B keeps running until Ctrl-C.
pub(crate) async fn run(
    global: &Global,
    narrator: &mut Narrator,
    directory: &Path,
    once: bool,
    signals: &mut Signals,
) -> Result<(), Failure> {
    narrator.step("Two sites start, each with its own store, API server and key manager")?;
    let site_a = Site::start("site-a", directory).await?;
    let site_b = match Site::start("site-b", directory).await {
        Ok(site) => site,
        Err(failure) => return site_a.cluster.stop().await.and(Err(failure)),
    };

    let mut outcome = tokio::select! {
        outcome = pair_and_replicate(narrator, &site_a, &site_b) => outcome,
        () = signals.shutdown_requested() => Err(interrupted()),
    };
    outcome = outcome.and(site_a.cluster.stop().await);
    if outcome.is_ok() {
        outcome = tokio::select! {
            outcome = fail_over(narrator, &site_b) => outcome,
            () = signals.shutdown_requested() => Err(interrupted()),
        };
    }

    if outcome.is_ok() && !once {
        outcome = serve_console(global, narrator, &site_b.cluster.kubeconfig, signals).await;
    }
    outcome.and(site_b.cluster.stop().await)
}

/// Serves the console for the surviving site until Ctrl-C.
async fn serve_console(
    global: &Global,
    narrator: &Narrator,
    kubeconfig: &Path,
    signals: &mut Signals,
) -> Result<(), Failure> {
    let console = ui::of_demo(global, kubeconfig).await?;
    narrator.line(&format!("See its keys in a browser: {}", console.link("/keys")))?;
    let status = format!("keys status --kubeconfig {}", super::quote(&kubeconfig.to_string_lossy()));
    narrator.line(&format!("Until Ctrl-C, try: {}", super::command(&status)))?;
    ui::serve(console, signals).await;
    Ok(())
}

/// Pairs the sites as Active and Standby with one root secret, from which both derive their keys, and runs the
/// replicator during the steps that need it.
async fn pair_and_replicate(narrator: &mut Narrator, site_a: &Site, site_b: &Site) -> Result<(), Failure> {
    site_b.create(&CONFIG_MAPS, &marker(), json!({})).await?;
    let root = rotation::generate(&SystemRandom::new()).map_err(Failure::problem)?;
    for site in [site_a, site_b] {
        control::create_root(&site.api, ROOT_SECRET, &root).await.map_err(Failure::problem)?;
        site.configure("timed-approval").await?;
    }

    for (site, role) in [(site_a, Role::Active), (site_b, Role::Standby)] {
        let report = site.settled(role).await?;
        let check_value = report.deterministic.map(|pairing| pairing.root_check_value).unwrap_or_default();
        narrator.line(&format!("{}  root check value {check_value}, {role:?}", site.name))?;
    }

    let link = Link {
        source: site_a.cluster.kv.clone(),
        target: site_b.cluster.kv.clone(),
        root: PREFIX.to_owned(),
        proof: KeyProof::Published,
        clock: Arc::new(SystemClock::new()),
    };
    let mut options = Options::new("demo".to_owned());
    options.poll_interval = POLL_INTERVAL;
    let replicator = Replicator::new(link.clone(), Rules::builtin(PREFIX), options, &Registry::default());
    let standby =
        Standby { replicator: &replicator, api: site_b.api.clone(), active: Some(site_a.api.clone()) };

    let stop = CancellationToken::new();
    let steps = async { replicate_and_rotate(narrator, site_a, site_b, &link).await.map(|()| stop.cancel()) };
    tokio::try_join!(steps, async { standby.run(stop.clone()).await.map_err(Failure::from) }).map(drop)
}

async fn replicate_and_rotate(
    narrator: &mut Narrator,
    site_a: &Site,
    site_b: &Site,
    link: &Link,
) -> Result<(), Failure> {
    narrator.step("A Secret is written on site-a; site-b derives its key, then receives the ciphertext")?;
    site_a.create(&NAMESPACES, &ObjectKey::new("", "shop"), json!({})).await?;
    site_a.create(&SECRETS, &secret(), json!({"data": {"password": PASSWORD}})).await?;
    compare(narrator, [site_a, site_b], link).await?;

    narrator.step("The key rotates; site-a waits until site-b has loaded the same key")?;
    site_a.configure("ready-approval").await?;
    let report = site_a.rotate().await?;
    let key = format!("key_{}", report.revision);
    for entry in report.history.iter().filter(|entry| entry.keys == key) {
        narrator.line(
            format!("{}  {key} {} {}", site_a.name, entry.event.to_lowercase(), entry.detail).trim_end(),
        )?;
    }
    compare(narrator, [site_a, site_b], link).await
}

/// Waits until both sites store the same data, and shows that each decrypts the Secret.
async fn compare(narrator: &Narrator, sites: [&Site; 2], link: &Link) -> Result<(), Failure> {
    let differences = sync::check(link, &Rules::builtin(PREFIX), None, TIMEOUT).await?;
    if !differences.consistent {
        return Err(Failure::problem(differences));
    }
    for site in sites {
        site.show_secret(narrator).await?;
    }
    Ok(())
}

async fn fail_over(narrator: &mut Narrator, site_b: &Site) -> Result<(), Failure> {
    narrator.step("site-a is lost; deleting the marker promotes site-b")?;
    site_b.api.delete(&CONFIG_MAPS, &marker(), Preconditions::default()).await.map_err(Failure::problem)?;
    site_b.settled(Role::Active).await?;
    site_b.show_secret(narrator).await?;

    narrator.step("The new Active rotates the key")?;
    site_b.rotate().await?;
    site_b.show_secret(narrator).await?;
    narrator.line("")?;
    narrator.line("site-b is Active and serves shop/db. No encryption key travelled between the sites.")
}

/// Returns the key of the ConfigMap that marks a site as the Standby.
fn marker() -> ObjectKey {
    ObjectKey::new(pair::NAMESPACE, pair::MARKER)
}

fn secret() -> ObjectKey {
    ObjectKey::new("shop", "db")
}

/// One of the demo's two clusters.
struct Site {
    name: &'static str,
    cluster: LocalCluster,
    api: Api,
}

impl Site {
    async fn start(name: &'static str, directory: &Path) -> Result<Self, Failure> {
        let rotation = RotationFlags { poll_interval: POLL_INTERVAL * 5, role_flip_delay: POLL_INTERVAL };
        let cluster = Box::pin(LocalCluster::start_with(
            cluster_options(&directory.join(name)),
            rotation,
            Default::default(),
        ))
        .await?;
        Ok(Self { name, api: Api::new(cluster.admin.clone()), cluster })
    }

    async fn create(&self, resource: &Resource, key: &ObjectKey, mut body: Json) -> Result<(), Failure> {
        body["metadata"]["name"] = key.name.as_str().into();
        body["apiVersion"] = resource.api_version().into();
        body["kind"] = resource.kind.into();
        self.api
            .create::<Json>(resource, key, "", &body, "coffer-demo")
            .await
            .map(drop)
            .map_err(Failure::problem)
    }

    async fn configure(&self, policy: &str) -> Result<(), Failure> {
        let spec = json!({
            "keyStrategy": "deterministic",
            "deterministic": {"replicationGroupID": "demo", "activationPolicy": policy, "approvalDelay": "0s"},
            "pruneDelay": "0s",
            "migration": {"qps": 1000},
        });
        control::configure(&self.api, &SystemClock::new(), &spec).await.map(drop).map_err(Failure::problem)
    }

    async fn rotate(&self) -> Result<Report, Failure> {
        let id = control::request(&self.api, Request::Rotate, &SystemRandom::new())
            .await
            .map_err(Failure::problem)?;
        self.until(&|report| report.finished(&id)).await
    }

    /// Waits until the site has `role` and its key manager is idle.
    async fn settled(&self, role: Role) -> Result<Report, Failure> {
        self.until(&|report| report.role == Some(role) && report.phase == Phase::Idle).await
    }

    /// Polls the key manager's report until `done` accepts it, for at most [`TIMEOUT`].
    async fn until(&self, done: &dyn Fn(&Report) -> bool) -> Result<Report, Failure> {
        let clock = SystemClock::new();
        let deadline = clock.monotonic() + TIMEOUT;
        loop {
            let report = report::status(&self.api).await.map_err(Failure::problem)?;
            let report = report.ok_or_else(|| Failure::problem(rotation::Error::NotConfigured))?;
            if done(&report) {
                return Ok(report);
            }
            if clock.monotonic() > deadline {
                let stuck = format!("{} stays in phase {:?}", self.name, report.phase);
                return Err(Failure::timed_out(stuck).next(report.message));
            }
            clock.sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads the Secret through the API server, and prints the key of its stored copy.
    async fn show_secret(&self, narrator: &Narrator) -> Result<(), Failure> {
        let served: Json =
            self.api.get(&SECRETS, &secret()).await.map_err(Failure::problem)?.unwrap_or_default();
        let request =
            RangeRequest { start: format!("{PREFIX}secrets/{}", secret()).into(), ..RangeRequest::default() };
        let stored = self.cluster.kv.range(request).await.map_err(Failure::problem)?.items;
        let encryption = stored.first().and_then(|item| coffer_crypto::describe(&item.value, &[]));
        let keys = self.until(&|_| true).await?.keys;
        match encryption.and_then(|encryption| keys.into_iter().find(|key| key.name == encryption.key_name)) {
            Some(key) if served["data"]["password"] == PASSWORD => narrator.line(&format!(
                "{}  decrypts shop/db with {}, check value {}",
                self.name, key.name, key.key_check_value
            )),
            _ => Err(Failure::problem(format!("{} does not serve shop/db under a derived key", self.name))),
        }
    }
}
