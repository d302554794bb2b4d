//! Performs the steps of `coffer sync failover`.
//!
//! A failover pauses rotation, marks the Active as a Standby, stops the replicators and deletes the Standby's marker.

use std::sync::Arc;
use std::time::Duration;

use coffer_store::kv::Revision;
use coffer_types::time::Clock;
use serde_json::json;

use super::coverage::Coverage;
use super::decide::{self, ActiveSite, Facts, Past, Response};
use super::secrets::SecretComparison;
use super::site::{HANDOVER, RESTART_MANAGER, Site, marker, standby_report};
use super::step::Step;
use super::{Entry, Procedure, Run, Stopped, fence, pause, stores};
use crate::kms_health;
use crate::pair::{DATA_KEY, MarkerStatus, Reason};
use crate::rotation::{self, ActivationPolicy, control};
use crate::sync::promotion::Promotion;
use crate::sync::readability::{self, Readability};
use crate::sync::{KeyProof, Link, Rules};

/// The time that an Active which the user has declared lost gets to respond, before it counts as unreachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Promotes the Standby.
pub struct Failover {
    standby: Site,
    clock: Arc<dyn Clock>,
    mode: Mode,
    /// The state of the Standby at the last observation.
    facts: Facts,
}

enum Mode {
    Planned(Box<Planned>),
    Lost { response: Response, forced: bool },
}

/// The state of a failover in which the Active takes part.
struct Planned {
    active: Site,
    link: Link,
    rules: Rules,
    /// The Active's revision at which this run found the sites consistent.
    compared: Option<Revision>,
    /// Whether this run has confirmed, after marking the Active as a Standby, that the other site has its last changes.
    confirmed: bool,
    /// Whether the Active may already be marked as a Standby, so that stopping now would leave no Active.
    handed_over: bool,
    /// Whether the Standby's API server could decrypt its values at the start of this run. Each later comparison of the
    /// sites tests that again.
    readability: Option<Readability>,
    /// Whether the Standby has values under a KMS, and this run has no check of that KMS which is newer than itself.
    awaits_kms: bool,
}

impl Failover {
    /// Prepares a failover that loses nothing, and makes the Active a Standby.
    ///
    /// `rules` apply if the replicator has recorded none.
    pub fn planned([active, standby]: [Site; 2], link: Link, rules: Rules) -> Self {
        let clock = link.clock.clone();
        let planned = Planned {
            active,
            link,
            rules,
            compared: None,
            confirmed: false,
            handed_over: false,
            readability: None,
            awaits_kms: false,
        };
        Self { standby, clock, mode: Mode::Planned(Box::new(planned)), facts: Facts::default() }
    }

    /// Prepares a failover that leaves the Active as it is. Unless `forced`, the Active must not respond.
    pub async fn unplanned([active, standby]: [Site; 2], clock: Arc<dyn Clock>, forced: bool) -> Self {
        let key = marker();
        let response = tokio::select! {
            result = active.get(&key) => match result {
                Ok(None) => Response::AsActive,
                Err(error) if !matches!(error.code, 1..500) => Response::None,
                _ => Response::Other,
            },
            () = clock.sleep(PROBE_TIMEOUT) => Response::None,
        };
        Self { standby, clock, mode: Mode::Lost { response, forced }, facts: Facts::default() }
    }

    /// Succeeds once the Standby is Active and may run Jobs again.
    ///
    /// # Errors
    /// The Standby must not be promoted, a request failed, or the time ran out.
    pub async fn run(mut self, run: Run<'_>) -> Result<(), Stopped> {
        run.drive(&mut self).await
    }

    /// Describes what the Standby is known to lack, for a promotion without the Active.
    async fn losses(&self) -> Result<Vec<String>, Stopped> {
        let mut notes =
            vec!["Changes that were not replicated are lost; their number is unknown.".to_owned()];
        match self.standby.marker_status().await? {
            Some(MarkerStatus { problem, local_namespaces, .. }) => {
                let problem = problem.filter(|problem| problem.reason != Reason::SurplusKeys);
                notes.extend(problem.map(|problem| format!("The replicator reported {problem}")));
                notes.push(format!("These namespaces were not replicated: {}", local_namespaces.join(", ")));
            }
            None => {
                notes.push("No replicator has reported here, so the Standby may have no copy.".to_owned())
            }
        }

        notes.extend(self.standby.surplus().await?.map(|surplus| surplus.warning()));
        notes.extend(readability::list_warning(&self.standby.api, &*self.clock).await);
        notes.extend(readability::kms_warning(&self.standby.api, &*self.clock).await);

        if self.facts.marker.as_ref().is_some_and(|marker| marker.pairing.is_some()) {
            notes.push("The pairing has not finished, so the copy may be partial.".to_owned());
        }
        if !self.facts.replicating {
            notes.push("No replicator is running, so the copy may be old.".to_owned());
        }
        if !self.facts.fenced {
            notes.push("The fence is not in effect, so Jobs and CronJobs may be missing.".to_owned());
        }
        notes.push("Make sure that the former Active cannot serve clients or run workloads.".to_owned());
        Ok(notes)
    }

    /// Lets the promoted site rotate its encryption keys without waiting for a Standby, and resumes a rotation that an
    /// earlier failover has paused there.
    async fn take_over_keys(&self) -> Result<(), Stopped> {
        let api = &self.standby.api;
        let settings = self.standby.report().await?.and_then(|report| report.deterministic);
        if settings.is_some_and(|settings| settings.activation_policy != ActivationPolicy::Manual) {
            let mut spec = json!({"deterministic": {"activationPolicy": ActivationPolicy::Timed}});
            // Only timed approval needs a delay below the rotation's interval. A longer one gives way to the default.
            if matches!(control::preview(api, &spec).await, Err(rotation::Error::Rejected(_))) {
                spec["deterministic"]["approvalDelay"] = serde_json::Value::Null;
            }
            control::configure(api, &*self.clock, &spec).await?;
        }
        Ok(pause::end(api).await?)
    }

    fn promotion(&self) -> Promotion {
        self.facts.promotion.clone().unwrap_or_default()
    }
}

impl Planned {
    async fn steps(&mut self, standby: &Site, facts: &Facts) -> Result<Vec<Step>, Stopped> {
        let active = &self.active.facts(&*self.link.clock).await?;
        decide::distinct(active, facts)?;
        self.handed_over = active.handover_to(facts).is_some();

        let mut past = Past::default();
        let mut lacks_jobs = false;
        if facts.marker.is_some() {
            past = stores::past(&self.link, &self.rules, [&self.active, standby]).await?;
            lacks_jobs = self.coverage(standby).await?.lacks_jobs(&self.link).await?;
        }
        let active_site = ActiveSite::Planned {
            active,
            past,
            compared: self.compared,
            confirmed: self.confirmed,
            lacks_jobs,
        };
        let mut steps = decide::failover(facts, &active_site)?;

        // Readability is tested before the first step, so that a failure leaves both sites as they are.
        if self.readability.is_none()
            && steps.iter().any(|step| matches!(step, Step::Compare | Step::CompareAgain(_)))
        {
            self.awaits_kms =
                readability::needs_kms(&self.link, &self.coverage(standby).await?.rules).await?;
            self.readability = Some(self.require_readability(standby).await?);
        }
        if self.awaits_kms {
            steps.insert(0, Step::CheckKms);
        }
        Ok(steps)
    }

    /// Fails unless the Standby reads its Secrets. If its keys are only assumed, nothing else shows that it can, so
    /// this also fails if the test is not possible.
    async fn require_readability(&self, standby: &Site) -> Result<Readability, Stopped> {
        let readability = self.prove_readability(standby).await?;
        if let Some(cause) = readability.failure() {
            return Err(Stopped::refused(cause, readability.advice()));
        }
        match readability.caveat().filter(|_| matches!(self.link.proof, KeyProof::Assumed)) {
            Some(cause) => Err(Stopped::refused(cause, "use the kubeconfig of the Standby's administrator")),
            None => Ok(readability),
        }
    }

    async fn prove_readability(&self, standby: &Site) -> Result<Readability, Stopped> {
        let rules = self.coverage(standby).await?.rules;
        Ok(readability::prove(&self.link, &rules, &standby.api).await?)
    }

    async fn coverage(&self, standby: &Site) -> Result<Coverage, Stopped> {
        Coverage::read(&self.link, &self.rules, standby).await
    }

    /// Returns the two ways to continue if the command stops while both sites are Standby.
    fn recovery_advice(&self) -> [String; 2] {
        let flags = &self.active.flags;
        [
            "To go forward, repeat the command.".to_owned(),
            format!(
                "To go back while the Standby has its marker, run `kubectl {flags} -n kube-public delete \
                 configmap etcd-sync`, `coffer keys resume {flags}` and `coffer sync pair`."
            ),
        ]
    }

    /// Compares the sites. The inner result is the Active's revision that the Standby has, or the obstacle.
    async fn compare(&self, standby: &Site) -> Result<Result<Revision, String>, Stopped> {
        let coverage = self.coverage(standby).await?;
        let found =
            SecretComparison::new(&self.link, &coverage.rules, [&self.active, standby]).check().await?;
        Ok(match found.obstacle() {
            Some(obstacle) => Err(obstacle),
            None if coverage.lacks_jobs(&self.link).await? => Err(found.left_out.join("\n")),
            None => Ok(found.source_revision),
        })
    }

    async fn late_change(&self, standby: &Site, revision: Revision) -> Result<Option<String>, Stopped> {
        let rules = self.coverage(standby).await?.rules;
        Ok(stores::late_change(&self.link, &rules, [&self.active, standby], revision).await?)
    }

    /// Performs a step that needs the Active, and returns the reason for waiting if there is one.
    async fn perform(
        &mut self,
        step: &Step,
        standby: &Site,
        facts: &Facts,
    ) -> Result<Option<String>, Stopped> {
        match step {
            Step::Fence(_) => fence::apply(&self.active.api).await?,
            Step::Withdraw => standby.delete(&Promotion::key(), "").await?,
            Step::CheckKms => {
                self.link.clock.sleep(kms_health::SERVER_CACHE).await;
                self.require_readability(standby).await?;
                self.awaits_kms = false;
            }
            Step::Pause => pause::set(&self.active.api, true).await?,
            Step::Compare => match self.compare(standby).await? {
                Ok(revision) => self.compared = Some(revision),
                Err(obstacle) => return Ok(Some(format!("{obstacle}\nThe Active's rotation stays paused."))),
            },
            Step::HandOver(revision) => {
                let status = self.coverage(standby).await?.rules.published(MarkerStatus::default());
                let content = json!({
                    "metadata": {"annotations": {HANDOVER: format!("{}@{revision}", facts.uid)}},
                    "data": {DATA_KEY: status.to_string()},
                });
                self.handed_over = true;
                self.active.put(&marker(), content).await?;
            }
            Step::AwaitFence => return Ok(Some("If this lasts, restart its API servers.".to_owned())),
            Step::CompareAgain(revision) => return self.confirm(*revision, standby, facts).await,
            _ => {}
        }
        Ok(None)
    }

    /// Confirms, after the Active has been marked as a Standby (the handover), that the other site has every change,
    /// and returns the reason for waiting if not.
    ///
    /// The replicator stops at the Active's marker. If it has stopped and a change is missing, the handover is undone,
    /// because that change could not arrive otherwise.
    async fn confirm(
        &mut self,
        revision: Revision,
        standby: &Site,
        facts: &Facts,
    ) -> Result<Option<String>, Stopped> {
        let Some(key) = self.late_change(standby, revision).await? else {
            // The handover may be old, or a value under a new key may have arrived since the first comparison.
            let failure = self.prove_readability(standby).await?.failure();
            self.confirmed = failure.is_none();
            return Ok(failure);
        };
        if facts.replicating {
            return Ok(Some(missing_change_message(&key)));
        }

        standby.delete(&Promotion::key(), "").await?;
        self.active.delete(&marker(), "").await?;
        self.handed_over = false;
        Err(Stopped::refused(
            format!("{key} changed during the failover, so the Active keeps its role, with rotation paused"),
            "stop what writes that key, restart the replicator, and repeat the command",
        ))
    }
}

fn missing_change_message(key: &str) -> String {
    format!("The Standby lacks the last change of {key}.")
}

impl Procedure for Failover {
    async fn steps(&mut self) -> Result<Vec<Step>, Stopped> {
        self.facts = self.standby.facts(&*self.clock).await?;
        let (response, forced) = match &mut self.mode {
            // This run has seen the Active's marker, so the last steps need not reach the Active.
            Mode::Planned(planned) if planned.confirmed && self.facts.marker.is_none() => {
                (Response::Other, false)
            }
            Mode::Planned(planned) => return planned.steps(&self.standby, &self.facts).await,
            &mut Mode::Lost { response, forced } => (response, forced),
        };
        decide::failover(&self.facts, &ActiveSite::Lost { response, forced })
    }

    async fn describe(&self, step: &Step) -> Result<Entry, Stopped> {
        let mut entry = step.entry();
        match (step, &self.mode) {
            (Step::Announce(_), Mode::Lost { .. }) => entry.notes = self.losses().await?,
            (Step::Compare, Mode::Planned(planned)) => {
                entry.notes = planned.coverage(&self.standby).await?.omissions(&planned.link).await?;
                entry.notes.extend(planned.readability.as_ref().and_then(Readability::caveat));
                if !self.facts.replicating {
                    let advice = "No replicator is running. Start `coffer sync run` with its usual flags.";
                    entry.notes.push(advice.to_owned());
                }
            }
            (Step::HandOver(_), Mode::Planned(planned)) => {
                let note = "If the command stops before the promotion, both sites are Standby.";
                entry.notes.push(note.to_owned());
                entry.notes.extend(planned.recovery_advice());
            }
            (Step::AwaitPromotion, _) => {
                entry.notes.push(RESTART_MANAGER.to_owned());
            }
            _ => {}
        }
        Ok(entry)
    }

    async fn perform(&mut self, step: &Step) -> Result<Option<String>, Stopped> {
        match (step, &mut self.mode) {
            (Step::Announce(proof), _) => {
                let promotion = Promotion { marker: proof.marker().to_owned(), finished: false };
                self.standby.put(&Promotion::key(), promotion.content()).await?;
            }
            (Step::Promote(proof), _) => {
                // A report from the site's last time as the Active must not approve a key.
                if self.facts.rotation.as_ref().is_some_and(|rotation| rotation.lineage.is_some()) {
                    self.standby.delete(&standby_report(), "").await?;
                } else {
                    self.standby.empty_standby_report().await?;
                }
                self.standby.delete(&marker(), proof.marker()).await?;
                self.facts.marker = None;
            }
            (Step::AwaitPromotion, _) => return self.standby.activity().await,
            (Step::AwaitLifting, _) => return Ok(Some("If this lasts, restart its API servers.".to_owned())),
            (Step::TakeOverKeys, _) => self.take_over_keys().await?,
            (Step::Wake, _) => fence::wake_workloads(&self.standby.api, &self.promotion().marker).await?,
            (Step::FinishFailover, _) => {
                let promotion = Promotion { finished: true, ..self.promotion() };
                self.standby.put(&Promotion::key(), promotion.content()).await?;
            }
            (_, Mode::Planned(planned)) => return planned.perform(step, &self.standby, &self.facts).await,
            (_, Mode::Lost { .. }) => {}
        }
        Ok(None)
    }

    async fn predict_obstacle(&self, steps: &[Step]) -> Result<Option<String>, Stopped> {
        let Mode::Planned(planned) = &self.mode else { return Ok(None) };
        Ok(match steps.iter().find(|step| matches!(step, Step::Compare | Step::CompareAgain(_))) {
            Some(Step::CompareAgain(at)) => match planned.late_change(&self.standby, *at).await? {
                Some(key) => Some(missing_change_message(&key)),
                None => planned.prove_readability(&self.standby).await?.failure(),
            },
            Some(_) => planned.compare(&self.standby).await?.err(),
            None => None,
        })
    }

    fn warning(&self) -> Option<Entry> {
        let Mode::Planned(planned) = &self.mode else { return None };
        (planned.handed_over && self.facts.marker.is_some()).then(|| Entry {
            step: "Both sites are Standby, so neither runs Jobs or rotates keys.".to_owned(),
            notes: planned.recovery_advice().into(),
            ..Entry::default()
        })
    }
}
