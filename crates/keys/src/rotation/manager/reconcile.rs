//! The leader's loop.

use std::time::Duration;

use coffer_crypto::derive::to_base64;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, SECRETS};
use serde_json::{Value as Json, json};

use super::decryption::DecryptionCheck;
use super::migration::Pass;
use super::observe::{Keys, Observed};
use super::{Manager, Readiness, audit, bundle_states, conditions, escrow, migration, permissions, summary};
use crate::migrate::Client;
use crate::rotation::Error;
use crate::rotation::changes::Changes;
use crate::rotation::deadline::{REQUEST_TIMEOUT, ScanDeadline, within};
use crate::rotation::kinds::{Config, NAMESPACE};
use crate::rotation::kms::Follower;
use crate::rotation::machine::{Cleared, Event, Guard, Machine, Problem, Step, Wait};
use crate::rotation::material::{KeySecret, Seed, generate, redact};
use crate::rotation::report::Phase;
use crate::rotation::role::{self, Role};
use crate::rotation::status::{HEARTBEAT, Migration, Status, is_recent};

/// An audit or a failed migration is repeated after at least this many poll intervals.
const RETRY_POLLS: u32 = 3;

/// The state of the manager during one term as the leader.
pub(super) struct Leader<'a> {
    pub(super) manager: &'a Manager,
    role: Role,
    /// The UID of the EtcdEncryptionConfig to which the other fields belong.
    uid: String,
    guard: Guard,
    /// Chooses the next action while `spec.type` is `kms`, as `guard` does for local keys.
    pub(super) follower: Follower,
    /// The progress of the migration. It is kept here too, so that a conflict on the status does not repeat a page.
    pub(super) migration: Option<Migration>,
    /// The client with the discovered resources, which is reused between consecutive pages of a migration.
    pub(super) objects: Option<Client>,
    /// The etcd keys of the first values that the last audit found under another key than the write key.
    stale: Vec<String>,
    pub(super) audit_deadline: ScanDeadline,
    page_deadline: ScanDeadline,
}

impl<'a> Leader<'a> {
    pub(super) fn new(manager: &'a Manager, role: Role) -> Self {
        let can_audit = manager.store.is_some();
        let retry = manager.poll_interval * RETRY_POLLS;
        Self {
            manager,
            role,
            uid: String::new(),
            guard: Guard::new(Machine::new(can_audit, retry)),
            follower: Follower::new(can_audit, retry),
            migration: None,
            objects: None,
            stale: Vec::new(),
            audit_deadline: ScanDeadline::default(),
            page_deadline: ScanDeadline::default(),
        }
    }

    pub(super) async fn run(mut self, readiness: &Readiness) {
        let Manager { api, clock, poll_interval, .. } = self.manager;
        let mut changes = Changes::of_config(api, &**clock);
        loop {
            let result = self.reconcile().await;
            readiness.record(result.as_ref().err());
            match result {
                Ok(Duration::ZERO) => {}
                Ok(pause) => changes.wait(pause.min(*poll_interval)).await,
                Err(error) if error != Error::NotConfigured && !error.is_conflict() => {
                    clock.sleep(*poll_interval).await
                }
                Err(_) => changes.wait(*poll_interval).await,
            }
        }
    }

    /// Observes the cluster, performs one step of key rotation, and writes the status. Returns the longest pause before
    /// the next step.
    async fn reconcile(&mut self) -> Result<Duration, Error> {
        let Manager { api, clock, .. } = self.manager;
        let Some(mut observed) = self.observe().await? else { return Ok(Duration::MAX) };
        // Each agent reports an encrypted copy of its keys (its escrow). If encryption at rest would hide these copies
        // in backups, write them to an etcd key of their own.
        escrow::copy_if_encrypted(self.manager, &mut observed).await;
        if observed.config.spec.follows_kms() {
            return self.follow_kms(&observed).await;
        }

        // Choose the step and perform it. The guard runs the state machine, and returns a step that it has `cleared` as
        // safe. A problem that only the manager can see, such as a missing permission, replaces that step.
        let cleared = self.guard.step(&observed.view(), &observed.members, observed.unlisted.as_ref());
        let mut cleared = match self.obstacle(&observed, cleared.step()).await {
            Some(problem) => Cleared::from(problem),
            None => cleared,
        };
        let result = self.perform(&observed, cleared.step()).await;
        if let Err(error) = &result {
            cleared = Problem::new("StepFailed", error.to_string()).into();
        }

        // Build the status. The migration is the rewriting of all objects under the new key.
        let step = cleared.step();
        self.conclude_migration(&observed, step);
        let mut status = summary::status(&observed, &self.guard, &cleared, self.migration.clone());
        if let (Step::Migrate, Some(migration)) = (step, &self.migration) {
            status.message.clone_from(&migration.message);
        }

        // A derived key is approved in its EtcdKeySeedBundleState. Those are written first, so that
        // `coffer keys approve` finds one once the status asks for approval.
        let states = if matches!(step, Step::Wait(_) | Step::Migrate) {
            within(&**clock, REQUEST_TIMEOUT, bundle_states::update(api, &observed, &status)).await
        } else {
            Ok(())
        };
        self.write_status(&observed.config, status, &observed.departed).await?;
        states?;

        // After an action, the next step follows at once. A wait sets no timer, unless it is for removing old keys.
        result.map(|()| match step {
            Step::Wait(Wait::PruneDelay) => observed.policy.prune_delay,
            Step::Wait(_) => Duration::MAX,
            _ => Duration::ZERO,
        })
    }

    /// Returns a problem that prevents `step`, from facts that the state machine lacks: the root secret, the age of the
    /// agents' reports, and the manager's permissions. It also adds examples to an incomplete migration's message.
    async fn obstacle(&self, observed: &Observed, step: &Step) -> Option<Problem> {
        match step {
            Step::Generate(_) => conditions::root_problem(observed),
            Step::Save(_, Event::Started(_, cause)) => match conditions::outdated_reports(observed) {
                None if permissions::CAN_WAIT.contains(cause) => {
                    permissions::problem(self.manager, observed).await
                }
                outdated => outdated,
            },
            Step::Wait(Wait::Blocked(Problem { reason: reason @ "MigrationIncomplete", message })) => {
                Some(Problem::new(reason, format!("{message}, including {}", self.stale.join(", "))))
            }
            _ => None,
        }
    }

    /// Reads the cluster. Returns `None` if the machine must not run, because the role has changed or the spec is
    /// invalid.
    async fn observe(&mut self) -> Result<Option<Observed>, Error> {
        let Manager { api, clock, .. } = self.manager;
        let mut config = self.read_config().await?;
        let keys = Keys::read(api, &**clock, &config).await;
        if keys.is_err() {
            // The failure may have taken so long that an agent has reported, and the status would conflict.
            config = self.read_config().await?;
        }

        let marker = within(&**clock, REQUEST_TIMEOUT, role::read(api)).await?;
        if marker.0 != self.role {
            return Ok(None);
        }

        let policy = match config.spec.policy(config.paused()) {
            Ok(policy) => policy,
            Err(message) => {
                let conditions = conditions::invalid_spec(&config.status, &message, clock.now());
                let status = Status { phase: Phase::Blocked, message, conditions, ..config.status.clone() };
                return self.write_status(&config, status, &[]).await.map(|()| None);
            }
        };

        let observation = Observed::read(api, &**clock, (config, policy), marker, keys);
        match within(&**clock, REQUEST_TIMEOUT, observation).await {
            Ok(observed) => Ok(Some(observed)),
            Err(error) => {
                self.report_failed_observation(&error).await?;
                Err(error.into())
            }
        }
    }

    /// Reads the EtcdEncryptionConfig, and starts afresh if it is another object than in the last pass.
    async fn read_config(&mut self) -> Result<Config, Error> {
        let Manager { api, clock, poll_interval, identity, .. } = self.manager;
        let mut config = within(&**clock, REQUEST_TIMEOUT, Config::get(api)).await?;
        if self.uid != config.uid() {
            // Some servers are found only through their agents, which get time to report before the first plan.
            if identity.is_some() && config.status.rotation.plan.generation == 0 {
                clock.sleep(*poll_interval * 2).await;
                config = within(&**clock, REQUEST_TIMEOUT, Config::get(api)).await?;
            }
            *self = Self::new(self.manager, self.role);
            self.uid = config.uid().to_owned();
            self.migration = config.status.migration.clone();
        }
        Ok(config)
    }

    /// Writes a status that names the failure, and keeps what the last complete observation has found.
    async fn report_failed_observation(&self, error: &ApiError) -> Result<(), Error> {
        let Manager { api, clock, .. } = self.manager;
        let config = within(&**clock, REQUEST_TIMEOUT, Config::get(api)).await?;

        let message = format!("cannot read the Nodes and Leases that reveal the API servers: {error}");
        let problem = Problem::new("StepFailed", &message);
        let conditions = conditions::blocked_by(problem, &config.status, clock.now());
        let status = Status { phase: Phase::Blocked, message, conditions, ..config.status.clone() };
        self.write_status(&config, status, &[]).await
    }

    async fn perform(&mut self, observed: &Observed, step: &Step) -> Result<(), Error> {
        let clock = &*self.manager.clock;
        let objects = self.objects.take();
        match step {
            Step::Wait(_) | Step::Save(..) => Ok(()),
            Step::Audit => self.audit(observed).await,
            Step::Migrate => {
                let run = format!("{:?}/{}", observed.role, observed.config.status.rotation.plan.generation);
                let resources = &observed.config.status.rotation.loaded_resources;
                if let Some(result) = self.migrate(observed, Pass { run: &run, resources }, objects).await? {
                    self.guard.migrated(&observed.view(), result);
                }
                Ok(())
            }
            Step::Generate(_) | Step::Derive(_) | Step::Republish(_) | Step::Delete(_) => {
                within(clock, REQUEST_TIMEOUT, self.change_key(observed, step)).await
            }
        }
    }

    /// Performs a step that writes a key Secret or a bundle.
    async fn change_key(&self, observed: &Observed, step: &Step) -> Result<(), Error> {
        let api = &self.manager.api;
        let key =
            |id| observed.key(id).ok_or_else(|| Error::Rejected(format!("{id} has no Secret and no bundle")));
        self.confirm_role().await?;

        match step {
            Step::Generate(revision) => self.generate(observed, *revision).await?,
            Step::Derive(id) => key(id)?.store(api).await?,
            Step::Republish(id) => key(id)?.publish(api, true).await?,
            Step::Delete(id) => {
                let secret = ObjectKey::new(NAMESPACE, &key(id)?.name);
                api.delete(&SECRETS, &secret, Preconditions::default())
                    .await
                    .map_err(|error| redact(error, &secret.name))?;
            }
            Step::Wait(_) | Step::Save(..) | Step::Audit | Step::Migrate => {}
        }
        Ok(())
    }

    async fn audit(&mut self, observed: &Observed) -> Result<(), Error> {
        let Manager { api, store, clock, random, .. } = self.manager;
        let (kv, prefix) = store.as_ref().ok_or_else(|| Error::rejected("no etcd to audit"))?;
        let view = observed.view();
        let mut check = DecryptionCheck::new(&view.held(), |id| observed.key(id), random);

        let count = audit::count(api, &**kv, prefix, &observed.config, &view, &mut check);
        let (counts, usage, stale) = self.audit_deadline.run(&**clock, count).await?;

        self.stale = stale;
        self.guard.decrypted(check.problem());
        self.guard.audited(&view, counts, usage);
        Ok(())
    }

    /// Rewrites one page. Returns `None` while pages remain, and after the last one whether every object was rewritten.
    pub(super) async fn migrate(
        &mut self,
        observed: &Observed,
        pass: Pass<'_>,
        objects: Option<Client>,
    ) -> Result<Option<Result<(), String>>, Error> {
        let manager = self.manager;
        self.confirm_role().await?;

        let last = self.migration.as_ref();
        let page = async {
            let objects = match objects {
                Some(objects) => objects,
                None => Client::new(manager.api.client().clone(), pass.resources).await?.0,
            };
            let migration = migration::advance(manager, &objects, observed, pass, last).await?;
            Ok::<_, Error>((objects, migration))
        };
        let (objects, migration) = self.page_deadline.run(&*manager.clock, page).await?;

        let result = match (&migration.checkpoint, migration.failed) {
            (Some(_), _) => {
                self.objects = Some(objects);
                None
            }
            (None, 0) => Some(Ok(())),
            (None, _) => Some(Err(migration.message.clone())),
        };
        self.migration = Some(migration);
        Ok(result)
    }

    /// Creates the Secret of a random key or, if keys are derived, the seed bundle of this revision.
    async fn generate(&self, observed: &Observed, revision: u64) -> Result<(), Error> {
        let Manager { api, random, .. } = self.manager;
        let Some(root) = &observed.derivation.root else {
            return Ok(KeySecret::new(revision, to_base64(&generate(&**random)?)).store(api).await?);
        };

        let root = root.as_ref().map_err(|problem| Error::rejected(&problem.message))?;
        let seed = Seed::generate(&observed.config.spec.deterministic, revision, &**random)?;
        Ok(seed.derive(root).map_err(Error::rejected)?.publish(api, false).await?)
    }

    /// Records the outcome of a migration from the machine's step, because it succeeds only after the audit.
    fn conclude_migration(&mut self, observed: &Observed, step: &Step) {
        let Some(migration) = &mut self.migration else { return };
        match step {
            Step::Save(_, Event::Migrated) => migration.succeed(observed.now),
            Step::Wait(Wait::Blocked(problem)) => migration.record(problem),
            _ => {}
        }
    }

    /// Writes the fields of `status` that have changed, deletes the reports of the `departed` nodes, and exports the
    /// metrics. An unchanged status is written only when its heartbeat is due.
    pub(super) async fn write_status(
        &self,
        config: &Config,
        mut status: Status,
        departed: &[String],
    ) -> Result<(), Error> {
        let before = &config.status;
        let now = self.manager.clock.now();
        status.observed_generation = config.generation();

        let is_heartbeat_due = !is_recent(before.observed_at, now, HEARTBEAT);
        if status != *before || !departed.is_empty() || is_heartbeat_due {
            status.observed_at = Some(now);
            let patch = status_patch(config, &status, departed);
            self.confirm_role().await?;
            within(&*self.manager.clock, REQUEST_TIMEOUT, config.patch_status(&self.manager.api, patch))
                .await?;
            summary::log_changes(before, &status);
        }

        summary::export(&self.manager.metrics, Some((config, &status)));
        Ok(())
    }

    /// Reads the role again just before a write, and fails if it is no longer the one with which this process started.
    pub(super) async fn confirm_role(&self) -> Result<(), Error> {
        match within(&*self.manager.clock, REQUEST_TIMEOUT, role::read(&self.manager.api)).await?.0 {
            role if role == self.role => Ok(()),
            role => Err(Error::Rejected(format!("the role is changing to {role:?}"))),
        }
    }
}

/// The merge patch that turns the stored status into `status`, and deletes the reports of the `departed` nodes.
fn status_patch(config: &Config, status: &Status, departed: &[String]) -> Json {
    let mut patch = json!(status);
    let stored = json!(config.status);
    if let Json::Object(fields) = &mut patch {
        fields.retain(|name, value| stored[name] != *value || config.object["status"][name].is_null());
    }
    for name in departed {
        patch["deployStatus"][name] = Json::Null;
    }
    patch
}
