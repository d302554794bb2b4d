//! Performs the steps of `coffer sync failover`.

use std::sync::Arc;
use std::time::Duration;

use coffer_store::kv::Revision;
use coffer_types::time::Clock;
use serde_json::json;

use super::decide::{self, Departure, Facts};
use super::site::{HANDOVER, Site, marker, standby_report};
use super::step::Step;
use super::{Entry, Procedure, Run, Stopped, fence, stores};
use crate::rotation::control;
use crate::sync::pair::{DATA_KEY, MarkerStatus};
use crate::sync::promotion::Promotion;
use crate::sync::{Link, Rules, check, load_rules};

/// The time that a lost Active gets to respond.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// Promotes the Standby.
pub struct Failover {
    standby: Site,
    clock: Arc<dyn Clock>,
    mode: Mode,
    /// The Standby at the last observation.
    facts: Facts,
}

enum Mode {
    Planned(Box<Planned>),
    Lost { responds: bool, forced: bool },
}

struct Planned {
    active: Site,
    link: Link,
    rules: Rules,
    compared: Option<Revision>,
    confirmed: bool,
}

impl Failover {
    /// Loses nothing, and makes the Active a Standby. The Standby's rule ConfigMaps are added to `rules`.
    pub fn planned([active, standby]: [Site; 2], link: Link, rules: Rules) -> Self {
        let clock = link.clock.clone();
        let planned = Planned { active, link, rules, compared: None, confirmed: false };
        Self { standby, clock, mode: Mode::Planned(Box::new(planned)), facts: Facts::default() }
    }

    /// Leaves the Active as it is. Unless `forced`, it must not respond.
    pub async fn unplanned([active, standby]: [Site; 2], clock: Arc<dyn Clock>, forced: bool) -> Self {
        let responds = tokio::select! {
            result = active.uid() => result.err().is_none_or(|error| matches!(error.code, 1..500)),
            () = clock.sleep(PROBE_TIMEOUT) => false,
        };
        Self { standby, clock, mode: Mode::Lost { responds, forced }, facts: Facts::default() }
    }

    /// Succeeds once the Standby is Active and its fence has lifted.
    ///
    /// # Errors
    /// The Standby must not be promoted, a request failed, or the time ran out.
    pub async fn run(mut self, run: Run<'_>) -> Result<(), Stopped> {
        run.follow(&mut self).await
    }

    /// What the Standby is known to lack.
    async fn losses(&self) -> Result<Vec<String>, Stopped> {
        let marker = self.standby.get(&marker()).await?.unwrap_or_default();
        let status = marker["data"][DATA_KEY].as_str().and_then(|text| serde_json::from_str(text).ok());
        let mut notes =
            vec!["Changes that were not replicated are lost; their number is unknown.".to_owned()];
        match status {
            Some(MarkerStatus { problem, local_namespaces, .. }) => {
                notes.extend(problem.map(|problem| format!("Values were held back: {problem}")));
                notes.push(format!("These namespaces were not replicated: {}", local_namespaces.join(", ")));
            }
            None => {
                notes.push("No replicator has reported here, so the Standby may have no copy.".to_owned())
            }
        }
        for (applies, note) in [
            (
                self.facts.marker.as_ref().is_some_and(|it| it.pairing),
                "The pairing has not finished, so the copy may be partial.",
            ),
            (!self.facts.replicating, "No replicator is running, so the copy may be old."),
            (!self.facts.fenced, "The fence is not in effect, so Jobs and CronJobs may be missing."),
            (true, "Make sure that the former Active cannot serve clients or run workloads."),
        ] {
            notes.extend(applies.then(|| note.to_owned()));
        }
        Ok(notes)
    }

    async fn finish(&self) -> Result<(), Stopped> {
        let api = &self.standby.api;
        let settings = self.standby.report().await?.and_then(|report| report.deterministic);
        if settings.is_some_and(|settings| settings.activation_policy != "manual") {
            let spec =
                json!({"deterministic": {"activationPolicy": "timed-approval", "approvalDelay": "0s"}});
            control::configure(api, &*self.clock, &spec).await?;
        }
        let promotion = Promotion { finished: true, ..self.facts.promotion.clone().unwrap_or_default() };
        fence::wake_workloads(api, &promotion.marker).await?;
        Ok(self.standby.put(&Promotion::key(), promotion.content()).await?)
    }
}

impl Planned {
    async fn perform(
        &mut self,
        step: &Step,
        standby: &Site,
        facts: &Facts,
    ) -> Result<Option<String>, Stopped> {
        match step {
            Step::Fence(_) => fence::apply(&self.active.api).await?,
            Step::Pause => control::set_paused(&self.active.api, true).await?,
            Step::Compare => {
                let rules = load_rules(&standby.api, self.rules.clone()).await?;
                let found = check(&self.link, &rules, Duration::ZERO).await?;
                self.compared = found.consistent.then_some(found.source_revision);
                return Ok((!found.consistent).then(|| format!("{found}The Active's rotation stays paused.")));
            }
            Step::HandOver(revision) => {
                let content =
                    json!({"metadata": {"annotations": {HANDOVER: format!("{}@{revision}", facts.uid)}}});
                self.active.put(&marker(), content).await?;
            }
            Step::AwaitFence => return Ok(Some("If this lasts, restart its API servers.".to_owned())),
            Step::CompareAgain(revision) => return self.confirm(*revision, standby, facts).await,
            _ => {}
        }
        Ok(None)
    }

    /// The replicator stops at the Active's marker, so a later write can arrive only if the handover is undone.
    async fn confirm(
        &mut self,
        revision: Revision,
        standby: &Site,
        facts: &Facts,
    ) -> Result<Option<String>, Stopped> {
        let rules = load_rules(&standby.api, self.rules.clone()).await?;
        let Some(key) = stores::late_change(&self.link, &rules, revision).await? else {
            self.confirmed = true;
            return Ok(None);
        };
        if facts.replicating {
            return Ok(Some(format!("The Standby lacks the last change of {key}.")));
        }
        standby.delete(&Promotion::key(), "").await?;
        self.active.delete(&marker(), "").await?;
        Err(Stopped::refused(
            format!("{key} changed during the failover, so the Active keeps its role, with rotation paused"),
            "stop what writes that key, restart the replicator, and repeat the command",
        ))
    }
}

impl Procedure for Failover {
    async fn steps(&mut self) -> Result<Vec<Step>, Stopped> {
        self.facts = self.standby.facts(&*self.clock).await?;
        let (planned, standby) = match &self.mode {
            Mode::Planned(planned) if self.facts.marker.is_some() => (planned, &self.facts),
            // Without the marker, the Active no longer matters.
            Mode::Planned(_) => {
                return decide::failover(&self.facts, &Departure::Lost { responds: true, forced: false });
            }
            &Mode::Lost { responds, forced } => {
                return decide::failover(&self.facts, &Departure::Lost { responds, forced });
            }
        };
        let active = &planned.active.facts(&*self.clock).await?;
        decide::distinct(active, standby)?;
        let past = stores::past(&planned.link, &planned.rules, [&planned.active, &self.standby]).await?;
        let (compared, confirmed) = (planned.compared, planned.confirmed);
        decide::failover(standby, &Departure::Planned { active, past, compared, confirmed })
    }

    async fn describe(&self, step: &Step) -> Result<Entry, Stopped> {
        let mut entry = step.entry();
        match step {
            Step::Announce(_) if matches!(self.mode, Mode::Lost { .. }) => {
                entry.notes = self.losses().await?
            }
            Step::AwaitLease => {
                entry.notes.push("Stop replicators of an earlier release yourself.".to_owned())
            }
            Step::AwaitPromotion => {
                let command = self.standby.manager_command();
                entry
                    .notes
                    .push(format!("It exits within a minute. Unless it is supervised, restart: {command}"));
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
                self.standby.delete(&standby_report(), "").await?;
                self.standby.delete(&marker(), proof.marker()).await?;
            }
            (Step::AwaitPromotion, _) => return self.standby.activity().await,
            (Step::AwaitLifting, _) => return Ok(Some("If this lasts, restart its API servers.".to_owned())),
            (Step::FinishFailover, _) => self.finish().await?,
            (_, Mode::Planned(planned)) => return planned.perform(step, &self.standby, &self.facts).await,
            (_, Mode::Lost { .. }) => {}
        }
        Ok(None)
    }
}
