//! The verdict on one Secret from the lists alone, as a row of a [`Listing`]. Pure.
//!
//! - An expired JWT or kubeconfig is a problem, but holds no wait.
//! - A certificate whose whole lifetime is within `--expires-within` counts only in its last quarter.
//! - A missing Secret is no problem if only a workload without replicas names it, or if it is a pull Secret and no pull
//!   has failed.
//! - No history is read, so a pod that is older than a write is only possibly stale, unless the record of restarts has
//!   compared its values.
//! - A mirror is possibly stale if a key of its source may have changed after the mirror's. That needs the source in
//!   the same listing.
//! - In a Secret that an ExternalSecret merges into, a removed key that the spec names is noticed. Any other change may
//!   be another writer's, so the row only says that the values were not checked.

mod pods;

use std::collections::{BTreeMap, BTreeSet};

use coffer_inventory::cluster::Inventory;
use coffer_inventory::consumers::{Consumer, Evaluator};
use coffer_inventory::external::External;
use coffer_inventory::input::InputKind;
use coffer_inventory::list::Search;
use coffer_inventory::references::{Referrer, Usage};
use coffer_inventory::secret::lifetimes::{Basis, Companion};
use coffer_inventory::secret::{self, Outline, Timeline};
use coffer_inventory::text;
use coffer_inventory::verdict::Verdict;
use coffer_model::annotations::login;
use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_model::{ObjectRef, rotation_status};
use coffer_runtime::api::{ObjectKey, PODS};
use serde::Serialize;

use super::age::Age;
use crate::evaluate::judge;
use crate::evaluate::problem::{Problem, ProblemKind};
use crate::evaluate::under_way::{self, UnderWay};
use crate::output::finding::{self, Finding, FindingKind, Severity};
use crate::output::standing::Standing;
use crate::search::copies::lag::Lag;
use crate::search::holders::unchecked::{self, UncheckedHolder};
use crate::search::options::Options;
use crate::search::vacancy::{self, Vacancy};

/// The most characters of a failed sync's message that a row shows. The report on one Secret has the whole message.
const MAX_CAUSE: usize = 300;

/// The types of Secrets that are used without being named by an object.
const SELF_CONTAINED: [&str; 3] =
    ["helm.sh/release.v1", "kubernetes.io/service-account-token", "bootstrap.kubernetes.io/token"];

/// Every Secret of a cluster or namespace.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Listing {
    /// The worst verdict.
    pub verdict: Verdict,
    /// The result in one line.
    pub summary: String,
    /// The start of `summary`, without the parts that were not checked.
    #[serde(skip)]
    pub result: String,
    /// The parts that were not checked.
    pub not_checked: Vec<String>,
    /// The list requests that the listing is based on, with their results.
    pub searched: Vec<Search>,
    /// The Secrets that exist or are referenced, by namespace and name.
    pub secrets: Vec<ListedSecret>,
}

/// One Secret in a [`Listing`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedSecret {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its `type`, or "".
    pub secret_type: String,
    /// Whether it exists.
    pub exists: bool,
    /// The verdict on its consumers, references, sync and certificate.
    pub verdict: Verdict,
    /// Whether the verdict is proven. It is false for "possibly stale" and unknown.
    pub certain: bool,
    /// The number of pods that use it.
    pub pods: usize,
    /// The number of its pods that are stale, possibly stale or failing, or lack a key.
    pub stale_pods: usize,
    /// The number of its pods that are undetermined or not ready.
    pub unknown_pods: usize,
    /// The number of references to the Secret by objects other than pods.
    pub references: usize,
    /// The state of its sync: `synced`, `failed`, `overdue`, `outdated` or `edited`, or "" without an ExternalSecret.
    pub sync: &'static str,
    /// The expiry of the certificate in `tls.crt`, or "".
    pub certificate_expires: String,
    /// What needs attention, with short messages.
    #[serde(flatten, serialize_with = "finding::serialize_for_row")]
    pub findings: Vec<Finding>,
    /// The time of its creation in RFC 3339, or "".
    pub created: String,
    /// The latest time at which a key can have changed, in RFC 3339, or "".
    pub changed: String,
    /// `KIND/NAME` of the object that manages it, or "".
    pub owner: String,
    /// Whether the Secret or one of its keys is required and does not exist.
    pub missing: bool,
    /// How many of `stale_pods` are failing, whichever value they hold.
    pub failing_pods: usize,
    /// How many of the pods with an unknown verdict (`unknown_pods`) are not ready.
    pub unready_pods: usize,
    /// The objects that may hold its value, and that trace cannot evaluate.
    pub unchecked_holders: Vec<UncheckedHolder>,
    /// When its first credential expires, in RFC 3339, or "".
    pub credential_expires: String,
    /// Its unfinished rotations and restarts.
    pub under_way: Vec<UnderWay>,
    /// The Secret's latest rotation, even if that has finished.
    pub rotation: Option<Box<ListedRotation>>,
    /// How many of `stale_pods` are only older than a write that may have changed nothing.
    pub possibly_stale_pods: usize,
    /// How many of `stale_pods` a restart is about to replace.
    pub restarting_pods: usize,
    /// How many of the pods with an unknown verdict (`unknown_pods`) only wait for the kubelet to update their
    /// mounted files, because the Secret has just changed.
    pub updating_pods: usize,
    /// The number of current pods with a program that has started before its mounted file was updated.
    pub file_updated_pods: usize,
    /// The problems that a person has to inspect, with causes before their effects.
    pub problems: Vec<Problem>,
    /// The age of the Secret's oldest credential, or `None` if no key has a date.
    pub age: Option<Age>,
    /// Whether a person has to act.
    pub standing: Standing,
}

/// The rotation of a [`ListedSecret`].
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ListedRotation {
    /// The first stage that has not ended.
    pub stage: Stage,
    /// Whether the rotation needs a person.
    pub stuck: bool,
    /// The number of the current generation. The first has replaced nothing.
    pub generation: u64,
    /// When the Secret got that generation, in RFC 3339.
    pub delivered: String,
}

impl ListedRotation {
    fn of(rotation: &Rotation) -> Option<Self> {
        let current = rotation.current()?;
        Some(Self {
            stage: rotation.stage,
            stuck: rotation_status::Verdict::of(rotation).needs_person(),
            generation: current.number,
            delivered: text::time(current.delivered.as_second()),
        })
    }
}

/// What is known about a listed Secret apart from the listed objects: from its companions, the record of restarts and
/// reads in containers.
#[derive(Default)]
pub(crate) struct Records {
    pub(crate) under_way: Vec<UnderWay>,
    rotation: Option<ListedRotation>,
    /// For each workload that is queued for a restart, whether that is in progress or needs a person. Only the monitor
    /// fills it, because it does not request the status of restarts.
    pub(crate) queued: BTreeMap<ObjectRef, Standing>,
    /// The first expiry of a lease that is renewed.
    pub(crate) expires: Option<i64>,
    /// When a rotation created the Secret's current values, and how that is known.
    pub(crate) rotated: Option<(i64, Basis)>,
    /// When the operator will issue the next credential.
    pub(crate) next: Option<i64>,
    /// The verdicts that `--verify` has read in containers, by the index of the pod's use of the Secret.
    pub(crate) verified: BTreeMap<usize, Consumer>,
}

impl Records {
    pub(crate) fn add(&mut self, companion: &Companion, options: &Options) {
        self.under_way.extend(UnderWay::rotation(companion, options));
        let rotations = self.rotation.take().into_iter().chain(ListedRotation::of(&companion.rotation));
        self.rotation = rotations.min_by_key(|it| (!it.stuck, it.stage));
        self.expires = self.expires.into_iter().chain(companion.expires).min();
        self.rotated = self.rotated.into_iter().chain(companion.created).min_by_key(|(time, _)| *time);
        self.next = self.next.into_iter().chain(companion.rotation.next.map(|it| it.as_second())).min();
    }

    /// Whether a rotation needs a person.
    pub(crate) fn is_stuck(&self) -> bool {
        self.rotation.as_ref().is_some_and(|it| it.stuck)
    }
}

/// Evaluates the Secret `key` into a row of the list of all Secrets. `secret` describes it without its values, and is
/// `None` if it does not exist. `records` has its rotations and restarts, and `inventory` the objects that use it.
pub(crate) fn row(
    inventory: &Inventory,
    options: &Options,
    key: &ObjectKey,
    secret: Option<&Outline>,
    records: &Records,
) -> ListedSecret {
    // Start with a row that is current. The timeline says when each key has changed.
    let timeline = secret.map(|secret| &secret.timeline);
    let references = inventory.references(key, timeline);
    let mut listed = ListedSecret {
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        secret_type: secret.map(|secret| secret.secret_type.clone()).unwrap_or_default(),
        exists: secret.is_some(),
        verdict: Verdict::Current,
        certain: true,
        references: references.len(),
        created: timeline.map(|it| text::time(it.created)).unwrap_or_default(),
        changed: timeline.and_then(|it| it.last_change()).map(text::time).unwrap_or_default(),
        owner: secret.map(|secret| secret.owner.clone()).unwrap_or_default(),
        under_way: records.under_way.clone(),
        rotation: records.rotation.clone().map(Box::new),
        standing: Standing::Current,
        ..ListedSecret::default()
    };

    // Each check adds findings, which can only make the verdict worse. The first ones cover the rotations and restarts
    // under way, the ExternalSecrets that write the Secret, and the PushSecrets that read it.
    listed.check_changes(records, options);
    let sync = listed.check_sync(inventory, key, secret);
    listed.sync = sync.map_or("", SyncState::name);
    if let Some(timeline) = timeline {
        listed.check_pushes(&references, timeline, inventory);
    }

    // Check the users of the Secret. The evaluator decides which value each pod has.
    let evaluator = Evaluator::new(inventory, options.for_consumers(), key, timeline);
    // Vacancies are workloads that should have pods with the Secret and lack them.
    let vacancies = vacancy::find(InputKind::Secret, &key.name, timeline, inventory, &references);
    listed.check_missing(references, &evaluator, timeline, sync.is_some());
    // These pods are from an earlier template of such a workload.
    let behind = BTreeSet::from_iter(vacancies.iter().flat_map(|it| &it.behind).map(|pod| pod.name.as_str()));
    listed.check_pods(&evaluator, behind, records, inventory, options);
    listed.check_vacancies(&vacancies, records);

    // Check the expiry of certificates and credentials. `note` adds a finding's text and verdict to the row, and
    // `report` adds a problem for a person to inspect.
    if let Some(secret) = secret {
        listed.check_certificate(secret, inventory, options);
    }
    let credential_expiry =
        secret.and_then(|secret| secret.credential_expiry).into_iter().chain(records.expires).min();
    listed.credential_expires = credential_expiry.map(text::time).unwrap_or_default();
    if let Some(finding) = credential_expiry.and_then(|it| judge::credential(it, inventory)) {
        listed.add(finding);
        listed.report(ProblemKind::Expired, None, credential_expiry);
    }
    let stated = secret.and_then(|secret| secret.token_expiry).filter(|_| credential_expiry.is_none());
    if let Some(finding) = stated.and_then(|it| judge::token(it, inventory, options)) {
        listed.add(finding);
        listed.report(ProblemKind::Expired, None, stated);
    }

    if secret.is_some_and(|secret| secret.deleting) {
        listed.note(Severity::Problem, "being deleted");
        listed.report(ProblemKind::Deleting, None, None);
    }
    if inventory.failure(&PODS).is_some() {
        listed.note(Severity::Undetermined, "pods cannot be listed");
    }
    listed
}

impl ListedSecret {
    /// Whether an ExternalSecret writes the Secret, and has no problem.
    pub fn is_synced(&self) -> bool {
        self.sync == SyncState::Synced.name()
    }

    /// Notes the possible holders that nobody has acknowledged, or that nothing refers to the Secret. Call it for an
    /// existing Secret after the search for references.
    pub(crate) fn note_holders(&mut self, inventory: &Inventory, options: &Options) {
        let unacknowledged = self.unchecked_holders.iter().filter(|it| !it.acknowledged);
        if let Some(phrase) = unchecked::phrase(unacknowledged.map(|it| it.name(&self.namespace))) {
            let severity = if options.mode().waits() { Severity::Undetermined } else { Severity::Warning };
            self.note(severity, format!("not checked: {phrase}"));
        }

        if inventory.failure(&PODS).is_none()
            && self.pods + self.references == 0
            && !SELF_CONTAINED.contains(&self.secret_type.as_str())
        {
            self.note(Severity::Warning, "no reference found");
        }
    }
}

/// The state of the ExternalSecrets that write a Secret.
#[derive(Clone, Copy)]
enum SyncState {
    Synced,
    Failed,
    Overdue,
    Outdated,
    Edited,
}

impl SyncState {
    fn problem(self) -> ProblemKind {
        match self {
            Self::Failed => ProblemKind::SyncFailed,
            Self::Edited => ProblemKind::Edited,
            _ => ProblemKind::SyncOverdue,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Synced => "synced",
            Self::Failed => "failed",
            Self::Overdue => "overdue",
            Self::Outdated => "outdated",
            Self::Edited => "edited",
        }
    }
}

impl ListedSecret {
    /// Adds a finding whose urgency follows from its `severity`.
    fn note(&mut self, severity: Severity, message: impl Into<String>) {
        self.add(Finding::new(severity, FindingKind::Other, message));
    }

    /// Adds a finding that describes the problem of `object`.
    fn note_about(&mut self, object: &ObjectRef, severity: Severity, message: String) {
        self.add(Finding::new(severity, FindingKind::Object(object.clone()), message));
    }

    /// Adds a finding. Only one that is undetermined or possibly stale leaves the row's verdict unproven.
    fn add(&mut self, finding: Finding) {
        let certain =
            finding.severity != Severity::Undetermined && finding.standing != Standing::PossiblyStale;
        self.add_with_certainty(finding, certain);
    }

    /// Adds a finding. The row's verdict and standing can only get worse by it.
    fn add_with_certainty(&mut self, finding: Finding, certain: bool) {
        (_, self.certain) = (self.verdict, self.certain).max((finding.severity.into(), certain));
        self.findings.push(finding);
        (self.verdict, self.standing) = finding::conclusion(&self.findings);
    }

    fn report(&mut self, kind: ProblemKind, subject: Option<&ObjectRef>, since: Option<i64>) {
        self.problems.push(Problem::new(kind, subject, since));
    }

    /// Keeps the first problem of each object, and gives each problem its command. Call it after all checks.
    pub(crate) fn advise(&mut self, options: &Options) {
        let standing = self.standing;
        if Standing::Unknown <= standing && self.problems.iter().all(|it| it.kind == ProblemKind::FileUpdated)
        {
            let kind = match standing {
                Standing::PossiblyStale => ProblemKind::PossiblyStale,
                _ => ProblemKind::Unverified,
            };
            self.report(kind, None, None);
        }

        self.problems.sort_by(|a, b| (a.kind, &a.object).cmp(&(b.kind, &b.object)));
        let mut named = BTreeSet::new();
        self.problems.retain(|it| it.object.is_empty() || named.insert(it.object.clone()));

        let is_changing = self.under_way.iter().any(UnderWay::is_unfinished);
        let may_restart = !is_changing && self.problems.iter().all(|it| ProblemKind::Stale <= it.kind);
        let secret = ObjectKey::new(&self.namespace, &self.name);
        for problem in &mut self.problems {
            problem.advise(&secret, may_restart, options);
        }
    }

    /// Notes the rotations and restarts under way. One that needs a person makes the row stale, unless the trace is
    /// waiting for the old value to go out of use.
    fn check_changes(&mut self, records: &Records, options: &Options) {
        for change in &records.under_way {
            self.problems.extend(change.problem.clone());

            let is_stuck = change.standing == Standing::Stale;
            let severity =
                if is_stuck && !options.mode().waits() { Severity::Problem } else { Severity::Warning };
            let kind = if is_stuck { FindingKind::StuckChange } else { FindingKind::Other };
            self.add_with_certainty(
                Finding { standing: change.standing, ..Finding::new(severity, kind, change.kind.label()) },
                true,
            );
        }
    }

    /// Notes the PushSecrets of an existing Secret that have failed, are overdue, or may have missed its last change.
    fn check_pushes(&mut self, references: &[Referrer<'_>], timeline: &Timeline, inventory: &Inventory) {
        for referrer in references.iter().filter(|it| !it.is_former) {
            let Usage::Pushed(push) = referrer.usage else { continue };
            let object = referrer.object;

            if push.failed {
                self.note_push_problem(object, SyncState::Failed, "failed to push it");
            } else if push.is_overdue(inventory.now) {
                self.note_push_problem(object, SyncState::Overdue, "is overdue");
            } else if push.may_be_behind(timeline) {
                self.mark_outdated();
                let finding = format!("{object} has no interval, and may not have pushed the last change");
                self.note(Severity::Undetermined, finding);
            }
        }
    }

    fn note_push_problem(&mut self, pusher: &ObjectRef, state: SyncState, problem: &str) {
        if self.sync != SyncState::Failed.name() {
            self.sync = state.name();
        }
        self.note_about(pusher, Severity::Problem, format!("{pusher} {problem}"));
        self.report(state.problem(), Some(pusher), None);
    }

    /// Sets the state of the sync to outdated, unless it has another problem already.
    fn mark_outdated(&mut self) {
        if ["", SyncState::Synced.name()].contains(&self.sync) {
            self.sync = SyncState::Outdated.name();
        }
    }

    /// Notes the workloads that lack pods with the Secret. That is no problem while they are being restarted.
    fn check_vacancies(&mut self, vacancies: &[Vacancy<'_>], records: &Records) {
        for vacancy in vacancies {
            let kind = FindingKind::Object(vacancy.workload.clone());
            let mut finding = Finding::new(Severity::Undetermined, kind, vacancy.to_string());
            if under_way::restart_of(&records.under_way, vacancy.workload) == Some(Standing::InProgress) {
                finding.standing = Standing::InProgress;
            } else {
                self.report(ProblemKind::Unverified, Some(vacancy.workload), None);
            }
            self.add(finding);
        }
    }

    /// Notes a certificate that has expired or expires soon. One that still awaits its regular renewal is no problem.
    fn check_certificate(&mut self, secret: &Outline, inventory: &Inventory, options: &Options) {
        let Some(expiry) = secret.certificate_expiry else { return };
        self.certificate_expires = text::time(expiry);

        let Some(finding) = judge::certificate(expiry, inventory, options) else { return };
        let has_expired = finding.kind == FindingKind::ExpiredCertificate;
        self.add(finding);
        if has_expired {
            self.report(ProblemKind::Expired, None, Some(expiry));
        } else if !secret.awaits_renewal(inventory.now, options.expiry_warning) {
            self.report(ProblemKind::Expiring, None, None);
        }
    }

    /// Notes the objects that lack the Secret or a key. Only those that need it now affect the verdict. `evaluator` has
    /// the uses by pods, `references` those by other objects, and `has_writer` says whether an ExternalSecret should
    /// write the Secret.
    fn check_missing(
        &mut self,
        references: Vec<Referrer<'_>>,
        evaluator: &Evaluator<'_, '_>,
        timeline: Option<&Timeline>,
        has_writer: bool,
    ) {
        // Collect each object with `what` it is missing, and `report` a problem for those that need it.
        let mut needed = BTreeSet::new();
        let mut unneeded = BTreeSet::new();
        for (pod, usage) in
            evaluator.uses.iter().filter(|(pod, usage)| !pod.finished && pods::needs(pod, usage))
        {
            let Some(what) = usage.required().and_then(|keys| secret::missing(usage.from, timeline, &keys))
            else {
                continue;
            };
            needed.insert((&pod.workload, what));
            let since = pod.readiness_changed.filter(|_| pod.health.is_down());
            self.report(ProblemKind::Missing, Some(&pod.workload), since);
        }
        for referrer in references {
            let Some(what) = referrer.missing.clone() else { continue };
            if referrer.can_do_without() {
                unneeded.insert((referrer.object, what));
            } else {
                needed.insert((referrer.object, what));
                self.report(ProblemKind::Missing, Some(referrer.object), None);
            }
        }

        // Add one finding, for the most serious case. Without a `timeline`, the Secret does not exist, which is a
        // problem if an ExternalSecret should write it.
        self.missing = !needed.is_empty() || timeline.is_none() && has_writer;
        if let Some((object, what)) = needed.pop_first() {
            let more =
                if needed.is_empty() { String::new() } else { format!(" (and {} more)", needed.len()) };
            self.note_about(object, Severity::Problem, format!("{object} is missing {what}{more}"));
        } else if self.missing {
            self.note(Severity::Problem, "the Secret does not exist");
            if self.problems.is_empty() {
                self.report(ProblemKind::Missing, None, None);
            }
        } else if let Some((object, what)) = unneeded.first() {
            self.note_about(
                object,
                Severity::Warning,
                format!("{object} is missing {what}, which no pod needs now"),
            );
        } else if timeline.is_none() {
            self.note(Severity::Warning, "does not exist");
        }
    }

    /// Notes the problems of the ExternalSecrets that write the Secret, and returns their state. `None` if there is
    /// none.
    fn check_sync(
        &mut self,
        inventory: &Inventory,
        key: &ObjectKey,
        secret: Option<&Outline>,
    ) -> Option<SyncState> {
        let mut sync = None;
        for external in inventory.writers(key) {
            let source = &external.source;
            // Only the first problem that applies counts. `note` and its variants add a finding's text and verdict to
            // the row, and `report` adds a problem for a person to inspect.
            let problems = [
                (!source.ready, SyncState::Failed, "failed to sync"),
                (external.is_overdue(inventory.now), SyncState::Overdue, "is overdue"),
                (source.outdated, SyncState::Outdated, "was changed after its last sync"),
                (external.is_frozen(), SyncState::Outdated, "has other values than its immutable Secret"),
                (external.was_edited(secret), SyncState::Edited, "wrote other data"),
            ];
            match problems.into_iter().find(|(applies, ..)| *applies) {
                // The operator postpones the delivery, for a `deliveryDelay` or until a rotation ends.
                Some(_) if [login::WAITING, login::DELAYED].contains(&source.reason.as_str()) => {
                    sync = Some(SyncState::Outdated);
                    let finding = format!("{} waits to deliver", external.object);
                    self.add(Finding {
                        standing: Standing::InProgress,
                        ..Finding::new(Severity::Problem, FindingKind::Other, finding)
                    });
                }
                Some((_, SyncState::Failed, problem)) => {
                    sync = Some(SyncState::Failed);
                    self.note_failed_sync(external, problem);
                }
                Some((_, state, problem)) => {
                    sync = Some(state);
                    self.note_about(
                        &external.object,
                        Severity::Problem,
                        format!("{} {problem}", external.object),
                    );
                    let since = match state {
                        SyncState::Edited => secret.and_then(|it| it.written),
                        _ => external.refreshed(),
                    };
                    self.report(state.problem(), Some(&external.object), since);
                }
                // No problem is known, but in a Secret with several writers an edit can look like another one's write.
                None => {
                    sync = sync.or(Some(SyncState::Synced));
                    if external.may_hide_edit(secret) {
                        let finding = format!(
                            "changed since {} merged into it; its values were not checked",
                            external.object
                        );
                        self.note(Severity::Warning, finding);
                    }
                }
            }
        }

        // No ExternalSecret was found, but the Secret has an operator's hash of its data, which is when `edited` is
        // set.
        if sync.is_none() && secret.is_some_and(|secret| secret.edited.is_some()) {
            self.note(Severity::Undetermined, "its ExternalSecret is gone or cannot be listed");
        }
        sync
    }

    fn note_failed_sync(&mut self, external: &External, problem: &str) {
        let cause = match external.source.message.as_str() {
            "" if external.has_no_status() => "no operator has written its status".to_owned(),
            "" => external.source.reason.clone(),
            message => match message.char_indices().nth(MAX_CAUSE) {
                Some((end, _)) => format!("{}…", &message[..end]),
                None => message.to_owned(),
            },
        };
        self.note_about(
            &external.object,
            Severity::Problem,
            format!("{} {problem}: {cause}", external.object),
        );

        let mut problem =
            Problem::new(ProblemKind::SyncFailed, Some(&external.object), external.failing_since());
        problem.cause = cause;
        self.problems.push(problem);
    }

    /// Notes that the Secret is a mirror that may be behind its source.
    pub(crate) fn note_lag(&mut self, lag: &Lag) {
        self.mark_outdated();
        match lag {
            Lag::Older(source) => {
                let finding = format!("it mirrors {source}, which may have changed since");
                self.add(Finding {
                    standing: Standing::PossiblyStale,
                    ..Finding::new(Severity::Problem, FindingKind::Other, finding)
                });
            }
            Lag::Orphaned(source) => {
                self.note(Severity::Undetermined, format!("it mirrors {source}, which does not exist"))
            }
        }
    }
}
