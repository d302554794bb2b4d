//! Derives the remaining steps from the observed state. Everything here is pure.

use coffer_store::kv::Revision;

use super::Stopped;
use super::step::Step;
use crate::rotation::role::Role;
use crate::sync::promotion::Promotion;

/// What the API server of one site shows.
#[derive(Debug, Clone, Default)]
pub(super) struct Facts {
    /// The UID of `kube-system`.
    pub(super) uid: String,
    pub(super) marker: Option<Marker>,
    pub(super) promotion: Option<Promotion>,
    /// `None` if rotation is not set up.
    pub(super) rotation: Option<Rotation>,
    pub(super) lacks_fence: bool,
    /// Whether the fence is in effect.
    pub(super) fenced: bool,
    /// Whether a replicator holds its Lease.
    pub(super) replicating: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Marker {
    pub(super) uid: String,
    /// Whether a pairing has begun and not finished.
    pub(super) pairing: bool,
    /// The cluster to which this one has handed over, and the revision that the other was proven to have.
    pub(super) handover: Option<(String, Revision)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Rotation {
    /// The group and dimension; `None` with random keys.
    pub(super) lineage: Option<(String, String)>,
    pub(super) paused: bool,
    pub(super) has_manager: bool,
    pub(super) has_agents: bool,
    /// The role with which the manager last ran.
    pub(super) role: Option<Role>,
    /// Whether it has a write key of its own, and is not moving to another.
    pub(super) settled: bool,
}

/// What the replicator's checkpoints prove.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Past {
    /// Whether the Standby's checkpoint applies to this Active.
    pub(super) established: bool,
    /// Whether the last replication between the sites went from the Standby to the Active.
    pub(super) reversed: bool,
    /// The Standby's revision of its checkpoint; 0 if it has never been a replica.
    pub(super) copied_at: Revision,
}

/// The input of a pairing besides the sites' facts.
#[derive(Debug, Clone, Default)]
pub(super) struct PairState {
    pub(super) past: Past,
    /// Whether the Standby has nothing but what a new cluster has.
    pub(super) empty: bool,
    pub(super) group: Option<String>,
    pub(super) confirmation: Option<String>,
    pub(super) lacks_root_file: bool,
    pub(super) lacks_root: Vec<Role>,
    /// Whether this run has compared the sites.
    pub(super) verified: bool,
}

/// How a failover treats the Active.
pub(super) enum Departure<'a> {
    /// `compared` and `confirmed` are the results of this run's comparisons before and after the handover.
    Planned {
        active: &'a Facts,
        past: Past,
        compared: Option<Revision>,
        confirmed: bool,
    },
    Lost {
        responds: bool,
        forced: bool,
    },
}

/// The proof that a site may become a Standby.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Demotable(&'static str);

/// The proof that the marker with this UID may be deleted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Promotable(String);

impl Demotable {
    pub(super) fn reason(&self) -> &'static str {
        self.0
    }

    fn prove(standby: &Facts, state: &PairState) -> Result<Self, Stopped> {
        // Replication changes the name, so an old command confirms nothing after a failover.
        let name = format!("{}@{}", standby.uid, state.past.copied_at);
        let promoted = standby.promotion.is_some() || state.past.copied_at != 0;
        let cause = match &standby.marker {
            Some(_) => return Ok(Self("which has the marker already")),
            None if state.confirmation.as_ref() == Some(&name) => return Ok(Self("as confirmed")),
            None if state.past.reversed => return Ok(Self("from which the Active took over")),
            None if promoted => "has been promoted",
            None if standby.rotation.as_ref().is_some_and(|it| it.role.is_some()) => {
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

pub(super) fn distinct(active: &Facts, standby: &Facts) -> Result<(), Stopped> {
    if active.uid == standby.uid || active.uid.is_empty() || standby.uid.is_empty() {
        let advice = "select the Standby with --kubeconfig, and the Active with --source-kubeconfig";
        return Err(Stopped::refused("the kubeconfigs do not name two different clusters", advice));
    }
    Ok(())
}

pub(super) fn pair(active: &Facts, standby: &Facts, state: &PairState) -> Result<Vec<Step>, Stopped> {
    distinct(active, standby)?;
    if active.marker.is_some() {
        return Err(Stopped::refused(
            "the cluster given as the Active is a Standby",
            "swap the sites; if a failover was interrupted, repeat it first",
        ));
    }
    if standby.marker.is_some() && standby.promotion.is_some() {
        return Err(Stopped::refused(
            "a failover to the Standby has begun",
            "repeat it, then swap the sites",
        ));
    }
    let ground = Demotable::prove(standby, state)?;
    let derives = check_lineages(active, standby, state.group.as_deref())?;
    let begun = standby.marker.as_ref().is_some_and(|marker| marker.pairing);
    let is_standby = standby.marker.as_ref().is_some_and(|marker| marker.handover.is_none());
    let is_new = begun || !is_standby || !state.past.established || derives.contains(&false);

    let mut steps = Vec::new();
    let mut add = |needed: bool, step| steps.extend(needed.then_some(step));
    let sites = [(Role::Active, active), (Role::Standby, standby)];
    for (role, site) in sites {
        add(site.lacks_fence, Step::Fence(role));
    }
    add(is_new && !begun, Step::Mark(ground));
    add(state.lacks_root_file, Step::SaveRoot);
    for ((role, _), derives) in sites.into_iter().zip(derives) {
        add(state.lacks_root.contains(&role), Step::InstallRoot(role));
        add(!derives, Step::Configure(role));
    }
    let [ours, theirs] = [active, standby].map(|site| site.rotation.clone().unwrap_or_default());
    for (role, rotation) in [(Role::Active, &ours), (Role::Standby, &theirs)] {
        add(!rotation.has_manager || !rotation.has_agents, Step::AwaitServices(role));
        add(rotation.has_manager && rotation.role != Some(role), Step::AwaitRole(role));
    }
    add(is_new && theirs.paused, Step::Resume);
    add(is_new && !standby.replicating && !ours.settled, Step::AwaitDerivedKey);
    add(!standby.replicating, Step::AwaitReplicator);
    add(!state.verified, Step::Verify);
    add(is_new, Step::FinishPairing);
    Ok(steps)
}

/// Returns whether the Active and the Standby derive keys. A lineage is never changed.
fn check_lineages(active: &Facts, standby: &Facts, group: Option<&str>) -> Result<[bool; 2], Stopped> {
    let lineages = [active, standby].map(|site| site.rotation.as_ref().and_then(|it| it.lineage.as_ref()));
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

pub(super) fn failover(standby: &Facts, departure: &Departure<'_>) -> Result<Vec<Step>, Stopped> {
    let mut steps = Vec::new();
    match (&standby.marker, &standby.promotion) {
        (None, None) => {
            let advice = "select the Standby with --kubeconfig, and the Active with --source-kubeconfig";
            return Err(Stopped::refused("the cluster given as the Standby has no marker", advice));
        }
        (None, Some(promotion)) if promotion.finished => return Ok(steps),
        (None, Some(_)) => {}
        (Some(marker), promotion) => {
            steps = leave(standby, departure)?;
            let proof = Promotable(marker.uid.clone());
            steps.extend(promotion.is_none().then(|| Step::Announce(proof.clone())));
            steps.extend(standby.replicating.then_some(Step::AwaitLease));
            steps.push(Step::Promote(proof));
        }
    }
    let follows = standby.rotation.as_ref().is_some_and(|rotation| rotation.role != Some(Role::Active));
    steps.extend(follows.then_some(Step::AwaitPromotion));
    steps.extend(standby.fenced.then_some(Step::AwaitLifting));
    steps.push(Step::FinishFailover);
    Ok(steps)
}

/// The steps that must precede the promotion.
fn leave(standby: &Facts, departure: &Departure<'_>) -> Result<Vec<Step>, Stopped> {
    let (active, past, compared, confirmed) = match *departure {
        Departure::Lost { responds: true, forced: false } => {
            let advice = "omit --active-lost, or add --force to accept the loss of its latest changes";
            return Err(Stopped::refused("the Active responds", advice));
        }
        Departure::Lost { .. } => return Ok(Vec::new()),
        Departure::Planned { active, past, compared, confirmed } => (active, past, compared, confirmed),
    };
    distinct(active, standby)?;
    let mut steps = Vec::new();
    let mut add = |needed: bool, step| steps.extend(needed.then_some(step));
    let revision = match active.marker.as_ref().map(|marker| &marker.handover) {
        Some(Some((heir, revision))) if *heir == standby.uid => *revision,
        Some(_) => {
            let advice =
                "check the order of the sites; to promote this Standby anyway, add --active-lost --force";
            return Err(Stopped::refused("the cluster given as the Active is a Standby", advice));
        }
        None if !past.established => {
            let advice = "complete the pair with: coffer sync pair";
            return Err(Stopped::refused("the Standby is not a replica of this Active", advice));
        }
        None => {
            add(standby.fenced && active.lacks_fence, Step::Fence(Role::Active));
            add(active.rotation.as_ref().is_some_and(|rotation| !rotation.paused), Step::Pause);
            add(compared.is_none(), Step::Compare);
            add(true, Step::HandOver(compared.unwrap_or_default()));
            compared.unwrap_or_default()
        }
    };
    // Only a fenced Standby has received CronJobs.
    add(standby.fenced && !active.fenced, Step::AwaitFence);
    add(!confirmed, Step::CompareAgain(revision));
    Ok(steps)
}
