//! The leader's pass while it follows a KMS.

use std::time::Duration;

use coffer_types::time::Timestamp;

use super::migration::Pass;
use super::observe::Observed;
use super::reconcile::Leader;
use super::{Manager, census, conditions, summary};
use crate::pair::KMS_PROBE;
use crate::rotation::Error;
use crate::rotation::deadline::{REQUEST_TIMEOUT, within};
use crate::rotation::kinds::NAMESPACE;
use crate::rotation::kms::{Action, Facts, Target};
use crate::rotation::machine::Problem;
use crate::rotation::report::Phase;
use crate::rotation::spec::LOCAL_KEYS_MANAGED;
use crate::rotation::standby_proof::write_probe;
use crate::rotation::status::{HistoryEntry, Status};

impl Leader<'_> {
    /// Performs one action, and writes the status. Returns the longest pause before the next action.
    pub(super) async fn follow_kms(&mut self, observed: &Observed) -> Result<Duration, Error> {
        let facts = facts(observed, self.migration.as_ref().is_some_and(|last| last.state != "Success"));
        let mut action = self.follower.step(&facts);
        if let Some(problem) = obstacle(observed) {
            action = Action::Blocked(problem);
        }

        let result = self.act(observed, &facts, &action).await;
        if let Err(error) = &result {
            action = Action::Blocked(Problem::new("StepFailed", error.to_string()));
        }

        let status = self.kms_status(observed, &facts, &action);
        let migration = status.migration.clone();
        self.write_status(&observed.config, status, &observed.departed).await?;
        // The migration is updated only after the write, so that it is concluded again if the write conflicts.
        self.migration = migration;

        result.map(|()| match action {
            Action::Wait(..) | Action::Blocked(_) => Duration::MAX,
            _ => Duration::ZERO,
        })
    }

    async fn act(&mut self, observed: &Observed, facts: &Facts<'_>, action: &Action) -> Result<(), Error> {
        let Manager { api, store, clock, .. } = self.manager;
        let objects = self.objects.take();
        match action {
            Action::Audit => {
                let (kv, prefix) = store.as_ref().ok_or_else(|| Error::rejected("no etcd to audit"))?;
                let count = census::take(api, &**kv, prefix, observed, self.follower.target());
                let census = self.audit_deadline.run(&**clock, count).await?;
                self.follower.audited(facts, census);
            }
            Action::Probe => {
                self.confirm_role().await?;
                within(&**clock, REQUEST_TIMEOUT, write_probe(api, facts.now)).await.map_err(|error| {
                    Error::Rejected(format!("cannot write the Secret {NAMESPACE}/{KMS_PROBE}: {error}"))
                })?;
                self.follower.probed(facts);
            }
            Action::Migrate(target) => {
                let run = format!("{:?}/{}", observed.role, target.key_id_hash);
                let pass = Pass { run: &run, resources: &target.resources };
                if let Some(result) = self.migrate(observed, pass, objects).await? {
                    self.follower.migrated(facts, result);
                }
            }
            Action::Conclude(_) | Action::Wait(..) | Action::Blocked(_) => {}
        }
        Ok(())
    }

    fn kms_status(&mut self, observed: &Observed, facts: &Facts<'_>, action: &Action) -> Status {
        let mut status = observed.config.status.clone();
        status.kms = Some(self.follower.describe(facts, status.kms.as_ref()));
        status.rotation.role = Some(observed.role);
        if let Some(token) = self.follower.challenge() {
            token.clone_into(&mut status.challenge);
        }
        if let Some(target) = self.follower.target() {
            status.rotation.loaded_resources.clone_from(&target.resources);
        }
        if let Some((id, _)) = observed.config.request() {
            id.clone_into(&mut status.rotation.request);
            status.rotation.rejection = Some("this cluster follows a KMS; rotate the key there".to_owned());
        }

        if let (Some(migration), Action::Blocked(problem)) = (&mut self.migration, action) {
            migration.record(problem);
        }
        status.migration.clone_from(&self.migration);
        if let Action::Conclude(target) = action {
            conclude(&mut status, target, facts.now);
        }

        if let Some((phase, message)) = phase(action, observed) {
            status.phase = phase;
            status.message = message;
        }
        let counts = self.follower.census().map(|census| &census.by_prefix);
        summary::describe_site(observed, &observed.view(), counts, &mut status);
        let can_audit = self.manager.store.is_some();
        status.conditions = conditions::of_kms(observed, &status, action, &self.follower, can_audit);
        status
    }
}

fn facts(observed: &Observed, has_unfinished_migration: bool) -> Facts<'_> {
    Facts {
        role: observed.role,
        members: &observed.members,
        standby: &observed.peer.kms,
        unlisted: observed.unlisted.as_ref(),
        paused: observed.policy.paused,
        prune_delay: observed.policy.prune_delay,
        has_unfinished_migration,
        migrated_to: &observed.config.status.migrated_key_id_hash,
        now: observed.now,
        monotonic: observed.view().monotonic,
    }
}

/// Returns why the manager must not follow the KMS at all: it already manages local keys, or the site's role is
/// ambiguous.
fn obstacle(observed: &Observed) -> Option<Problem> {
    if observed.config.status.rotation.plan.generation != 0 {
        return Some(Problem::new("SpecInvalid", LOCAL_KEYS_MANAGED));
    }
    observed.view().ambiguous_role()
}

/// Records a successful migration in the status.
fn conclude(status: &mut Status, target: &Target, now: Timestamp) {
    if let Some(migration) = &mut status.migration {
        migration.succeed(now);
    }
    status.migrated_key_id_hash.clone_from(&target.key_id_hash);
    status.rotation.rotated_at = Some(now);

    let key = status.kms.iter().flat_map(|kms| &kms.keys).find(|key| key.key_id_hash == target.key_id_hash);
    let key_id = key.and_then(|key| key.key_id.as_deref()).unwrap_or(&target.key_id_hash);
    let entry = HistoryEntry {
        time: now,
        event: "Migrated".to_owned(),
        keys: target.plugin.to_string(),
        detail: key_id.escape_debug().to_string(),
    };
    summary::record(status, entry);
}

/// The phase and the message for an action. Returns `None` for a routine one, which leaves the phase as it is.
fn phase(action: &Action, observed: &Observed) -> Option<(Phase, String)> {
    match action {
        Action::Wait(phase, message) => Some((*phase, message.clone())),
        Action::Blocked(problem) => Some((Phase::Blocked, problem.message.clone())),
        Action::Migrate(_) => Some((Phase::Migrating, String::new())),
        Action::Conclude(_) => Some((Phase::Auditing, String::new())),
        Action::Audit | Action::Probe => {
            let status = &observed.config.status;
            let is_outdated = status.observed_generation != observed.config.generation();
            is_outdated.then(|| (Phase::Auditing, String::new()))
        }
    }
}
