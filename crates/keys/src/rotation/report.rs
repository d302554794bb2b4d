//! The state of key rotation, for people and programs. It needs no access to Secrets.

use coffer_runtime::api::Api;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::Error;
pub use super::confirm::orphaned_file;
use super::confirm::verify_conditions;
use super::kinds::{Config, annotation};
pub(crate) use super::kms::Writers;
pub use super::kms::{KeyUse, Kms, KmsKey};
use super::layout::{KeyId, distinct, names};
use super::machine::{Approval, Request, Strategy};
use super::role::{self, Role};
use super::spec::{ActivationPolicy, format_millis};
use super::status::{
    Condition, DeployState, HistoryEntry, NodeKey, NodeStatus, STALE_AFTER, Status, is_recent,
};
use crate::audit;
use crate::health::Health;

/// The annotation with the check values of the keys that `coffer keys export` has saved, as a JSON array.
pub(super) const EXPORTED: &str = "coffer.dev/exported-keys";
/// The most keys that the warning about unsaved keys names.
const NAMED_KEYS: usize = 5;

/// The key manager's current activity.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// No manager has acted on the latest settings, request or role.
    #[default]
    Pending,
    /// The agents are reporting their nodes' existing encryption files, before the manager changes any.
    Adopting,
    /// A key is being added for reading.
    Preparing,
    /// The new key is loaded, but may not write yet.
    AwaitingApproval,
    /// The servers are loading the new write key.
    Promoting,
    /// Objects are being rewritten.
    Migrating,
    /// Stored values are being counted.
    Auditing,
    /// Unused keys are being removed.
    Pruning,
    /// No work is due.
    Idle,
    /// A user has paused rotation.
    Paused,
    /// A problem prevents the next step.
    Blocked,
}

/// The output of `coffer keys status`.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// Whether the key manager last ran as the Active or the Standby.
    pub role: Option<Role>,
    /// `random`, `deterministic`, or `kms` if the manager follows a KMS.
    pub strategy: String,
    /// The current activity.
    pub phase: Phase,
    /// The reason for waiting, if any.
    pub message: String,
    /// Whether a user has paused rotation.
    pub paused: bool,
    /// The number in the write key's name, such as 3 for `key_3`; 0 before the first rotation.
    pub revision: u64,
    /// The number of the key that is about to become the write key.
    pub target_revision: Option<u64>,
    /// The number of the key that a new rotation would create.
    pub next_revision: u64,
    /// The number of keys that are kept even when unused.
    pub keep_revisions: usize,
    /// The resources whose keys are rotated.
    pub resources: Vec<String>,
    /// The end of the last rotation.
    pub last_rotation: Option<Timestamp>,
    /// The earliest start of the next scheduled rotation.
    pub next_rotation: Option<Timestamp>,
    /// The settings and measurements of derived keys.
    pub deterministic: Option<Pairing>,
    /// The key IDs of the KMS, if the manager follows one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kms: Option<Kms>,
    /// The API servers.
    pub nodes: Vec<Node>,
    /// The keys, in the order of the file.
    pub keys: Vec<Key>,
    /// The current or last migration.
    pub migration: Migration,
    /// The manager's health.
    pub conditions: Vec<Condition>,
    /// The age public keys to which the agents encrypt the copies of their keys that backups carry.
    pub escrow_recipients: Vec<String>,
    /// Risks that do not affect the manager's health.
    pub warnings: Vec<String>,
    /// The latest transitions, oldest first.
    pub history: Vec<HistoryEntry>,
    /// The time at which a manager last wrote the status. A running manager writes it about once a minute.
    pub observed_at: Option<Timestamp>,
    /// The ID of the request that the manager has not taken up yet.
    pub pending_request: Option<String>,
    /// The ID of the last request that the manager accepted or rejected.
    pub last_request: String,
    /// The reason for rejecting that request.
    pub rejection: Option<String>,
    /// The revision of a rollback that the manager has accepted and not finished.
    #[serde(skip)]
    rollback: Option<u64>,
    /// The start times of the server processes that the status describes, if its manager records them.
    #[serde(skip)]
    servers: Option<Vec<i64>>,
    #[serde(skip)]
    has_kms: bool,
}

/// The conclusion of a [`Report`], which `coffer keys status`, the console and the metrics all show.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verdict {
    /// The worst of the conditions, the phase and the age of the status.
    pub health: Health,
    /// What the manager does, according to its last report.
    pub activity: Activity,
    /// What a person should know besides the conditions.
    pub warnings: Vec<String>,
}

/// What the key manager does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Activity {
    /// It has no work, or cannot do any.
    Resting,
    /// It is on its way to another write key.
    Rotating,
    /// A person has stopped it.
    Paused,
}

impl Verdict {
    /// Whether an audit has found only values that the rotation is about to rewrite.
    pub fn explains(&self, audit: &audit::Report) -> bool {
        let is_readable = |finding: &audit::Finding| finding.problem == audit::Problem::Plaintext;
        (self.health, self.activity) == (Health::Healthy, Activity::Rotating)
            && !audit.clean
            // No rotation removes former values.
            && (audit.has_live_problem() || audit.residue.is_empty())
            && audit.findings.iter().all(is_readable)
    }
}

/// The settings and measurements of derived keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Pairing {
    /// The name that sites which derive the same keys share.
    pub group: String,
    /// The name of the series of derived keys within the group.
    pub dimension: String,
    /// The name of the Secret with the root, from which keys are derived.
    pub root_secret: String,
    /// A digest of the root secret, for comparing two sites; empty without a valid root.
    pub root_check_value: String,
    /// How a new key is approved for writing: `timed-approval`, `manual` or `ready-approval`.
    pub activation_policy: ActivationPolicy,
    /// How long a new key waits before it writes, if the policy is `timed-approval`.
    pub approval_delay: Option<String>,
    /// The earliest time at which `timed-approval` lets the waiting key write.
    pub approval_at: Option<Timestamp>,
    /// The time that the Standby took to load the last key, which `coffer keys status` shows as T_prep.
    pub preparation: Option<String>,
}

/// One API server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// The node's name.
    pub name: String,
    /// How far the node has come in writing the planned keys to its encryption file and loading them.
    pub state: DeployState,
    /// The revision of the write key in the node's file.
    pub revision: u64,
    /// The hash of the node's file.
    pub config_hash: String,
    /// The hash of the file that the server has loaded.
    pub loaded_hash: String,
    /// The reason for a state other than `Success`.
    pub message: String,
}

/// One key of the nodes' files, and its use.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Key {
    /// The key's name, such as `key_3`, `aescbc/key1` or `identity`.
    pub name: String,
    /// The number in the key's name. Keys from before rotation was set up have none.
    pub revision: Option<u64>,
    /// A digest for comparing the key between two sites. Empty for a derived key without a Secret or bundle.
    pub key_check_value: String,
    /// Whether it is the write key in some node's file.
    pub writes: bool,
    /// Whether every server has loaded it.
    pub loaded: bool,
    /// The number of stored objects under its name at the last audit.
    pub objects: Option<u64>,
}

/// The progress of a migration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Migration {
    /// `Processing`, `Success` or `Failed`; empty before the first migration.
    pub state: String,
    /// The objects that were processed.
    pub done: u64,
    /// The objects that are known so far.
    pub total: u64,
    /// The limit of rewrites per second.
    pub rate: u32,
}

/// The output of `coffer keys plan`: the effect of a rotation or rollback.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Preview {
    /// The new write key.
    pub key: String,
    /// The order of the keys after the new key has been added for reading.
    pub prepared: Vec<String>,
    /// The order of the keys after the new key has become the write key.
    pub promoted: Vec<String>,
    /// The keys that are then removed, if the audit finds them unused.
    pub pruned: Vec<String>,
    /// How the new key must be approved before it writes, such as `manual`; `None` if it needs no approval.
    pub approval: Option<ActivationPolicy>,
    /// The resources to rewrite.
    pub resources: Vec<String>,
    /// The number of objects at the last audit.
    pub objects: Option<u64>,
    /// The shortest duration of the migration at the configured rate.
    pub migration_seconds: Option<u64>,
    /// The servers whose files change.
    pub nodes: Vec<Node>,
}

/// Reads the report. Returns `None` if rotation is not set up.
pub async fn status(api: &Api) -> Result<Option<Report>, Error> {
    let config = match Config::get(api).await {
        Err(Error::NotConfigured) => return Ok(None),
        config => config?,
    };
    let mut report = Report::of(&config, &config.status);

    // The caller may lack access to the marker. The manager's role is then all that is known.
    if matches!(report.phase, Phase::Idle | Phase::Paused | Phase::Blocked | Phase::AwaitingApproval)
        && let Ok((role, _)) = role::read(api).await
        && report.role.is_some_and(|old| old != role)
    {
        report.phase = Phase::Pending;
        report.message = format!("the role is changing to {role:?}");
    }
    Ok(Some(report))
}

/// The KMS key IDs with which the site's servers write. Returns `None` without current evidence.
pub(crate) async fn kms_writers(api: &Api, now: Timestamp) -> Option<Writers> {
    Writers::of(&Config::get(api).await.ok()?, now)
}

impl Report {
    /// Builds the output of `coffer keys status` from the EtcdEncryptionConfig and its latest status.
    pub(super) fn of(config: &Config, status: &Status) -> Self {
        let spec = &config.spec;
        let state = &status.rotation;
        let policy = spec.policy(config.paused()).ok();
        // A user's request is pending until the manager has recorded its ID in the status.
        let pending_request = config.request().map(|(id, _)| id.to_owned()).filter(|id| *id != state.request);

        // The stored phase is outdated if the manager has not yet acted on new settings, a request, a pause or a
        // resume.
        let missed_settings = status.observed_generation != config.generation();
        let missed_request = status.phase == Phase::Idle && (pending_request.is_some() || config.paused());
        let missed_resume = status.phase == Phase::Paused && !config.paused();
        let is_outdated = missed_settings || missed_request || missed_resume;

        // Only an unpaused Active that creates its own keys has a next scheduled rotation.
        let scheduled = policy.as_ref().filter(|policy| {
            let creates_keys = policy.strategy != Strategy::Plaintext && !spec.follows_kms();
            state.role == Some(Role::Active) && creates_keys && !policy.paused
        });
        let migration = status.migration.clone().unwrap_or_default();

        Self {
            role: state.role,
            strategy: if spec.follows_kms() { "kms".to_owned() } else { spec.key_strategy.clone() },
            phase: if is_outdated { Phase::Pending } else { status.phase },
            message: if is_outdated { "waiting for the manager".to_owned() } else { status.message.clone() },
            paused: config.paused(),
            revision: status.revision,
            target_revision: state.target.as_ref().map(|target| target.revision),
            next_revision: status.next_revision.max(1),
            keep_revisions: spec.keep_revisions,
            resources: config.resources(),
            last_rotation: state.rotated_at,
            next_rotation: scheduled.and_then(|policy| state.rotated_at?.checked_add(policy.interval?).ok()),
            deterministic: pairing(config, policy.map(|policy| policy.strategy)),
            kms: spec.follows_kms().then(|| status.kms.clone().unwrap_or_default()),
            nodes: nodes(config),
            keys: status.keys.clone(),
            migration: Migration {
                state: migration.state,
                done: migration.done,
                total: migration.total,
                rate: spec.rate().get(),
            },
            conditions: status.conditions.clone(),
            escrow_recipients: escrow_recipients(config),
            warnings: Vec::from_iter(backup_risk(config).map(|(risk, fix)| format!("{risk}; {fix}"))),
            history: status.history.clone(),
            observed_at: status.observed_at,
            pending_request,
            last_request: state.request.clone(),
            rejection: state.rejection.clone(),
            rollback: state.rollback(),
            servers: status.server_starts.clone(),
            has_kms: config.has_kms(),
        }
    }

    /// Checks the stored status against the API server, because a restored etcd brings back the one of its time.
    ///
    /// The server's metrics are large. Unless `always`, they are read only for an idle manager.
    pub async fn confirm(&mut self, api: &Api, now: Timestamp, always: bool) {
        let servers = self.servers.as_deref().filter(|_| always || self.phase == Phase::Idle);
        if let Some(message) = verify_conditions(api, &mut self.conditions, servers, self.has_kms, now).await
            && self.phase == Phase::Idle
        {
            self.phase = Phase::Pending;
            self.message = message;
        }

        let is_reconciled = self
            .conditions
            .iter()
            .any(|condition| condition.kind == "Reconciled" && condition.status == "True");
        let is_trusted = is_reconciled && self.phase != Phase::Pending && self.is_current(now);
        if !is_trusted && let Some(kms) = &mut self.kms {
            kms.mark_unneeded_as_unknown();
        }
    }

    /// Whether the request was accepted and all work is done.
    pub fn finished(&self, request: &str) -> bool {
        self.last_request == request && self.rejection.is_none() && self.phase == Phase::Idle
    }

    /// Returns the ID of the request to wait for in place of `request`.
    /// That is a later rotation if it has replaced this one, and otherwise `request` itself.
    pub fn successor<'a>(&'a self, request: &'a str) -> &'a str {
        let rotates = |id: &str| matches!(Request::parse(id), Some(Request::Rotate | Request::Emergency));
        let latest = self.pending_request.as_deref().unwrap_or(&self.last_request);
        let is_replaced = request != self.last_request && rotates(request) && rotates(latest);
        if is_replaced { latest } else { request }
    }

    /// The request that the manager has not taken up yet.
    pub fn queued(&self) -> Option<Request> {
        Request::parse(self.pending_request.as_deref()?)
    }

    /// The revision of a rollback that is requested or under way.
    pub fn unfinished_rollback(&self) -> Option<u64> {
        match self.queued() {
            Some(Request::Rollback(revision)) => Some(revision),
            _ => self.rollback,
        }
    }

    /// Whether a manager has written the status in the last five minutes.
    pub fn is_current(&self, now: Timestamp) -> bool {
        is_recent(self.observed_at, now, STALE_AFTER)
    }

    /// Evaluates the conditions, the phase and the age of the status.
    pub fn verdict(&self, now: Timestamp) -> Verdict {
        let has = |status: &str| self.conditions.iter().any(|condition| condition.status == status);
        let health = match self.phase {
            _ if has("False") => Health::Failed,
            _ if has("Unknown") || !self.is_current(now) => Health::Unknown,
            Phase::Pending => Health::Pending,
            _ => Health::Healthy,
        };
        let activity = match self.phase {
            Phase::Idle | Phase::Blocked => Activity::Resting,
            Phase::Paused => Activity::Paused,
            _ => Activity::Rotating,
        };

        let mut warnings = self.warnings.clone();
        if !self.is_current(now) {
            warnings.push(
                "no manager has reported in the last 5 minutes; start one with: coffer keys run".to_owned(),
            );
        }
        Verdict { health, activity, warnings }
    }

    /// Previews the next rotation, or a rollback to a revision.
    pub fn preview(&self, rollback: Option<u64>) -> Preview {
        let joins_current_rotation = self.rollback.is_none() && self.queued() != Some(Request::Emergency);
        let revision = rollback
            .or(self.target_revision.filter(|_| joins_current_rotation))
            .unwrap_or(self.next_revision);
        let key = format!("key_{revision}");

        let mut prepared: Vec<String> = self.keys.iter().map(|key| key.name.clone()).collect();
        if !prepared.contains(&key) {
            prepared.insert(prepared.len().min(1), key.clone());
        }

        let mut others: Vec<&Key> = self.keys.iter().filter(|other| other.name != key).collect();
        let is_local = |key: &Key| key.revision.is_some() || !key.key_check_value.is_empty();
        others.sort_by_key(|other| std::cmp::Reverse((other.revision, is_local(other))));
        let expired = others.iter().enumerate().filter(|(newer, other)| {
            let is_older = other.revision < Some(revision);
            !is_local(other) || self.keep_revisions <= newer + usize::from(is_older)
        });

        let objects =
            self.keys.iter().map(|key| key.objects).sum::<Option<u64>>().filter(|_| !self.keys.is_empty());
        let approval = self.deterministic.as_ref().filter(|_| rollback.is_none());
        Preview {
            prepared,
            promoted: [&key].into_iter().chain(others.iter().map(|other| &other.name)).cloned().collect(),
            pruned: expired.map(|(_, other)| other.name.clone()).collect(),
            key,
            approval: approval.map(|pairing| pairing.activation_policy),
            resources: self.resources.clone(),
            objects,
            migration_seconds: objects.map(|objects| objects.div_ceil(self.migration.rate.into())),
            nodes: self.nodes.clone(),
        }
    }
}

fn pairing(config: &Config, strategy: Option<Strategy>) -> Option<Pairing> {
    let settings = config.spec.derivation()?;
    let state = &config.status.rotation;
    let delay = match strategy {
        Some(Strategy::Deterministic(Approval::Timed(delay))) => Some(delay),
        _ => None,
    };
    let unapproved = state.target.as_ref().filter(|target| !target.approved);

    Some(Pairing {
        group: settings.group.clone(),
        dimension: settings.dimension.clone(),
        root_secret: settings.root_secret().to_owned(),
        root_check_value: config.status.keyring.root_check_value.clone(),
        activation_policy: settings.activation_policy(),
        approval_delay: delay.map(|_| settings.approval_delay.clone()),
        approval_at: unapproved.and_then(|target| target.added_at?.checked_add(delay?).ok()),
        preparation: state.preparation_millis.map(format_millis),
    })
}

pub(super) fn escrow_recipients(config: &Config) -> Vec<String> {
    let reports = config.nodes();
    distinct(reports.iter().flat_map(|(_, report)| &report.escrow).flat_map(|escrow| &escrow.recipients))
}

/// The keys that would be lost with the nodes: they have no encrypted copy in etcd, cannot be derived, and were not
/// exported.
pub(super) fn unsaved<'a>(config: &Config, status: &'a Status) -> Vec<&'a NodeKey> {
    let exported: Vec<String> =
        serde_json::from_str(annotation(&config.object, EXPORTED)).unwrap_or_default();
    status.unescrowed.iter().filter(|held| !exported.contains(&held.key.check_value)).collect()
}

/// Returns a warning and a remedy if some keys exist only on the nodes, so that backups would be unreadable without
/// them.
pub(super) fn backup_risk(config: &Config) -> Option<(String, String)> {
    let unsaved = unsaved(config, &config.status);
    let node = &unsaved.first()?.node;

    let keys: Vec<KeyId> = unsaved.iter().map(|held| held.key.clone()).collect();
    let (named, rest) = keys.split_at(keys.len().min(NAMED_KEYS));
    let more = if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };

    let all_agents_escrow = config.nodes().iter().all(|(_, report)| report.escrow.is_some());
    let escrow = if all_agents_escrow {
        "let the manager write the escrow to etcd"
    } else {
        "give each agent, or coffer up, an --escrow-recipient"
    };
    Some((
        format!("only the nodes have {}{more}, which backups may need", names(named)),
        format!("{escrow}, or run coffer keys export on node {node}"),
    ))
}

fn nodes(config: &Config) -> Vec<Node> {
    let absent = NodeStatus { message: "no agent has reported".to_owned(), ..NodeStatus::default() };
    let missing = config.status.missing_nodes.iter().map(|name| (name.clone(), absent.clone()));
    let describe = |(name, report): (String, NodeStatus)| {
        let is_behind = report.loaded_generation != Some(config.status.rotation.plan.generation);
        let NodeStatus { state, revision, config_hash, loaded_hash, message, .. } = report;
        let state = if is_behind && state == DeployState::Success { DeployState::Processing } else { state };
        Node { name, state, revision, config_hash, loaded_hash, message }
    };
    config.nodes().into_iter().chain(missing).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::spec::Spec;
    use super::super::status::Status;
    use super::*;

    #[test]
    fn only_a_healthy_rotation_explains_an_audit_and_only_its_readable_values() {
        let now = Timestamp::UNIX_EPOCH;
        for (phase, condition, problem, expected) in [
            (Phase::Migrating, "True", None, true),
            (Phase::Promoting, "True", Some(audit::Problem::Plaintext), true),
            (Phase::Migrating, "True", Some(audit::Problem::Misplaced), false),
            (Phase::Migrating, "False", None, false),
            (Phase::Paused, "True", None, false),
            (Phase::Idle, "True", None, false),
        ] {
            let conditions = vec![Condition { status: condition.to_owned(), ..Condition::default() }];
            let status = Status { phase, conditions, observed_at: Some(now), ..Status::default() };
            let config = Config { object: json!({}), spec: Spec::default(), status };
            let findings = Vec::from_iter(problem.map(|problem| {
                json!({"etcdKey": "", "problem": problem, "resource": "", "name": "", "provider": "", "key": "", "reason": ""})
            }));
            let found =
                json!({"revision": 1, "opened": true, "clean": false, "copies": [], "findings": findings});
            let found = audit::Report::deserialize(found).expect("a report");

            let verdict = Report::of(&config, &config.status).verdict(now);
            assert_eq!(verdict.explains(&found), expected, "{phase:?} {condition} {problem:?}");
        }
    }

    #[test]
    fn a_garbled_request_or_report_does_not_hide_the_rest() {
        for request in ["", "--", "rollback/x/1"] {
            let reports = json!({
                "a": {"state": "Success", "loadedGeneration": 0},
                "b": {"state": "Success", "loadedGeneration": 0, "rules": "garbled"},
            });
            let object = json!({
                "metadata": {"annotations": {"coffer.dev/request": request}},
                "status": {"deployStatus": reports},
            });
            let config = Config { object, spec: Spec::default(), status: Status::default() };
            let report = Report::of(&config, &config.status);
            let states: Vec<DeployState> = report.nodes.iter().map(|node| node.state).collect();
            assert_eq!(states, [DeployState::Success, DeployState::Processing]);
            assert_eq!(report.pending_request, None);
        }
    }
}
