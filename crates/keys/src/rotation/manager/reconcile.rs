//! The leader's loop.

use std::time::Duration;

use coffer_crypto::derive::to_base64;
use coffer_runtime::api::{ObjectKey, Preconditions, SECRETS};
use serde_json::{Value as Json, json};

use super::observe::Observed;
use super::trial::Trial;
use super::{Manager, Readiness, audit, bundle_states, conditions, escrow, migration, permissions, summary};
use crate::migrate::Client;
use crate::rotation::Error;
use crate::rotation::changes::Changes;
use crate::rotation::kinds::{Config, NAMESPACE};
use crate::rotation::machine::{Cleared, Event, Guard, Machine, Problem, Step, Wait};
use crate::rotation::material::{KeySecret, Seed, generate, redact};
use crate::rotation::report::Phase;
use crate::rotation::role::{self, Role};
use crate::rotation::status::{HEARTBEAT, Migration, Status, is_recent};

/// An audit or a failed migration is repeated after at least this many poll intervals.
const RETRY_POLLS: u32 = 3;

pub(super) struct Leader<'a> {
    manager: &'a Manager,
    role: Role,
    /// The UID of the EtcdEncryptionConfig to which the other fields belong.
    uid: String,
    guard: Guard,
    /// Kept here so that a conflict on the status does not repeat a page.
    migration: Option<Migration>,
    /// The discovered resources, between consecutive pages of a migration.
    objects: Option<Client>,
    /// The first values that the last audit found under another key than the write key.
    stale: Vec<String>,
}

impl<'a> Leader<'a> {
    pub(super) fn new(manager: &'a Manager, role: Role) -> Self {
        let machine = Machine::new(manager.store.is_some(), manager.poll_interval * RETRY_POLLS);
        Self {
            manager,
            role,
            uid: String::new(),
            guard: Guard::new(machine),
            migration: None,
            objects: None,
            stale: Vec::new(),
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
        let Some(mut observed) = self.observe().await? else { return Ok(Duration::MAX) };
        escrow::expose(self.manager, &mut observed).await;
        let cleared = self.guard.step(&observed.view(), &observed.members, observed.unlisted.as_ref());
        let obstacle = match cleared.step() {
            Step::Generate(_) => conditions::root_problem(&observed),
            Step::Save(_, Event::Started(_, cause)) => match conditions::outdated_reports(&observed) {
                None if permissions::CAN_WAIT.contains(cause) => {
                    permissions::problem(&self.manager.api, &observed).await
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
        let mut status = summary::status(&observed, &self.guard, &cleared);
        status.migration.clone_from(&self.migration);
        if let (Step::Migrate, Some(migration)) = (step, &self.migration) {
            status.message.clone_from(&migration.message);
        }
        // First, so that the State exists when the status asks for approval.
        let states = match matches!(step, Step::Wait(_) | Step::Migrate) {
            true => bundle_states::update(&self.manager.api, &observed, &status).await,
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
        let Manager { api, clock, poll_interval, identity, .. } = self.manager;
        let mut config = Config::get(api).await?;
        if self.uid != config.uid() {
            // Servers that only their agents reveal get time to report before the first write.
            if identity.is_some() && config.status.rotation.plan.generation == 0 {
                clock.sleep(*poll_interval * 2).await;
                config = Config::get(api).await?;
            }
            *self = Self::new(self.manager, self.role);
            (self.uid, self.migration) = (config.uid().to_owned(), config.status.migration.clone());
        }
        let marker = role::read(api).await?;
        if marker.0 != self.role {
            return Ok(None);
        }
        match config.spec.policy(config.paused()) {
            Ok(policy) => Ok(Some(Observed::read(api, &**clock, (config, policy), marker).await?)),
            Err(message) => {
                let conditions = conditions::invalid_spec(&config.status, &message, clock.now());
                let status = Status { phase: Phase::Blocked, message, conditions, ..config.status.clone() };
                self.write_status(&config, status, &[]).await.map(|()| None)
            }
        }
    }

    async fn perform(&mut self, observed: &Observed, step: &Step) -> Result<(), Error> {
        let api = &self.manager.api;
        let key =
            |id| observed.key(id).ok_or_else(|| Error::Rejected(format!("{id} has no Secret and no bundle")));
        if !matches!(step, Step::Wait(_) | Step::Audit | Step::Save(..)) {
            self.confirm_role().await?;
        }
        let objects = self.objects.take();
        match step {
            Step::Wait(_) | Step::Save(..) => {}
            Step::Generate(revision) => self.generate(observed, *revision).await?,
            Step::Derive(id) => key(id)?.store(api).await?,
            Step::Republish(id) => key(id)?.publish(api, true).await?,
            Step::Delete(id) => {
                let secret = ObjectKey::new(NAMESPACE, &key(id)?.name);
                api.delete(&SECRETS, &secret, Preconditions::default())
                    .await
                    .map_err(|error| redact(error, &secret.name))?;
            }
            Step::Migrate => self.migrate(observed, objects).await?,
            Step::Audit => {
                let (kv, prefix) =
                    self.manager.store.as_ref().ok_or_else(|| Error::rejected("no etcd to audit"))?;
                let view = observed.view();
                let mut trial = Trial::new(&view.held(), |id| observed.key(id), &self.manager.random);
                let (counts, usage, stale) =
                    audit::count(api, &**kv, prefix, &observed.config, &view, &mut trial).await?;
                self.stale = stale;
                self.guard.decrypted(trial.problem());
                self.guard.audited(&view, counts, usage);
            }
        }
        Ok(())
    }

    async fn migrate(&mut self, observed: &Observed, objects: Option<Client>) -> Result<(), Error> {
        let resources = &observed.config.status.rotation.loaded_resources;
        let objects = match objects {
            Some(objects) => objects,
            None => Client::new(self.manager.api.client().clone(), resources).await?.0,
        };
        let migration = migration::advance(self.manager, &objects, observed, self.migration.as_ref()).await?;
        match (&migration.checkpoint, migration.failed) {
            (Some(_), _) => self.objects = Some(objects),
            (None, 0) => self.guard.migrated(&observed.view(), Ok(())),
            (None, _) => self.guard.migrated(&observed.view(), Err(migration.message.clone())),
        }
        self.migration = Some(migration);
        Ok(())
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
            Step::Save(_, Event::Migrated) => {
                (migration.state, migration.complete_timestamp) = ("Success".to_owned(), Some(observed.now));
            }
            Step::Wait(Wait::Blocked(problem)) if problem.reason.starts_with("Migration") => {
                (migration.state, migration.message) = ("Failed".to_owned(), problem.message.clone());
            }
            _ => {}
        }
    }

    async fn write_status(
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
            config.patch_status(&self.manager.api, patch).await?;
            summary::log_changes(before, &status);
        }
        summary::export(&self.manager.metrics, Some((config, &status)));
        Ok(())
    }

    async fn confirm_role(&self) -> Result<(), Error> {
        match role::read(&self.manager.api).await?.0 {
            role if role == self.role => Ok(()),
            role => Err(Error::Rejected(format!("the role is changing to {role:?}"))),
        }
    }
}
