//! Derives the remaining steps from the observed state. Everything here is pure.

use coffer_store::kv::Revision;

use super::Stopped;
use super::step::Step;
use crate::rotation::role::Role;
use crate::sync::promotion::Promotion;

/// The advice for two sites that are both marked as Standby.
const TWO_STANDBYS: &str = "if a failover was interrupted, repeat it with the sites in the same order; otherwise, \
    promote the site with the newer data with `coffer sync failover --active-lost --force`. \
    If one site was restored from a snapshot, the other has the newer data";

/// The state of one site as its API server shows it, from which a pairing or a failover derives its steps.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// The UID of the `kube-system` namespace, which identifies the cluster.
    pub(super) uid: String,
    pub(super) marker: Option<Marker>,
    pub(super) promotion: Option<Promotion>,
    /// The state of key rotation; `None` if it is not set up.
    pub(super) rotation: Option<Rotation>,
    pub(super) fence: Fence,
    /// Whether the admission policy that keeps a Standby from running Jobs is in effect.
    pub(super) fenced: bool,
    /// Whether a replicator holds its Lease on this site, and so writes to it.
    pub(super) replicating: bool,
}

/// Whether a site stores this release's fence: the admission policy that keeps a Standby from running Jobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Fence {
    #[default]
    Stored,
    /// The admission policy or its binding is absent, or of another version.
    Outdated,
    /// The server does not have admission policies.
    Unsupported,
}

/// The ConfigMap that makes a site a Standby, with the progress that a pairing or a failover records in its
/// annotations.
#[derive(Debug, Clone, Default)]
pub(super) struct Marker {
    pub(super) uid: String,
    /// The UID of the Active with which a pairing has begun and not finished.
    pub(super) pairing: Option<String>,
    /// After this site has given up the Active role in a planned failover: the UID of its successor, and the revision
    /// of this site's data that the successor had.
    pub(super) handover: Option<(String, Revision)>,
}

/// The state of a site's key rotation, from the report of its manager.
#[derive(Debug, Clone, Default)]
pub(super) struct Rotation {
    /// The replication group and dimension from which keys are derived; `None` with random keys.
    pub(super) lineage: Option<(String, String)>,
    pub(super) paused: bool,
    pub(super) has_manager: bool,
    pub(super) has_agents: bool,
    /// The role with which the manager last ran.
    pub(super) role: Option<Role>,
    /// Whether the site has a write key of its own, and is not moving to another.
    pub(super) settled: bool,
}

/// What the etcd of both sites proves about earlier replication between them.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Past {
    /// Whether the Standby is a proven replica of this Active.
    pub(super) established: bool,
    /// Whether the last replication between the sites went from the Standby to the Active.
    pub(super) reversed: bool,
    /// Whether the Active has ever been a replica of the Standby.
    pub(super) returning: bool,
    /// Whether the Standby has been promoted to Active since it last received data.
    pub(super) promoted: bool,
    /// Whether a full copy that may delete keys which only the Standby has is unfinished.
    pub(super) pruning: bool,
    /// Whether the Standby has a record of earlier replication that does not apply to this Active.
    pub(super) rejected: bool,
    /// The Standby's revision of its checkpoint; 0 if it has never been a replica.
    pub(super) copied_at: Revision,
}

/// What `coffer sync pair` needs to choose its steps, besides the state of each site's API server.
#[derive(Debug, Clone, Default)]
pub(super) struct PairState {
    pub(super) past: Past,
    /// Whether the Standby has nothing but what a new cluster has.
    pub(super) empty: bool,
    /// The value of `--group`, which names the sites that derive the same keys.
    pub(super) group: Option<String>,
    /// The value of `--demote`, with which the user confirms that a cluster in use may become the Standby.
    pub(super) confirmation: Option<String>,
    /// Whether the sites share keys that Coffer does not manage.
    pub(super) unmanaged: bool,
    pub(super) lacks_root_file: bool,
    /// The sites that lack the Secret with the root, from which both derive their keys.
    pub(super) lacks_root: Vec<Role>,
    /// Whether the Active's key rotation is still paused by a failover that was not completed.
    pub(super) abandoned_pause: bool,
    /// Whether this run has compared the sites and found them consistent.
    pub(super) verified: bool,
}

/// What a failover knows about the Active.
pub(super) enum ActiveSite<'a> {
    /// The Active is reachable, and becomes a Standby.
    Planned {
        active: &'a Facts,
        past: Past,
        /// The Active's revision at which this run found the sites consistent, before it marked the Active as a
        /// Standby.
        compared: Option<Revision>,
        /// Whether this run has confirmed, after marking the Active as a Standby, that the other site has its last
        /// changes.
        confirmed: bool,
        /// Whether the Active has Jobs or CronJobs that are neither replicated nor ignored.
        lacks_jobs: bool,
    },
    /// The user has declared the Active lost, and it is left as it is.
    Lost { response: Response, forced: bool },
}

/// How an Active that the user has declared lost responds to a request for its marker ConfigMap. A failover without
/// `--force` continues only if there is no response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// The request timed out, or failed on the way or in the server.
    None,
    /// The site responds and has no marker, so it still acts as the Active.
    AsActive,
    /// The site responds, but not as an Active: it is marked as a Standby, or rejects the request, as with status 403.
    Other,
}

impl Facts {
    pub(super) fn is_pairing_with(&self, active: &Self) -> bool {
        self.marker.as_ref().is_some_and(|marker| marker.pairing.as_ref() == Some(&active.uid))
    }

    /// If a planned failover has passed this site's Active role to `successor`, returns the revision of this site's
    /// data that `successor` was proven to have.
    pub(super) fn handover_to(&self, successor: &Self) -> Option<Revision> {
        let (uid, revision) = self.marker.as_ref()?.handover.as_ref()?;
        (*uid == successor.uid).then_some(*revision)
    }
}

impl Past {
    /// Whether a former Active is about to become, or is becoming, the Standby of its successor. Once that copy has
    /// stored a checkpoint, only the unfinished pairing shows it.
    pub(super) fn is_failback(self, active: &Facts, standby: &Facts) -> bool {
        self.reversed || (self.returning && standby.is_pairing_with(active))
    }
}

/// The proof that a site may become a Standby. It holds the reason, as a clause of the printed step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Demotable(&'static str);

/// The proof that a Standby may be promoted. It holds the UID of the marker ConfigMap, whose deletion promotes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Promotable(String);

impl Demotable {
    pub(super) fn reason(&self) -> &'static str {
        self.0
    }

    fn prove(active: &Facts, standby: &Facts, state: &PairState) -> Result<Self, Stopped> {
        // The name for `--demote` changes with each checkpoint, so an old command confirms nothing after a failover.
        let name = format!("{}@{}", standby.uid, state.past.copied_at);
        let promoted = standby.promotion.is_some() || state.past.copied_at != 0;
        let is_ours = !state.past.rejected || state.past.reversed || standby.is_pairing_with(active);

        let cause = match &standby.marker {
            Some(_) if is_ours => return Ok(Self("which has the marker already")),
            _ if state.confirmation.as_ref() == Some(&name) => return Ok(Self("as confirmed")),
            Some(_) => {
                return Err(Stopped::refused(
                    "the Standby's copy is not of this Active as it is now, and may be the only one",
                    format!(
                        "if the Active was rebuilt or restored, promote the Standby with \
                         `coffer sync failover --active-lost --force`, and pair with the sites swapped; \
                         if the Standby's data may be replaced, add --demote {name}"
                    ),
                ));
            }
            None if state.past.reversed => return Ok(Self("from which the Active took over")),
            None if promoted => "has been promoted",
            None if standby.rotation.as_ref().is_some_and(|rotation| rotation.role.is_some()) => {
                "manages keys of its own"
            }
            None if state.empty => return Ok(Self("which is empty")),
            None => "has data of its own",
        };
        Err(Stopped::refused(
            format!("the cluster given as the Standby {cause}"),
            format!("check that the sites are not swapped; if its data may be replaced, add --demote {name}"),
        ))
    }
}

impl Promotable {
    pub(super) fn marker(&self) -> &str {
        &self.0
    }
}

/// Fails unless the two sites are known to be different clusters.
pub(super) fn distinct(active: &Facts, standby: &Facts) -> Result<(), Stopped> {
    if active.uid == standby.uid || active.uid.is_empty() || standby.uid.is_empty() {
        let advice = "select the Standby with --kubeconfig, and the Active with --source-kubeconfig";
        return Err(Stopped::refused("the kubeconfigs do not name two different clusters", advice));
    }
    Ok(())
}

/// Returns the steps of `coffer sync pair` that remain, or the reason why the sites must not be paired.
///
/// `active` and `standby` are what was read from each site, and `state` is what concerns both.
pub(super) fn pair(active: &Facts, standby: &Facts, state: &PairState) -> Result<Vec<Step>, Stopped> {
    distinct(active, standby)?;
    // The marker is the ConfigMap that makes a site a Standby.
    if active.marker.is_some() && standby.marker.is_some() {
        return Err(Stopped::refused("both sites are Standby", TWO_STANDBYS));
    }
    if active.marker.is_some() {
        return Err(Stopped::refused(
            "the cluster given as the Active is a Standby",
            "swap the sites; if a failover was interrupted, repeat it first",
        ));
    }

    // Fail unless the second site may become a Standby; `proof` has the reason why it may. `derives` says for each site
    // whether it already derives its encryption keys from a root secret.
    let proof = Demotable::prove(active, standby, state)?;
    let derives = check_lineages(active, standby, state.group.as_deref())?;

    // For a complete pair, the command only repairs and verifies. Otherwise it also marks the Standby, and records the
    // end of the pairing. A marker is settled if it notes neither a planned failover's handover nor an unfinished
    // pairing, and `past.established` means that the Standby is a proven replica of this Active.
    let has_begun = standby.is_pairing_with(active);
    let has_settled_marker =
        standby.marker.as_ref().is_some_and(|marker| marker.handover.is_none() && marker.pairing.is_none());
    let needs_derived_keys = !state.unmanaged && derives.contains(&false);
    let is_incomplete = !has_settled_marker || !state.past.established || needs_derived_keys;

    let mut steps = Vec::new();
    let mut add = |needed: bool, step| steps.extend(needed.then_some(step));
    let sites = [(Role::Active, active), (Role::Standby, standby)];
    // An interrupted failover has left a record of the promotion, which stops replicators until it is withdrawn. It may
    // also have left the Active's key rotation paused, which `EndPause` undoes below.
    add(standby.marker.is_some() && standby.promotion.is_some(), Step::Withdraw);
    // The fence is the admission policy that keeps whichever site is the Standby from running Jobs.
    for (role, site) in sites {
        add(site.fence == Fence::Outdated, Step::Fence(role));
    }
    add(is_incomplete && !has_begun, Step::Mark(proof));
    add(state.abandoned_pause, Step::EndPause);

    // `past.rejected` means that the Standby's record of earlier replication does not apply to this Active.
    let awaits_replicator = !standby.replicating || state.past.rejected;
    let resumes = is_incomplete && standby.rotation.as_ref().is_some_and(|rotation| rotation.paused);
    if state.unmanaged {
        // The sites keep their own keys, so they need no root, agents or manager.
        add(resumes, Step::Resume);
        add(awaits_replicator, Step::AwaitReplicator);
        add(!state.verified, Step::Compare);
        add(true, Step::Review);
        add(is_incomplete, Step::RecordPairing);
        return Ok(steps);
    }

    // Both sites derive their keys from one root secret, so each needs it, a key manager and the nodes' agents.
    add(state.lacks_root_file, Step::SaveRoot);
    // A site that does not encrypt refuses the root, so both get it before any setting changes.
    for (role, _) in sites {
        add(state.lacks_root.contains(&role), Step::InstallRoot(role));
    }
    for ((role, _), derives) in sites.into_iter().zip(derives) {
        add(!derives, Step::Configure(role));
    }

    // Wait for each site's key manager and agents, and for the manager to take the site's role.
    let [active_keys, standby_keys] = [active, standby].map(|site| site.rotation.clone().unwrap_or_default());
    for (role, rotation) in [(Role::Active, &active_keys), (Role::Standby, &standby_keys)] {
        add(!rotation.has_manager || !rotation.has_agents, Step::AwaitServices(role));
        add(rotation.has_manager && rotation.role != Some(role), Step::AwaitRole(role));
    }

    // Resume the Standby's key rotation, wait for a derived key and for replication, compare the sites, and show the
    // user what is not replicated.
    add(resumes, Step::Resume);
    add(is_incomplete && !standby.replicating && !active_keys.settled, Step::AwaitDerivedKey);
    add(awaits_replicator, Step::AwaitReplicator);
    add(!state.verified, Step::Verify);
    add(true, Step::Review);
    add(is_incomplete, Step::FinishPairing);
    Ok(steps)
}

/// Returns whether the Active and the Standby each derive their encryption keys from a root secret.
///
/// Fails if their groups or dimensions differ, or if one has another group than `group`: a pairing changes neither.
fn check_lineages(active: &Facts, standby: &Facts, group: Option<&str>) -> Result<[bool; 2], Stopped> {
    let lineages = [active, standby].map(|site| site.rotation.as_ref()?.lineage.as_ref());
    if let [Some(one), Some(other)] = lineages
        && one != other
    {
        return Err(Stopped::refused(
            format!("the Active has the group and dimension {one:?}, the Standby {other:?}"),
            "if these are the right sites, give the Standby the Active's with: coffer keys init",
        ));
    }

    match lineages.iter().flatten().find(|(set, _)| group.is_some_and(|group| group != set)) {
        Some((set, _)) => {
            Err(Stopped::refused(format!("a site has the group {set:?} already"), "omit --group"))
        }
        None => Ok(lineages.map(|lineage| lineage.is_some())),
    }
}

/// Returns the steps of `coffer sync failover` that remain, or the reason why the Standby must not be promoted.
pub(super) fn failover(standby: &Facts, active_site: &ActiveSite<'_>) -> Result<Vec<Step>, Stopped> {
    let mut steps = Vec::new();
    // The marker is the ConfigMap that makes a site a Standby. A failover records the promotion before it deletes the
    // marker, so a record without a marker means that this command is being repeated.
    match (&standby.marker, &standby.promotion) {
        (None, None) => {
            let advice = "select the Standby with --kubeconfig, and the Active with --source-kubeconfig; \
                          if neither site has the marker, run `coffer sync pair`";
            return Err(Stopped::refused("the cluster given as the Standby has no marker", advice));
        }
        (None, Some(promotion)) => {
            require_one_active(standby, active_site, promotion.finished)?;
            if promotion.finished {
                return Ok(steps);
            }
        }
        (Some(marker), promotion) => {
            steps = steps_before_promotion(standby, active_site)?;
            let proof = Promotable(marker.uid.clone());
            // Announcing writes that record, which stops the replicators. Once none holds the Lease, `Promote` deletes
            // the marker.
            let unannounced = promotion.is_none() || steps.contains(&Step::Withdraw);
            if unannounced {
                steps.push(Step::Announce(proof.clone()));
            }
            if standby.replicating {
                steps.push(Step::AwaitLease);
            }
            steps.push(Step::Promote(proof));
        }
    }

    // The new Active now rotates keys without a Standby, and starts the Jobs that its admission policy (the fence) has
    // blocked.
    steps.push(Step::TakeOverKeys);
    if standby.fenced {
        steps.push(Step::AwaitLifting);
    }
    steps.push(Step::Wake);
    // The wait for the key manager to take the role Active comes last, because it may be down and no other step needs
    // it.
    if standby.rotation.as_ref().is_some_and(|rotation| rotation.role != Some(Role::Active)) {
        steps.push(Step::AwaitPromotion);
    }
    steps.push(Step::FinishFailover);
    Ok(steps)
}

/// Fails if the former Active still acts as one after the promotion, unless it was declared lost by force.
fn require_one_active(promoted: &Facts, active_site: &ActiveSite<'_>, finished: bool) -> Result<(), Stopped> {
    let is_active = match *active_site {
        ActiveSite::Planned { active, .. } => distinct(active, promoted).map(|()| active.marker.is_none())?,
        ActiveSite::Lost { response, forced } => response == Response::AsActive && !forced,
    };
    if !is_active {
        return Ok(());
    }

    let finish = if finished { "" } else { "finish the promotion with --active-lost --force, " };
    Err(Stopped::refused(
        "both sites are Active: the Standby has been promoted, and the former Active has no marker",
        format!(
            "stop the former Active's clients and workloads, {finish}and run `coffer sync pair` with the sites \
             swapped; see \"Fail back\" in docs/encryption/disaster-recovery.md"
        ),
    ))
}

/// Returns the steps with which the Active gives up its role before the Standby is promoted. A lost Active has none.
fn steps_before_promotion(standby: &Facts, active_site: &ActiveSite<'_>) -> Result<Vec<Step>, Stopped> {
    let (active, past, compared, confirmed, lacks_jobs) = match *active_site {
        ActiveSite::Lost { response: Response::AsActive | Response::Other, forced: false } => {
            let advice = "omit --active-lost, or add --force to accept the loss of its latest changes";
            return Err(Stopped::refused("the Active responds", advice));
        }
        ActiveSite::Lost { .. } => return Ok(Vec::new()),
        ActiveSite::Planned { active, past, compared, confirmed, lacks_jobs } => {
            (active, past, compared, confirmed, lacks_jobs)
        }
    };

    distinct(active, standby)?;
    let handover = active.handover_to(standby);
    if active.marker.is_some() && handover.is_none() {
        return Err(Stopped::refused("both sites are Standby", TWO_STANDBYS));
    }
    if !past.established {
        let advice = "complete the pair with: coffer sync pair";
        return Err(Stopped::refused("the Standby is not a replica of this Active", advice));
    }
    require_fences(active, standby, lacks_jobs)?;

    let mut steps = Vec::new();
    let mut add = |needed: bool, step| steps.extend(needed.then_some(step));
    let revision = handover.or(compared).unwrap_or_default();
    if handover.is_none() {
        add(standby.promotion.is_some(), Step::Withdraw);
        add(standby.fenced && active.fence == Fence::Outdated, Step::Fence(Role::Active));
        add(active.rotation.as_ref().is_some_and(|rotation| !rotation.paused), Step::Pause);
        add(compared.is_none(), Step::Compare);
        add(true, Step::HandOver(revision));
    }
    // Only a fenced Standby has received CronJobs.
    add(standby.fenced && !active.fenced, Step::AwaitFence);
    add(!confirmed, Step::CompareAgain(revision));
    Ok(steps)
}

/// Fails unless Jobs and CronJobs will run on exactly one site after the failover.
fn require_fences(active: &Facts, standby: &Facts, lacks_jobs: bool) -> Result<(), Stopped> {
    if standby.fenced && active.fence == Fence::Unsupported {
        return Err(Stopped::refused(
            "the Active has no ValidatingAdmissionPolicy API for the fence, so both sites would run CronJobs",
            "upgrade it; or stop its clients, run `coffer sync check` until it succeeds, \
             shut the Active down, and add --active-lost",
        ));
    }
    if lacks_jobs && !standby.fenced {
        return Err(Stopped::refused(
            "Jobs or CronJobs are not replicated, because the Standby's fence is not in effect",
            "apply it with `coffer sync pair`, and if that changes nothing, restart the Standby's API servers; \
             to fail over without them, add them to the replicator's ignore rules",
        ));
    }
    Ok(())
}
