//! The steps of the demo. Each line reports something that was observed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coffer_model::HolderName;
use coffer_model::annotations::rotation::{RETIRE, ROTATE, Rotation, Stage, WHEN_UNUSED};
use coffer_model::eso::generator::{OWN_GROUP, VERSION};
use coffer_resolver::{EXTERNAL_SECRETS, SECRET_STORES};
use coffer_runtime::api::{Api, ObjectKey, PODS, Resource, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_trace::{AtRest, Options, Severity, Trace, gather};
use coffer_types::time::Clock as _;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::service::{Logins, Service, credential};
use super::{NAMESPACE, Narrator};
use crate::exit::Failure;
use crate::vault::Vault;

/// How long a step may take before the demo gives up.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Path of the credential in an external store.
const REMOTE: &str = "coffer-demo/db";
const MANAGER: &str = "coffer-demo";
const GENERATORS: Resource = Resource::namespaced(OWN_GROUP, VERSION, "httpcredentials", "HttpCredential");

/// Runs the demo's steps against its cluster. `started` is the monotonic time at which the demo began.
pub(super) struct Story<'a> {
    pub(super) narrator: &'a mut Narrator,
    pub(super) client: &'a kube::Client,
    pub(super) clock: &'a SystemClock,
    pub(super) started: Duration,
}

impl Story<'_> {
    /// Rotates a token of the built-in service.
    pub(super) async fn of_token(&mut self, service: &Service) -> Result<(), Failure> {
        self.narrator.step(&format!("The operator gets a token from a built-in service, {}", service.url))?;
        self.create(&GENERATORS, "db", json!({"spec": service.generator()})).await?;
        let generator =
            json!({"apiVersion": GENERATORS.api_version(), "kind": GENERATORS.kind, "name": "db"});
        let spec =
            json!({"refreshInterval": "24h", "dataFrom": [{"sourceRef": {"generatorRef": generator}}]});
        let (file, first) = self.deliver(spec).await?;
        self.narrator.line("a client keeps logging in with the token that the pod had at its start")?;

        let logins = Mutex::new(Logins { token: first.clone(), ..Logins::default() });
        let clock = self.clock;
        let rotation = async {
            self.fail_login_check(service, &first).await?;
            self.narrator.step("The next token passes the check, and is delivered")?;
            self.request_rotation().await?;
            self.wait_for_holder(&file, &first).await?;
            self.narrator.step("The demo replaces the pod; the operator finds no holder, and revokes")?;
            // As in a rolling update, the client changes over before the old pod is gone.
            logins.lock().token = std::fs::read_to_string(&file).map_err(Failure::problem)?;
            self.replace_pod().await
        };
        tokio::select! {
            result = rotation => result?,
            never = service.keep_logging_in(&logins, clock) => match never {},
        }

        let status = service.log_in(&first).await?;
        let Logins { attempts, failures, .. } = logins.into_inner();
        self.narrator.line(&format!(
            "the old token gets status {status}; {failures} of the client's {attempts} logins failed"
        ))?;
        ensure(status == 401, "the service has not rejected the old token")?;
        ensure(failures == 0, "a login failed during the rotation")
    }

    /// Rotates a password in the user's store, which Coffer can neither check nor revoke.
    pub(super) async fn of_store(&mut self, vault: &Vault) -> Result<(), Failure> {
        let write =
            async |number| vault.write(REMOTE, &json!({"user": "app", "password": credential(number)})).await;
        self.narrator.step(&format!("A credential is written to {} at secret/{REMOTE}", vault.address()))?;
        write(1).await?;

        let token = ByteString(vault.token().expose().to_vec());
        self.create(&SECRETS, "vault-token", json!({"data": {"token": token}})).await?;
        let auth = json!({"tokenSecretRef": {"name": "vault-token", "key": "token"}});
        let provider = json!({"server": vault.address(), "path": "secret", "version": "v2", "auth": auth});
        self.create(&SECRET_STORES, "demo", json!({"spec": {"provider": {"vault": provider}}})).await?;
        // An ExternalSecret that is created earlier fails its first sync.
        self.condition(&SECRET_STORES, "demo", "Valid").await?;

        let data = ["user", "password"]
            .map(|key| json!({"secretKey": key, "remoteRef": {"key": REMOTE, "property": key}}));
        let spec = json!({"refreshInterval": "1s", "secretStoreRef": {"name": "demo"}, "data": data});
        let (file, first) = self.deliver(spec).await?;

        self.narrator.step("It is changed in the store, which the operator reads every second")?;
        write(2).await?;
        self.wait_for_holder(&file, &first).await?;
        self.narrator.step("The demo replaces the pod; the operator finds no holder, so you could revoke")?;
        self.replace_pod().await
    }

    /// Creates the ExternalSecret and the pod. Returns the pod's file and its content.
    async fn deliver(&self, spec: Value) -> Result<(PathBuf, String), Failure> {
        let object = json!({"metadata": {"annotations": {RETIRE: WHEN_UNUSED}}, "spec": spec});
        self.create(&EXTERNAL_SECRETS, "db", object).await?;
        self.condition(&EXTERNAL_SECRETS, "db", "SecretSynced").await?;
        self.create(&PODS, "web", pod()).await?;

        let mounted = |trace: &Trace| {
            let consumer = trace.consumers.iter().find(|it| Path::new(&it.path).is_absolute())?;
            let file = Path::new(&consumer.path).join("password");
            Some((std::fs::read_to_string(&file).ok()?, file, trace.at_rest.clone()))
        };
        let (content, file, at_rest) = self.trace_until("the node to write the file", mounted).await?;
        let AtRest::Encrypted { provider, key, stale: false, .. } = &at_rest else {
            return Err(Failure::problem(format!(
                "the stored copy is not encrypted as configured: {at_rest:?}"
            )));
        };

        self.narrator.line(&format!("Secret db has it, encrypted at rest with {provider} and {key}"))?;
        let seconds = (self.clock.monotonic() - self.started).as_secs_f64();
        self.narrator
            .line(&format!("pod web has it as a variable and as a file, {seconds:.1} s after the start"))?;
        Ok((file, content))
    }

    /// Starts a rotation whose new token does not work, and verifies that the Secret keeps the `present` one.
    async fn fail_login_check(&mut self, service: &Service, present: &str) -> Result<(), Failure> {
        self.narrator.step("A rotation starts, but the service issues a token that does not work")?;
        service.set_faulty(true);
        self.request_rotation().await?;
        self.condition(&EXTERNAL_SECRETS, "db", "LoginFailed").await?;
        service.set_faulty(false);

        let secret = self.get(&SECRETS, "db").await?;
        ensure(
            secret["data"]["password"] == json!(ByteString(present.into())),
            "the faulty token was delivered",
        )?;
        self.narrator.line("the operator's check fails with LoginFailed, and the Secret keeps its token")
    }

    /// Waits until the mounted `file` no longer has the value `old`, and the operator reports the pod as its holder.
    async fn wait_for_holder(&self, file: &Path, old: &str) -> Result<(), Failure> {
        let is_new = || std::fs::read_to_string(file).is_ok_and(|content| content != old);
        let held =
            self.rotation("the operator to find the holder", |it| !it.holders.is_empty() && is_new()).await?;
        let holders = HolderName::list(&held.holders);
        self.narrator
            .line(&format!("the file is updated; the rotation waits for the old variable of {holders}"))
    }

    /// Replaces the pod, and waits for the rotation to finish. The operator would restart a Deployment itself, but no
    /// controller owns this pod.
    async fn replace_pod(&self) -> Result<(), Failure> {
        let pods = kube::Api::<Pod>::namespaced(self.client.clone(), NAMESPACE);
        pods.delete("web", &DeleteParams::default().grace_period(0)).await.map_err(Failure::problem)?;
        self.create(&PODS, "web", pod()).await?;
        let finished = self.rotation("the rotation to finish", |it| it.stage == Stage::Finished).await?;
        let report = crate::cmd::rotate::output::generations(&finished, self.clock.now());
        report.lines().try_for_each(|line| self.narrator.line(line))
    }

    /// Requests a rotation with the annotation that `coffer rotate` sets.
    async fn request_rotation(&self) -> Result<(), Failure> {
        let key = ObjectKey::new(NAMESPACE, "db");
        let patch = json!({"metadata": {"annotations": {ROTATE: ""}}});
        let patched = self.api().merge_patch::<Value>(&EXTERNAL_SECRETS, &key, "", &patch, MANAGER).await;
        patched.map(drop).map_err(Failure::problem)
    }

    async fn create(&self, resource: &Resource, name: &str, mut object: Value) -> Result<(), Failure> {
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.into();
        object["metadata"]["name"] = name.into();
        let created =
            self.api().create::<Value>(resource, &ObjectKey::new(NAMESPACE, ""), "", &object, MANAGER).await;
        created
            .map(drop)
            .map_err(|error| Failure::problem(format!("cannot create {} {name}: {error}", resource.kind)))
    }

    async fn get(&self, resource: &Resource, name: &str) -> Result<Value, Failure> {
        let found = self.api().get::<Value>(resource, &ObjectKey::new(NAMESPACE, name)).await;
        Ok(found.map_err(Failure::problem)?.unwrap_or_default())
    }

    fn api(&self) -> Api {
        Api::new(self.client.clone())
    }

    /// Waits until an object's condition has this reason.
    async fn condition(&self, resource: &Resource, name: &str, reason: &str) -> Result<(), Failure> {
        let what = format!("{} {name} to report {reason}", resource.kind);
        let since = self.clock.monotonic();
        loop {
            let condition = &self.get(resource, name).await?["status"]["conditions"][0];
            if condition["reason"] == reason {
                return Ok(());
            }
            self.pause(since, &what, condition["message"].as_str().unwrap_or_default()).await?;
        }
    }

    /// Waits until the record of the rotation passes `test`, and returns it. `what` describes the wait if it times out.
    async fn rotation(&self, what: &str, test: impl Fn(&Rotation) -> bool) -> Result<Rotation, Failure> {
        let find = |trace: &Trace| {
            trace.rotations.last().filter(|it| !it.previous().is_empty() && test(it)).cloned()
        };
        self.trace_until(what, find).await
    }

    /// Traces the Secret until `find` has a result.
    async fn trace_until<T>(&self, what: &str, find: impl Fn(&Trace) -> Option<T>) -> Result<T, Failure> {
        let options = Options::new(Arc::new(SystemClock::new()));
        let since = self.clock.monotonic();
        loop {
            let traces = gather::report(self.client, NAMESPACE, &["db".to_owned()], &options).await;
            let trace = traces.map_err(Failure::problem)?.items.remove(0);
            if let Some(found) = find(&trace) {
                return Ok(found);
            }
            let problem = trace.findings_of(Severity::Problem).next().map(ToString::to_string);
            let obstacle = trace.rotations.last().map(|it| it.obstacle.clone());
            self.pause(since, what, &problem.or(obstacle).unwrap_or_default()).await?;
        }
    }

    /// Sleeps between two polls, or fails if the wait for `what` has timed out. A long wait polls less often.
    async fn pause(&self, since: Duration, what: &str, last_seen: &str) -> Result<(), Failure> {
        let waited = self.clock.monotonic() - since;
        if waited < STEP_TIMEOUT {
            self.clock.sleep(POLL_INTERVAL.max(waited / 10)).await;
            return Ok(());
        }
        let failure = Failure::timed_out(format!("waited {} s for {what}", STEP_TIMEOUT.as_secs()));
        Err(if last_seen.is_empty() { failure } else { failure.next(format!("last seen: {last_seen}")) })
    }
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(Failure::problem(otherwise)) }
}

fn pod() -> Value {
    json!({"spec": {
        "automountServiceAccountToken": false,
        "containers": [{
            "name": "app",
            "image": "registry.example/app",
            "env": [{"name": "DB_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "db", "key": "password"}}}],
            "volumeMounts": [{"name": "credentials", "mountPath": "/var/run/credentials"}],
        }],
        "volumes": [{"name": "credentials", "secret": {"secretName": "db", "defaultMode": 0o400}}],
    }})
}
