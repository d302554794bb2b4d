//! The leader's loop.

use std::time::Duration;

use coffer_crypto::derive::to_base64;
use coffer_runtime::api::{ApiError, ObjectKey, Preconditions, SECRETS};
use serde_json::{Value as Json, json};

use super::migration::Pass;
use super::observe::{Keys, Observed};
use super::trial::Trial;
use super::{Manager, Readiness, audit, bundle_states, conditions, escrow, migration, permissions, summary};
use crate::migrate::Client;
use crate::rotation::Error;
use crate::rotation::changes::Changes;
use crate::rotation::deadline::{REQUESTS, ScanDeadline, within};
use crate::rotation::kinds::{Config, NAMESPACE};
use crate::rotation::kms::Follower;
use crate::rotation::machine::{Cleared, Event, Guard, Machine, Problem, Step, Wait};
use crate::rotation::material::{KeySecret, Seed, generate, redact};
use crate::rotation::report::Phase;
use crate::rotation::role::{self, Role};
use crate::rotation::status::{HEARTBEAT, Migration, Status, is_recent};

/// An audit or a failed migration is repeated after at least this many poll intervals.
const RETRY_POLLS: u32 = 3;

pub(super) struct Leader<'a> {
    pub(super) manager: &'a Manager,
    role: Role,
    /// The UID of the EtcdEncryptionConfig to which the other fields belong.
    uid: String,
    guard: Guard,
    /// Takes the place of `guard` while `spec.type` is `kms`.
    pub(super) follower: Follower,
    /// Kept here so that a conflict on the status does not repeat a page.
    pub(super) migration: Option<Migration>,
    /// The discovered resources, between consecutive pages of a migration.
    pub(super) objects: Option<Client>,
    /// The first values that the last audit found under another key than the write key.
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

    /// Performs one step. Returns the longest pause before the next.
    async fn reconcile(&mut self) -> Result<Duration, Error> {
        let Manager { api, clock, .. } = self.manager;
        let Some(mut observed) = self.observe().await? else { return Ok(Duration::MAX) };
        escrow::expose(self.manager, &mut observed).await;
        if observed.config.spec.follows_kms() {
            return self.follow_kms(&observed).await;
        }

        let cleared = self.guard.step(&observed.view(), &observed.members, observed.unlisted.as_ref());
        let obstacle = match cleared.step() {
            Step::Generate(_) => conditions::root_problem(&observed),
            Step::Save(_, Event::Started(_, cause)) => match conditions::outdated_reports(&observed) {
                None if permissions::CAN_WAIT.contains(cause) => {
                    permissions::problem(self.manager, &observed).await
                }
                outdated => outdated,
            },
            Step::Wait(Wait::Blocked(Problem { reason: reason @ "MigrationIncomplete", message })) => {
                Some(Problem::new(reason, format!("{message}, including {}", self.stale.join(", "))))
            }
            _ => None,
        };
        let mut cleared = obstacle.map_or(cleared, Cleared::from);
        let result = self.perform(&observed, cleared.step()).await;
        if let Err(error) = &result {
            cleared = Problem::new("StepFailed", error.to_string()).into();
        }
        let step = cleared.step();
        self.conclude_migration(&observed, step);
        let mut status = summary::status(&observed, &self.guard, &cleared, self.migration.clone());
        if let (Step::Migrate, Some(migration)) = (step, &self.migration) {
            status.message.clone_from(&migration.message);
        }
        // First, so that the State exists when the status asks for approval.
        let states = match matches!(step, Step::Wait(_) | Step::Migrate) {
            true => within(&**clock, REQUESTS, bundle_states::update(api, &observed, &status)).await,
            false => Ok(()),
        };
        self.write_status(&observed.config, status, &observed.departed).await?;
        states?;
        result.map(|()| match step {
            Step::Wait(Wait::PruneDelay) => observed.policy.prune_delay,
            Step::Wait(_) => Duration::MAX,
            _ => Duration::ZERO,
        })
    }

    /// Returns `None` while the machine must not run.
    async fn observe(&mut self) -> Result<Option<Observed>, Error> {
        let Manager { api, clock, .. } = self.manager;
        let mut config = self.read_config().await?;
        let keys = Keys::read(api, &**clock, &config).await;
        if keys.is_err() {
            // The failure may have taken so long that an agent has reported, and the status would conflict.
            config = self.read_config().await?;
        }

        let marker = within(&**clock, REQUESTS, role::read(api)).await?;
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
        match within(&**clock, REQUESTS, observation).await {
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
        let mut config = within(&**clock, REQUESTS, Config::get(api)).await?;
        if self.uid != config.uid() {
            // Servers that only their agents reveal get time to report before the first write.
            if identity.is_some() && config.status.rotation.plan.generation == 0 {
                clock.sleep(*poll_interval * 2).await;
                config = within(&**clock, REQUESTS, Config::get(api)).await?;
            }
            *self = Self::new(self.manager, self.role);
            (self.uid, self.migration) = (config.uid().to_owned(), config.status.migration.clone());
        }
        Ok(config)
    }

    /// Writes a status that names the failure, and keeps what the last complete observation has found.
    async fn report_failed_observation(&self, error: &ApiError) -> Result<(), Error> {
        let Manager { api, clock, .. } = self.manager;
        let config = within(&**clock, REQUESTS, Config::get(api)).await?;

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
                within(clock, REQUESTS, self.change_key(observed, step)).await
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
        let mut trial = Trial::new(&view.held(), |id| observed.key(id), random);

        let count = audit::count(api, &**kv, prefix, &observed.config, &view, &mut trial);
        let (counts, usage, stale) = self.audit_deadline.run(&**clock, count).await?;

        self.stale = stale;
        self.guard.decrypted(trial.problem());
        self.guard.audited(&view, counts, usage);
        Ok(())
    }

    /// Rewrites one page. After the last one, returns whether every object was rewritten.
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

    async fn generate(&self, observed: &Observed, revision: u64) -> Result<(), Error> {
        let Manager { api, random, .. } = self.manager;
        let Some(root) = &observed.derivation.root else {
            return Ok(KeySecret::new(revision, to_base64(&generate(&**random)?)).store(api).await?);
        };
        let root = root.as_ref().map_err(|problem| Error::rejected(&problem.message))?;
        let seed = Seed::generate(&observed.config.spec.deterministic, revision, &**random)?;
        Ok(seed.derive(root).map_err(Error::rejected)?.publish(api, false).await?)
    }

    /// A migration succeeds only with the machine's verdict, which includes the audit.
    fn conclude_migration(&mut self, observed: &Observed, step: &Step) {
        let Some(migration) = &mut self.migration else { return };
        match step {
            Step::Save(_, Event::Migrated) => migration.succeed(observed.now),
            Step::Wait(Wait::Blocked(problem)) => migration.record(problem),
            _ => {}
        }
    }

    pub(super) async fn write_status(
        &self,
        config: &Config,
        mut status: Status,
        departed: &[String],
    ) -> Result<(), Error> {
        let (before, now) = (&config.status, self.manager.clock.now());
        status.observed_generation = config.generation();
        if status != *before || !departed.is_empty() || !is_recent(before.observed_at, now, HEARTBEAT) {
            (status.observed_at, status.server_starts_at) = (Some(now), Some(now));
            let mut patch = json!(status);
            if let (Json::Object(fields), stored) = (&mut patch, json!(before)) {
                fields
                    .retain(|name, value| stored[name] != *value || config.object["status"][name].is_null());
            }
            for name in departed {
                patch["deployStatus"][name] = Json::Null;
            }
            self.confirm_role().await?;
            within(&*self.manager.clock, REQUESTS, config.patch_status(&self.manager.api, patch)).await?;
            summary::log_changes(before, &status);
        }
        summary::export(&self.manager.metrics, Some((config, &status)));
        Ok(())
    }

    pub(super) async fn confirm_role(&self) -> Result<(), Error> {
        match within(&*self.manager.clock, REQUESTS, role::read(&self.manager.api)).await?.0 {
            role if role == self.role => Ok(()),
            role => Err(Error::Rejected(format!("the role is changing to {role:?}"))),
        }
    }
}
