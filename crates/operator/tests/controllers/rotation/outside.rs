//! A server that issues leases, and the pods and copies that hold them.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_operator::holders::{Holders, Inquiry, Inspection, PodAddress, Rollout, Sighting, StaleCopy};
use coffer_providers::contract::{
    CheckedSurvey, Generated, Generator, Issued, Lifetime, ProviderContext, ProviderError, Relation,
    SecretMap, ValidCredential,
};
use coffer_providers::login::{Outcome, SessionWatch, Sessions};
use coffer_runtime::api::ObjectKey;
use coffer_sim::clock::SimClock;
use coffer_types::time::Clock as _;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::clients::{Clients, SESSIONS, Watch};
use super::site::{COMPANION, NAME};
use crate::api::{Fault, Place, Server};
use crate::generators::STATES;
use crate::simulation::faults::Link;
use crate::world::{SECRETS, data, encode, seconds};

/// The start of every value.
pub(crate) const VALUE: &str = "s3cret-";
/// A value of a store that does not work.
pub(crate) const WRONG: &str = "wrong";
/// The backends that can be down.
pub(crate) const SERVER: &str = "server";
pub(crate) const LOGIN: &str = "login";
pub(crate) const SEARCH: &str = "search";
/// More calls than this at one instant are a loop.
const MAX_CALLS: u64 = 600;

/// Each is planted at the operator's boundary, so that the real controllers act as if they had it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Mistake {
    SkipsSettling,
    ForgetsEarlierValues,
    TakesFailureForNobody,
    RenewsForNoTime,
    LosesRetirement,
    MisreadsLifetime,
    TakesRejectionForLogin,
    TrustsRevocation,
    TrustsRestoredRecords,
    LosesSavedValues,
    IgnoresPodsOfDeletedSecret,
    HidesAbandonment,
    LosesFailedSurveys,
    LosesRotations,
    OverlooksConsumers,
    MissesSessions,
    CountsOwnSessions,
}

/// Its times are monotonic, because the server has its own clock.
pub(crate) struct Lease {
    pub(crate) granted: Duration,
    pub(crate) ends: Duration,
    pub(crate) limit: Duration,
    pub(crate) is_revoked: bool,
    pub(crate) works: bool,
}

#[derive(Default)]
pub(crate) struct Workload {
    /// The value of its ready pod.
    pub(crate) running: Option<String>,
    /// The value of a pod that does not get ready.
    pub(crate) failing: Option<String>,
    /// Whether it cannot restart.
    pub(crate) is_pinned: bool,
    /// Whether its new pods fail with any value.
    pub(crate) is_broken: bool,
    /// Until then, no search sees that its pod has started.
    pub(crate) hidden_until: Duration,
}

#[derive(Default)]
pub(crate) struct Outside {
    /// Lease N has the index N - 1.
    pub(crate) leases: Vec<Lease>,
    /// What an issue or a renewal grants, and the maximum lifetime.
    pub(crate) lifetime: (Duration, Duration),
    pub(crate) issues_bad_ones: bool,
    /// Whether its generator has a login check, and how many logins that has failed.
    pub(crate) checks: bool,
    pub(crate) rejections: usize,
    /// Whether a revocation succeeds without effect.
    pub(crate) ignores_revocations: bool,
    /// The Unix time at which a pinned workload has read its variables. Nobody will restart it.
    pub(crate) forgotten_since: Option<i64>,
    /// The open sessions of each user.
    pub(crate) sessions: u64,
    pub(crate) clients: Clients,
    /// What a list of the namespace's pods returns.
    pub(crate) pods: Vec<PodAddress>,
    /// Whether a search finds a holder that needs a person.
    pub(crate) has_unchecked_holder: bool,
    pub(crate) rejects_companion: bool,
    /// The status with which the API server rejects events.
    pub(crate) rejects_events: Option<u16>,
    /// Whether it issues tokens, which have no term to renew.
    pub(crate) issues_tokens: bool,
    /// What its generator returns beside the token.
    pub(crate) other_values: SecretMap,
    /// The kind as which its generator is known, unless that is `Token`.
    pub(crate) kind: Option<&'static str>,
    /// What a list of the namespace's workloads returns.
    pub(crate) manifests: Vec<Json>,
    pub(crate) renewals: u64,
    /// The number of the lease whose renewals are denied.
    pub(crate) denied: Option<usize>,
    pub(crate) workloads: Vec<Workload>,
    /// The restart engine's record: the workload whose restart has failed, and the value.
    failure: Option<(usize, String)>,
    /// The value in a hand-made copy.
    pub(crate) copy: Option<String>,
    /// Only [`Inspection::restart_copies`] ends that.
    pub(crate) has_copy_with_stale_pods: bool,
    /// The values of emergencies.
    pub(crate) leaked: BTreeSet<String>,
    /// Those of them that an emergency may revoke although the target has them.
    pub(crate) unrecognizable: BTreeSet<String>,
    /// Whether its server lists its credentials.
    pub(crate) lists: bool,
    pub(crate) has_two_slots: bool,
    pub(crate) rejects_administrator: bool,
    /// For each survey, the lease that has made it, and the valid ones unless the administrator was rejected.
    pub(crate) surveys: Vec<(usize, Option<Vec<usize>>)>,
    /// The logins that were made only to check whether the generator could issue.
    pub(crate) separate_checks: usize,
    /// Whether every token gets the identifier of the first.
    pub(crate) repeats_identifier: bool,
    /// Whether a search says that the copy needs a person.
    pub(crate) names_copy: bool,
    pub(crate) violations: Vec<String>,
    /// An instant, and the calls in it.
    pub(crate) calls: (Duration, u64),
}

impl Outside {
    /// The numbers of the valid leases.
    pub(crate) fn live(&self, now: Duration) -> Vec<usize> {
        (1..).zip(&self.leases).filter(|(_, it)| !it.is_revoked && now < it.ends).map(|(id, _)| id).collect()
    }

    pub(crate) fn works(&self, value: &str, now: Duration) -> bool {
        number(value).map_or(value != WRONG, |id| self.leases[id - 1].works && self.live(now).contains(&id))
    }

    pub(crate) fn holder(&self, value: &str) -> Option<&'static str> {
        let has = |it: &Option<String>| it.as_deref() == Some(value);
        let is_in_pod = self.workloads.iter().any(|it| has(&it.running) || has(&it.failing));
        let is_in_program =
            has(&self.clients.program) && number(value).is_some_and(|it| self.leases[it - 1].works);
        let holders = [(is_in_pod, "a pod"), (has(&self.copy), "a copy"), (is_in_program, "a program")];
        holders.into_iter().find_map(|(holds, name)| holds.then_some(name))
    }

    /// Starts a pod of a workload. The old one stays unless the new one gets ready.
    pub(crate) fn start_pod(&mut self, index: usize, value: String, now: Duration) -> bool {
        let works = self.works(&value, now) && !self.workloads[index].is_broken;
        self.failure.take_if(|(failed, _)| works && *failed == index);
        let workload = &mut self.workloads[index];
        match works {
            true => (workload.running, workload.failing) = (Some(value), None),
            false => workload.failing = Some(value),
        }
        works
    }
}

/// All have one length, because a target that has the tenth value must not contain the first.
pub(crate) fn value(lease: usize) -> String {
    format!("{VALUE}{lease:04}")
}

/// The lease of a value, unless it is from a store.
pub(crate) fn number(value: &str) -> Option<usize> {
    value.strip_prefix(VALUE)?.parse().ok()
}

/// What one operator process can reach.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) link: Link,
    pub(crate) outside: Arc<Mutex<Outside>>,
    pub(crate) api: Arc<Server>,
    pub(crate) clock: SimClock,
    pub(crate) mistake: Option<Mistake>,
    /// If it serves as an [`Inspection`].
    pub(crate) inquiry: Option<Inquiry>,
}

impl Services {
    /// The value in the target.
    pub(crate) fn delivered(&self) -> Option<String> {
        data(&self.api.get(SECRETS, "ns", NAME)?).remove("token")
    }

    pub(crate) fn request(&self, method: &Method, place: &Place, body: &mut Json) -> Fault {
        let (outside, now) = (&mut *self.outside.lock(), self.clock.monotonic());
        outside.calls = (now, if outside.calls.0 == now { outside.calls.1 + 1 } else { 0 });
        if MAX_CALLS < outside.calls.1 {
            outside.violations.push(format!("a loop of calls, such as {method} {place:?}"));
            return Fault::Hang { applied: false };
        }
        let is_companion = body["metadata"]["name"] == COMPANION;
        if is_companion && outside.rejects_companion {
            return Fault::Reject(422);
        }
        if let Some(code) = outside.rejects_events.filter(|_| place.0 == "events") {
            return Fault::Reject(code);
        }
        let namespace = || self.api.get("namespaces", "", &place.1).unwrap_or_default();
        if *method == Method::POST && namespace()["metadata"]["deletionTimestamp"].is_string() {
            return Fault::Reject(403);
        }
        match self.mistake {
            Some(Mistake::HidesAbandonment) if body["reason"] == "CredentialAbandoned" => {
                return Fault::Swallow;
            }
            Some(Mistake::LosesSavedValues) if body["data"]["v1.json"].is_string() => return Fault::Swallow,
            Some(Mistake::LosesFailedSurveys)
                if body["metadata"]["annotations"]["coffer.dev/survey"].is_string() =>
            {
                return Fault::Swallow;
            }
            Some(Mistake::LosesRotations) if place.0 == "rotations" && *method != Method::GET => {
                return Fault::Reject(403);
            }
            Some(Mistake::ForgetsEarlierValues) if is_companion => {
                let current = encode(&self.delivered().unwrap_or_default());
                let is_kept = |key: &str, value: &Json| !key.ends_with("token") || *value == current;
                body["data"]
                    .as_object_mut()
                    .into_iter()
                    .for_each(|all| all.retain(|key, it| is_kept(key, it)));
            }
            Some(Mistake::LosesRetirement) if place.0 == STATES && *method == Method::PATCH => {
                body.as_object_mut().unwrap().remove("spec");
            }
            _ => {}
        }
        self.link.request(method, place, body)
    }

    async fn call<T>(
        &self,
        backend: &str,
        effect: impl FnOnce(&mut Outside, Duration) -> T,
    ) -> Result<T, ProviderError> {
        let fault = self.link.call(backend);
        let applies = matches!(fault, Fault::None | Fault::LoseResponse | Fault::Hang { applied: true });
        let result = applies.then(|| effect(&mut self.outside.lock(), self.clock.monotonic()));
        if matches!(fault, Fault::Hang { .. }) {
            std::future::pending::<()>().await;
        }
        result
            .filter(|_| fault == Fault::None)
            .ok_or_else(|| ProviderError::Retryable("unavailable".to_owned()))
    }

    /// Reads the Secret and the ConfigMap that have the name of the spec's `admin`.
    async fn log_in(&self, spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
        if spec["sendsIdentityTo"].is_string() {
            context.require_identity()?;
        }
        if let Some(name) = spec["admin"].as_str() {
            context.secret_data(None, name).await?;
            context.config_map_key(None, name, "ca.crt").await?;
        }
        match self.outside.lock().rejects_administrator {
            true => Err(ProviderError::Auth("wrong password".to_owned())),
            false => Ok(()),
        }
    }

    async fn could_issue(&self, spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
        self.log_in(spec, context).await?;
        match spec["role"] == WRONG {
            true => Err(ProviderError::Config("no such role".to_owned())),
            false => Ok(()),
        }
    }

    /// The wall time of a monotonic time that is ahead.
    fn wall(&self, time: Duration) -> coffer_types::time::Timestamp {
        let divisor = if self.mistake == Some(Mistake::MisreadsLifetime) { 100 } else { 1 };
        self.clock.now().checked_add(time.saturating_sub(self.clock.monotonic()) / divisor).unwrap()
    }

    fn is_urgent(&self) -> bool {
        self.inquiry.as_ref().is_some_and(|it| it.is_urgent)
    }

    fn look(&self, outside: &Outside, now: Duration) -> Sighting {
        let found = |obstacle: &str| Sighting::Holders { obstacle: obstacle.to_owned(), names: Vec::new() };
        let inquiry = self.inquiry.as_ref().unwrap();
        let mut issued = inquiry.issued.iter().flat_map(|it| it.values());
        if outside.copy.as_ref().is_some_and(|copy| issued.any(|it| it.expose() == copy.as_bytes())) {
            return found("a copy has an issued value");
        }
        if inquiry.is_deleted {
            return Sighting::Nobody { is_in_use: false };
        }
        let Some(current) = self.delivered() else { return found("the Secret is missing") };
        let visible = Vec::from_iter(outside.workloads.iter().filter(|it| it.hidden_until <= now));
        let mut earlier = self.api.get(SECRETS, "ns", COMPANION).map(|it| data(&it)).unwrap_or_default();
        earlier.retain(|_, value| inquiry.ignored.iter().all(|it| it.expose() != value.as_bytes()));
        if visible.iter().any(|it| is_stale(it, &current)) {
            found("a pod is stale or not ready")
        } else if earlier.values().any(|it| *it != current && outside.copy.as_ref() == Some(it)) {
            match outside.names_copy {
                true => Sighting::Stuck {
                    obstacle: "correct the copy".to_owned(),
                    names: vec!["ConfigMap/copy".to_owned()],
                },
                false => found("a copy has an earlier value"),
            }
        } else if outside.has_unchecked_holder {
            Sighting::Stuck { obstacle: "an Ingress cannot be checked".to_owned(), names: Vec::new() }
        } else {
            Sighting::Nobody { is_in_use: visible.iter().any(|it| it.running.is_some()) }
        }
    }
}

fn is_stale(workload: &Workload, current: &str) -> bool {
    workload.failing.is_some() || workload.running.as_ref().is_some_and(|it| it != current)
}

fn index(lease: &Json) -> usize {
    usize::try_from(lease.as_u64().unwrap()).unwrap() - 1
}

#[async_trait]
impl Generator for Services {
    fn kind(&self) -> &'static str {
        self.outside.lock().kind.unwrap_or("Token")
    }

    async fn generate(&self, spec: &Json, context: &ProviderContext) -> Result<Generated, ProviderError> {
        Ok(self.issue(spec, context).await?.generated)
    }

    async fn issue(&self, spec: &Json, context: &ProviderContext) -> Result<Issued, ProviderError> {
        self.could_issue(spec, context).await?;
        let issue = |outside: &mut Outside, now: Duration| {
            let (ends, limit) = (now + outside.lifetime.0, now + outside.lifetime.1);
            let works = !outside.issues_bad_ones;
            outside.leases.push(Lease { granted: now, ends, limit, is_revoked: false, works });
            let id = outside.leases.len();
            let mut issued = Issued::default();
            issued.generated.data.clone_from(&outside.other_values);
            issued.generated.data.insert("token".to_owned(), value(id).into());
            // Only a renewal tells the maximum lifetime.
            issued.lifetime = (!outside.issues_tokens).then(|| Lifetime::new(self.wall(ends), None));
            *(if outside.issues_tokens { &mut issued.generated.state } else { &mut issued.lease }) =
                Some(json!(if outside.repeats_identifier { 1 } else { id }));
            issued
        };
        self.call(SERVER, issue).await
    }

    async fn check_issue(&self, spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
        self.outside.lock().separate_checks += 1;
        self.could_issue(spec, context).await
    }

    async fn renew(
        &self,
        _: &Json,
        lease: &Json,
        _: Lifetime,
        _: &ProviderContext,
    ) -> Result<Option<Lifetime>, ProviderError> {
        if self.outside.lock().denied == Some(index(lease) + 1) {
            return Err(ProviderError::Retryable("denied".to_owned()));
        }
        let renew = |outside: &mut Outside, now: Duration| {
            outside.renewals += 1;
            let lease =
                Some(&mut outside.leases[index(lease)]).filter(|it| !it.is_revoked && now < it.ends)?;
            let ends = lease.limit.min(now + outside.lifetime.0);
            lease.granted = now;
            if self.mistake != Some(Mistake::RenewsForNoTime) {
                lease.ends = ends;
            }
            Some(Lifetime::new(self.wall(ends), Some(self.wall(lease.limit))))
        };
        self.call(SERVER, renew).await
    }

    fn needs_confirmation(&self) -> bool {
        self.outside.lock().checks && self.mistake != Some(Mistake::TrustsRevocation)
    }

    fn relation(&self, issued: &Json, present: &Json) -> Relation {
        match self.outside.lock().checks {
            true if issued["role"] != present["role"] => Relation::Unrelated,
            true if issued["host"] == present["host"] => Relation::SameServer,
            true => Relation::Moved,
            false => Relation::Unrelated,
        }
    }

    async fn survey(
        &self,
        _: &Json,
        lease: &Json,
        _: &ProviderContext,
    ) -> Result<Option<Vec<ValidCredential>>, ProviderError> {
        if !self.outside.lock().lists {
            return Ok(None);
        }
        let survey = |outside: &mut Outside, now| {
            let live = (!outside.rejects_administrator).then(|| outside.live(now));
            outside.surveys.push((index(lease) + 1, live.clone()));
            let others = live?.into_iter().filter(|id| json!(id) != *lease).map(|id| {
                let mut valid = ValidCredential::default();
                valid.name = id.to_string();
                valid.state = json!(id);
                valid.takes_last_slot = outside.has_two_slots;
                valid
            });
            Some(others.collect())
        };
        self.call(SERVER, survey)
            .await?
            .map(Some)
            .ok_or_else(|| ProviderError::Auth("wrong password".to_owned()))
    }

    async fn survey_and_check(
        &self,
        spec: &Json,
        lease: &Json,
        context: &ProviderContext,
    ) -> Result<Option<CheckedSurvey>, ProviderError> {
        let Some(others) = self.survey(spec, lease, context).await? else { return Ok(None) };
        Ok(Some(CheckedSurvey::new(others, self.could_issue(spec, context).await)))
    }

    fn identity_recipient(&self, spec: &Json, _: &Json) -> Option<String> {
        spec["sendsIdentityTo"].as_str().map(str::to_owned)
    }

    fn delivery_delay(&self, spec: &Json) -> Duration {
        seconds(spec["deliveryDelay"].as_u64().unwrap_or_default())
    }

    fn replaces_rejected(&self, spec: &Json) -> bool {
        spec["replaceWhenRejected"] == true
    }

    async fn check(
        &self,
        _: &Json,
        values: &SecretMap,
        _: &ProviderContext,
    ) -> Result<Option<Outcome>, ProviderError> {
        if !self.outside.lock().checks {
            return Ok(None);
        }
        let login = |outside: &mut Outside, now| {
            let works = outside.works(std::str::from_utf8(values["token"].expose()).unwrap(), now)
                || self.mistake == Some(Mistake::TakesRejectionForLogin);
            outside.rejections += usize::from(!works);
            Some(if works { Outcome::Accepted } else { Outcome::Rejected("no such user".to_owned()) })
        };
        self.call(LOGIN, login).await
    }

    async fn sessions(
        &self,
        spec: &Json,
        _: &Json,
        context: &ProviderContext,
    ) -> Result<Option<Sessions>, ProviderError> {
        self.log_in(spec, context).await?;
        self.call(LOGIN, |outside, _| Some(Sessions::Count(outside.sessions))).await
    }

    async fn watch_sessions(
        &self,
        _: &Json,
        lease: Option<&Json>,
        successors: &[Json],
        _: &ProviderContext,
    ) -> Result<Option<Box<dyn SessionWatch>>, ProviderError> {
        if !self.outside.lock().clients.are_listed {
            return Ok(None);
        }
        if self.call(SESSIONS, |outside, _| outside.clients.is_crowded).await? {
            std::future::pending::<()>().await;
        }
        let number = |lease: &Json| index(lease) + 1;
        Ok(Some(Box::new(Watch::new(self, lease.map(number), successors.iter().map(number)))))
    }

    async fn cleanup(
        &self,
        spec: &Json,
        lease: &Json,
        context: &ProviderContext,
    ) -> Result<(), ProviderError> {
        self.log_in(spec, context).await?;
        let revoke = |outside: &mut Outside, now: Duration| {
            let id = index(lease) + 1;
            let holder = outside.holder(&value(id)).filter(|_| !outside.leaked.contains(&value(id)));
            let is_delivered =
                self.delivered() == Some(value(id)) && !outside.unrecognizable.contains(&value(id));
            let holder = holder.or(is_delivered.then_some("the target"));
            if let Some(holder) = holder.filter(|_| outside.live(now).contains(&id)) {
                outside.violations.push(format!("lease {id} was revoked while {holder} held it"));
            }
            outside.leases[id - 1].is_revoked |= !outside.ignores_revocations || spec["isCorrected"] == true;
        };
        self.call(SERVER, revoke).await
    }
}

#[async_trait]
impl Holders for Services {
    async fn has_consumers(&self, _: &ObjectKey) -> bool {
        let has_pod = |it: &Workload| it.running.is_some() || it.failing.is_some();
        let found = self.call(SEARCH, |outside, _| outside.workloads.iter().any(has_pod)).await;
        found.unwrap_or(true) && self.mistake != Some(Mistake::IgnoresPodsOfDeletedSecret)
    }

    async fn workloads(&self, _: &str) -> Result<Vec<Json>, coffer_runtime::api::ApiError> {
        let is_overlooked = self.mistake == Some(Mistake::OverlooksConsumers);
        Ok(if is_overlooked { Vec::new() } else { self.outside.lock().manifests.clone() })
    }

    async fn pod_addresses(&self, _: &ObjectKey) -> Result<Vec<PodAddress>, coffer_runtime::api::ApiError> {
        Ok(self.outside.lock().pods.clone())
    }

    fn inspect(&self, inquiry: Inquiry) -> Box<dyn Inspection> {
        Box::new(Self { inquiry: Some(inquiry), ..self.clone() })
    }
}

#[async_trait]
impl Inspection for Services {
    async fn search(&mut self) -> Sighting {
        let sighting = self.call(SEARCH, |outside, now| self.look(outside, now)).await;
        // The result is older than its report.
        self.clock.sleep(seconds(1)).await;
        sighting.unwrap_or_else(|error| match self.mistake {
            Some(Mistake::TakesFailureForNobody) => Sighting::Nobody { is_in_use: true },
            _ => Sighting::Holders { obstacle: error.to_string(), names: Vec::new() },
        })
    }

    fn stale_reads(&self) -> Option<Vec<RangeInclusive<i64>>> {
        self.outside.lock().forgotten_since.map(|time| vec![time..=time])
    }

    fn stale_copies(&self) -> Vec<StaleCopy> {
        let copy = StaleCopy::new(ObjectKey::new("ns", "copy"), false);
        Vec::from_iter(self.outside.lock().has_copy_with_stale_pods.then_some(copy))
    }

    async fn restart_copies(&mut self, secrets: Vec<ObjectKey>) {
        self.outside.lock().has_copy_with_stale_pods &= secrets.is_empty();
    }

    async fn restart(&mut self, progress: &mut (dyn for<'a> FnMut(&'a str) + Send)) -> Rollout {
        let failure = self.outside.lock().failure.clone().filter(|_| !self.is_urgent());
        if let Some((index, _)) = failure.filter(|(_, value)| self.delivered().as_ref() == Some(value)) {
            return Rollout::Failed(format!("workload {index} is not ready"));
        }
        let (mut rollout, count) = (Rollout::Complete, self.outside.lock().workloads.len());
        for index in 0..count {
            let restart = |outside: &mut Outside, now: Duration| {
                let workload = &outside.workloads[index];
                let is_due = |current: &String| workload.hidden_until <= now && is_stale(workload, current);
                let current = self.delivered().filter(is_due)?;
                Some((!workload.is_pinned).then(|| outside.start_pod(index, current, now)))
            };
            match self.call(SEARCH, restart).await {
                Ok(None) => {}
                Ok(Some(Some(true))) => {
                    progress(&format!("workload {index} has restarted"));
                    self.clock.sleep(seconds(5)).await;
                }
                Ok(Some(Some(false))) => {
                    self.outside.lock().failure = self.delivered().map(|value| (index, value));
                    rollout = Rollout::Failed(format!("workload {index} is not ready"));
                    if !self.is_urgent() {
                        break;
                    }
                }
                _ if self.outside.lock().forgotten_since.is_some() => {
                    rollout = Rollout::Stuck(format!("workload {index} has no controller"));
                }
                _ => rollout = Rollout::Incomplete(format!("workload {index} cannot restart")),
            }
        }
        rollout
    }
}
