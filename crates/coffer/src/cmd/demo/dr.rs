//! `coffer demo --dr`: two embedded sites, a rotation and a failover.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coffer_keys::rotation::control::{self, Request};
use coffer_keys::rotation::report::{self, Phase, Report};
use coffer_keys::rotation::role::Role;
use coffer_keys::rotation::{self, ROOT_SECRET};
use coffer_keys::sync::{self, KeyProof, Link, Options, Replicator, Rules, Standby, pair};
use coffer_runtime::api::{Api, CONFIG_MAPS, NAMESPACES, ObjectKey, Preconditions, Resource, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_runtime::random::SystemRandom;
use coffer_store::kv::RangeRequest;
use coffer_types::time::Clock as _;
use serde_json::{Value as Json, json};
use tokio_util::sync::CancellationToken;

use super::{Show, chain_options, interrupted};
use crate::cli::{Global, RotationFlags};
use crate::cmd::ui;
use crate::cmd::up::Chain;
use crate::exit::Failure;
use crate::signals::Signals;

const PREFIX: &str = "/registry/";
/// `correct-horse` in base64.
const PASSWORD: &str = "Y29ycmVjdC1ob3JzZQ==";
const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(120);

pub(super) async fn run(
    global: &Global,
    show: &mut Show,
    directory: &Path,
    once: bool,
    signals: &mut Signals,
) -> Result<(), Failure> {
    show.step("Two sites start, each with its own store, API server and key manager")?;
    let a = Site::start("site-a", directory).await?;
    let b = match Site::start("site-b", directory).await {
        Ok(site) => site,
        Err(failure) => return a.chain.stop().await.and(Err(failure)),
    };
    let mut outcome = tokio::select! {
        outcome = story(show, &a, &b) => outcome,
        () = signals.asked_to_end() => Err(interrupted()),
    };
    outcome = outcome.and(a.chain.stop().await);
    if outcome.is_ok() {
        outcome = tokio::select! {
            outcome = fail_over(show, &b) => outcome,
            () = signals.asked_to_end() => Err(interrupted()),
        };
    }
    if outcome.is_ok() && !once {
        outcome = stay(global, show, &b.chain.kubeconfig, signals).await;
    }
    outcome.and(b.chain.stop().await)
}

async fn stay(global: &Global, show: &Show, kubeconfig: &Path, signals: &mut Signals) -> Result<(), Failure> {
    let console = ui::of_demo(global, kubeconfig).await?;
    show.line(&format!("See its keys in a browser: {}", console.link("/keys")))?;
    let status = format!("keys status --kubeconfig {}", super::quote(&kubeconfig.to_string_lossy()));
    show.line(&format!("Until Ctrl-C, try: {}", super::command(&status)))?;
    ui::serve(console, signals).await;
    Ok(())
}

async fn story(show: &mut Show, a: &Site, b: &Site) -> Result<(), Failure> {
    b.create(&CONFIG_MAPS, &marker(), json!({})).await?;
    let root = rotation::generate(&SystemRandom::new()).map_err(Failure::problem)?;
    for site in [a, b] {
        control::create_root(&site.api, ROOT_SECRET, &root).await.map_err(Failure::problem)?;
        site.configure("timed-approval").await?;
    }
    for (site, role) in [(a, Role::Active), (b, Role::Standby)] {
        let report = site.settled(role).await?;
        let check_value = report.deterministic.map(|pairing| pairing.root_check_value).unwrap_or_default();
        show.line(&format!("{}  root check value {check_value}, {role:?}", site.name))?;
    }
    let link = Link {
        source: a.chain.kv.clone(),
        target: b.chain.kv.clone(),
        root: PREFIX.to_owned(),
        proof: KeyProof::Published,
        clock: Arc::new(SystemClock::new()),
    };
    let mut options = Options::new("demo".to_owned());
    options.poll_interval = POLL;
    let replicator = Replicator::new(link.clone(), Rules::builtin(PREFIX), options, &Registry::default());
    let standby = Standby { replicator: &replicator, api: b.api.clone(), active: Some(a.api.clone()) };
    let stop = CancellationToken::new();
    let steps = async { replicate_and_rotate(show, a, b, &link).await.map(|()| stop.cancel()) };
    tokio::try_join!(steps, async { standby.run(stop.clone()).await.map_err(Failure::from) }).map(drop)
}

async fn replicate_and_rotate(show: &mut Show, a: &Site, b: &Site, link: &Link) -> Result<(), Failure> {
    show.step("A Secret is written on site-a; site-b derives its key, then receives the ciphertext")?;
    a.create(&NAMESPACES, &ObjectKey::new("", "shop"), json!({})).await?;
    a.create(&SECRETS, &secret(), json!({"data": {"password": PASSWORD}})).await?;
    compare(show, [a, b], link).await?;

    show.step("The key rotates; site-a waits until site-b has loaded the same key")?;
    a.configure("ready-approval").await?;
    let report = a.rotate().await?;
    let key = format!("key_{}", report.revision);
    for entry in report.history.iter().filter(|entry| entry.keys == key) {
        show.line(format!("{}  {key} {} {}", a.name, entry.event.to_lowercase(), entry.detail).trim_end())?;
    }
    compare(show, [a, b], link).await
}

async fn compare(show: &Show, sites: [&Site; 2], link: &Link) -> Result<(), Failure> {
    let differences = sync::check(link, &Rules::builtin(PREFIX), TIMEOUT).await?;
    if !differences.consistent {
        return Err(Failure::problem(differences));
    }
    for site in sites {
        site.show_secret(show).await?;
    }
    Ok(())
}

async fn fail_over(show: &mut Show, b: &Site) -> Result<(), Failure> {
    show.step("site-a is lost; deleting the marker promotes site-b")?;
    b.api.delete(&CONFIG_MAPS, &marker(), Preconditions::default()).await.map_err(Failure::problem)?;
    b.settled(Role::Active).await?;
    b.show_secret(show).await?;
    show.step("The new Active rotates the key")?;
    b.rotate().await?;
    b.show_secret(show).await?;
    show.line("")?;
    show.line("site-b is Active and serves shop/db. No encryption key travelled between the sites.")
}

fn marker() -> ObjectKey {
    ObjectKey::new(pair::NAMESPACE, pair::MARKER)
}

fn secret() -> ObjectKey {
    ObjectKey::new("shop", "db")
}

struct Site {
    name: &'static str,
    chain: Chain,
    api: Api,
}

impl Site {
    async fn start(name: &'static str, directory: &Path) -> Result<Self, Failure> {
        let rotation = RotationFlags { poll_interval: POLL * 5, role_flip_delay: POLL };
        let chain =
            Box::pin(Chain::start_with(chain_options(&directory.join(name)), rotation, Default::default()))
                .await?;
        Ok(Self { name, api: Api::new(chain.admin.clone()), chain })
    }

    async fn create(&self, resource: &Resource, key: &ObjectKey, mut body: Json) -> Result<(), Failure> {
        body["metadata"]["name"] = key.name.as_str().into();
        (body["apiVersion"], body["kind"]) = (resource.api_version().into(), resource.kind.into());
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

    async fn settled(&self, role: Role) -> Result<Report, Failure> {
        self.until(&|report| report.role == Some(role) && report.phase == Phase::Idle).await
    }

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
            clock.sleep(POLL).await;
        }
    }

    /// Reads the Secret through the API server, and prints the key of its stored copy.
    async fn show_secret(&self, show: &Show) -> Result<(), Failure> {
        let served: Json =
            self.api.get(&SECRETS, &secret()).await.map_err(Failure::problem)?.unwrap_or_default();
        let request =
            RangeRequest { start: format!("{PREFIX}secrets/{}", secret()).into(), ..RangeRequest::default() };
        let stored = self.chain.kv.range(request).await.map_err(Failure::problem)?.items;
        let under = stored.first().and_then(|item| coffer_crypto::describe(&item.value, &[]));
        let keys = self.until(&|_| true).await?.keys;
        match under.and_then(|under| keys.into_iter().find(|key| key.name == under.key_name)) {
            Some(key) if served["data"]["password"] == PASSWORD => show.line(&format!(
                "{}  decrypts shop/db with {}, check value {}",
                self.name, key.name, key.key_check_value
            )),
            _ => Err(Failure::problem(format!("{} does not serve shop/db under a derived key", self.name))),
        }
    }
}
