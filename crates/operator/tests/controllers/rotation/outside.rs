//! What lies outside the operator in a rotation: a server that issues leases, and the pods and copies that hold
//! them.
//!
//! [`Outside`] is the state that tests arrange and inspect. [`Services`] presents it to the operator as a
//! generator, as the search for holders, and as the restart engine.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    CheckLogin, Generated, Generator, GeneratorCapabilities, GeneratorKind, Inspect, Lifetime, ListSessions,
    OpenSessions, Properties, ProviderContext, ProviderError, Relation, Renew, Revoke, SecretMap, Survey,
    ValidCredential,
};
use coffer_providers::login::{Outcome, SessionWatch, Sessions};
use coffer_runtime::api::ObjectKey;
use coffer_sim::clock::SimClock;
use coffer_trace::holders::{
    CutOver, Holders, Inquiry, Inspection, PodAddress, Rollout, Sighting, StaleCopy,
};
use coffer_types::time::Clock as _;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::clients::{Clients, SESSIONS, Watch};
use super::site::{COMPANION, NAME};
use crate::generators::STATES;
use crate::simulation::faults::Link;
use crate::world::{SECRETS, data, encode, seconds};
use coffer_sim::api::{Fault, Location, Server};

/// The prefix of every value that the server issues.
pub(crate) const VALUE: &str = "s3cret-";
/// A value from a store with which no login works. It also serves as a role that does not exist.
pub(crate) const WRONG: &str = "wrong";
/// The backend that issues, renews, lists and revokes leases. Like the next two, it can have an outage.
pub(crate) const SERVER: &str = "server";
/// The backend that serves login checks and counts sessions.
pub(crate) const LOGIN: &str = "login";
/// The backend that searches for holders and restarts workloads.
pub(crate) const SEARCH: &str = "search";
/// More API requests than this at one instant count as a loop.
const MAX_CALLS: u64 = 600;

/// A bug that a test plants to show that a simulation would catch it. Each is planted in the operator's
/// settings, requests or responses, so that the real controllers act as if they had it.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Mistake {
    /// The operator does not wait for pods that a search may have missed.
    SkipsSettling,
    /// The companion loses the values of earlier generations.
    ForgetsEarlierValues,
    /// A search that fails reports that nobody holds the credential.
    TakesFailureForNobody,
    /// A renewal reports a new expiry, but does not extend the lease.
    RenewsForNoTime,
    /// A patch of a GeneratorState loses its spec, which has the deadline of the revocation.
    LosesRetirement,
    /// A lease seems to last a hundredth of its real lifetime.
    MisreadsLifetime,
    /// Every login check passes.
    TakesRejectionForLogin,
    /// A login check passes only with the newest lease.
    RejectsPredecessor,
    /// No login check confirms that a revocation has had an effect.
    TrustsRevocation,
    /// A restored GeneratorState lacks the UID that shows that it comes from another cluster.
    TrustsRestoredRecords,
    /// The Secret that saves the values of a credential is not stored.
    LosesSavedValues,
    /// A deleted Secret seems to have no consumers.
    IgnoresPodsOfDeletedSecret,
    /// The event about an abandoned credential is not stored.
    HidesAbandonment,
    /// The annotation that records a failed survey is not stored.
    LosesFailedSurveys,
    /// No Rotation object can be written.
    LosesRotations,
    /// The namespace seems to have no workloads.
    OverlooksConsumers,
    /// The server's list lacks the sessions of the program.
    MissesSessions,
    /// Coffer's own sessions seem to be those of a client.
    CountsOwnSessions,
}

/// A credential on the server. Its times are monotonic, because the server does not follow the cluster's wall
/// clock.
pub(crate) struct Lease {
    /// The time of its issue or its last renewal.
    pub(crate) granted: Duration,
    /// The time at which it expires unless it is renewed.
    pub(crate) ends: Duration,
    /// The latest expiry that a renewal can grant.
    pub(crate) limit: Duration,
    pub(crate) is_revoked: bool,
    /// Whether a login with it succeeds while it is valid.
    pub(crate) works: bool,
}

/// A workload that reads the target when one of its pods starts.
#[derive(Default)]
pub(crate) struct Workload {
    /// The value that its ready pod has read.
    pub(crate) running: Option<String>,
    /// The value that a new pod has read, if that pod does not get ready.
    pub(crate) failing: Option<String>,
    /// Whether the restart engine is unable to restart it.
    pub(crate) is_pinned: bool,
    /// Whether its new pods fail with any value.
    pub(crate) is_broken: bool,
    /// The monotonic time until which no search sees that its pod has started.
    pub(crate) hidden_until: Duration,
}

/// The state of the server and of the holders, with the settings that make them misbehave.
#[derive(Default)]
pub(crate) struct Outside {
    /// All leases that were ever issued. Lease N has the index N - 1.
    pub(crate) leases: Vec<Lease>,
    /// The term that an issue or a renewal grants, and the maximum lifetime of a lease.
    pub(crate) lifetime: (Duration, Duration),
    /// Whether logins with newly issued leases fail.
    pub(crate) issues_bad_ones: bool,
    /// Whether the generator has a login check.
    pub(crate) has_login_check: bool,
    /// If it is set, the server has one account with this password, in place of leases.
    pub(crate) only_password: Option<String>,
    /// The number of passwords that were chosen for that account.
    pub(crate) prepared: usize,
    /// The number of calls that pass after the next change of that password, before one kills the operator.
    pub(crate) calls_after_change: Option<u64>,
    /// The number of login checks that have failed.
    pub(crate) rejections: usize,
    /// Whether a revocation succeeds without effect.
    pub(crate) ignores_revocations: bool,
    /// The Unix time at which a pinned workload has read its variables. Nobody will restart it.
    pub(crate) forgotten_since: Option<i64>,
    /// The number of open sessions that the server reports for any user.
    pub(crate) sessions: u64,
    pub(crate) clients: Clients,
    /// What a list of the namespace's pods returns.
    pub(crate) pods: Vec<PodAddress>,
    /// Whether a search finds a holder that needs a person.
    pub(crate) has_unchecked_holder: bool,
    /// Whether the API server rejects writes of the companion.
    pub(crate) rejects_companion: bool,
    /// The status with which the API server rejects events.
    pub(crate) rejects_events: Option<u16>,
    /// Whether the server issues tokens, which have no term to renew, instead of leases.
    pub(crate) issues_tokens: bool,
    /// The values that the generator returns in addition to the token.
    pub(crate) other_values: SecretMap,
    /// The kind of the generator, which defaults to `Token`.
    pub(crate) kind: Option<&'static str>,
    /// What a list of the namespace's workloads returns.
    pub(crate) manifests: Vec<Json>,
    pub(crate) renewals: u64,
    /// The number of the lease whose renewals are denied.
    pub(crate) denied: Option<usize>,
    pub(crate) workloads: Vec<Workload>,
    /// The restart engine's record of a failed restart: the index of the workload, and the value that it was to
    /// get.
    failure: Option<(usize, String)>,
    /// The value in a hand-made copy of the target.
    pub(crate) copy: Option<String>,
    /// Whether a search cannot see all copies of a hand-made password.
    pub(crate) is_isolated: bool,
    /// Whether a copy has pods that still use an earlier value. Only [`Inspection::restart_copies`] resets it.
    pub(crate) has_copy_with_stale_pods: bool,
    /// The values whose revocation is no violation although they have holders, as in an emergency.
    pub(crate) leaked: BTreeSet<String>,
    /// The leaked values that an emergency may revoke even though the target still has them.
    pub(crate) unrecognizable: BTreeSet<String>,
    /// Whether the server can list its valid credentials, which a survey needs.
    pub(crate) lists_credentials: bool,
    /// Whether the server allows only two credentials at a time, so that a leftover one blocks the next issue.
    pub(crate) has_two_slots: bool,
    pub(crate) rejects_administrator: bool,
    /// For each survey, the lease for which it was made, and the valid leases unless the administrator was
    /// rejected.
    pub(crate) surveys: Vec<(usize, Option<Vec<usize>>)>,
    /// The number of logins that were made only to check whether the generator could issue.
    pub(crate) separate_checks: usize,
    /// Whether every token gets the identifier of the first.
    pub(crate) repeats_identifier: bool,
    /// Whether a search names the copy as a holder that needs a person, instead of one to wait for.
    pub(crate) names_copy: bool,
    /// What the operator has done wrong, such as revoking a credential that had a holder.
    pub(crate) violations: Vec<String>,
    /// The monotonic time of the latest API request, and the number of earlier requests at that instant.
    pub(crate) calls: (Duration, u64),
}

impl Outside {
    /// Returns the numbers of the leases that are neither revoked nor expired.
    pub(crate) fn live(&self, now: Duration) -> Vec<usize> {
        (1..).zip(&self.leases).filter(|(_, it)| !it.is_revoked && now < it.ends).map(|(id, _)| id).collect()
    }

    /// Returns whether a login with `value` succeeds. Any value that is no lease works, except [`WRONG`].
    pub(crate) fn works(&self, value: &str, now: Duration) -> bool {
        if let Some(password) = &self.only_password {
            return password == value;
        }
        number(value).map_or(value != WRONG, |id| self.leases[id - 1].works && self.live(now).contains(&id))
    }

    /// Describes who holds `value`, such as "a pod", or returns `None` if nobody does.
    pub(crate) fn holder(&self, value: &str) -> Option<&'static str> {
        let has = |it: &Option<String>| it.as_deref() == Some(value);
        let is_in_pod = self.workloads.iter().any(|it| has(&it.running) || has(&it.failing));
        let is_in_program =
            has(&self.clients.program) && number(value).is_some_and(|it| self.leases[it - 1].works);
        let holders = [(is_in_pod, "a pod"), (has(&self.copy), "a copy"), (is_in_program, "a program")];
        holders.into_iter().find_map(|(holds, name)| holds.then_some(name))
    }

    /// Starts a pod of a workload with `value`, and returns whether it gets ready. Otherwise the old pod stays.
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

/// Returns the secret value of a lease. All have the same length, so that the tenth does not contain the first.
pub(crate) fn value(lease: usize) -> String {
    format!("{VALUE}{lease:04}")
}

/// Returns the number of the lease that has this value, or `None` for a value from a store or a person.
pub(crate) fn number(value: &str) -> Option<usize> {
    value.strip_prefix(VALUE)?.parse().ok()
}

/// The generator, the search and the restart engine, as one operator process reaches them.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) link: Link,
    pub(crate) outside: Arc<Mutex<Outside>>,
    pub(crate) api: Arc<Server>,
    pub(crate) clock: SimClock,
    pub(crate) mistake: Option<Mistake>,
    /// The operator's inquiry, if this instance serves as an [`Inspection`].
    pub(crate) inquiry: Option<Inquiry>,
}

impl Services {
    /// Returns the token in the target.
    pub(crate) fn delivered(&self) -> Option<String> {
        data(&self.api.get(SECRETS, "ns", NAME)?).remove("token")
    }

    /// Intercepts one API request: detects loops, applies the test's rejections and the planted mistake, and
    /// chooses a fault.
    pub(crate) fn request(&self, method: &Method, location: &Location, body: &mut Json) -> Fault {
        let outside = &mut *self.outside.lock();
        let now = self.clock.monotonic();
        outside.calls = (now, if outside.calls.0 == now { outside.calls.1 + 1 } else { 0 });
        if MAX_CALLS < outside.calls.1 {
            outside.violations.push(format!("a loop of calls, such as {method} {location:?}"));
            return Fault::Hang { applied: false };
        }

        let is_companion = body["metadata"]["name"] == COMPANION;
        if is_companion && outside.rejects_companion {
            return Fault::Reject(422);
        }
        if let Some(code) = outside.rejects_events.filter(|_| location.plural == "events") {
            return Fault::Reject(code);
        }
        let namespace = || self.api.get("namespaces", "", &location.namespace).unwrap_or_default();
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
            Some(Mistake::LosesRotations) if location.plural == "rotations" && *method != Method::GET => {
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
            Some(Mistake::LosesRetirement) if location.plural == STATES && *method == Method::PATCH => {
                body.as_object_mut().unwrap().remove("spec");
            }
            _ => {}
        }
        self.link.request(method, location, body)
    }

    /// Applies `effect` to the external state at the present monotonic time, subject to the fault that the link
    /// chooses for `backend`.
    pub(super) async fn call<T>(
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
        result.filter(|_| fault == Fault::None).ok_or_else(|| ProviderError::retryable("unavailable"))
    }

    /// Logs in as the administrator. If the spec has `admin`, this needs the Secret and the ConfigMap of that
    /// name.
    async fn log_in(&self, spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
        if spec["sendsIdentityTo"].is_string() {
            context.require_identity()?;
        }
        if let Some(name) = spec["admin"].as_str() {
            context.secret_data(None, name).await?;
            context.config_map_key(None, name, "ca.crt").await?;
        }
        match self.outside.lock().rejects_administrator {
            true => Err(ProviderError::auth("wrong password")),
            false => Ok(()),
        }
    }

    /// Checks that the administrator can log in, and that the spec's role exists.
    async fn could_issue(&self, spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
        self.log_in(spec, context).await?;
        match spec["role"] == WRONG {
            true => Err(ProviderError::config("no such role")),
            false => Ok(()),
        }
    }

    /// Converts a monotonic time in the future to the wall time that the generator reports.
    fn wall(&self, time: Duration) -> coffer_types::time::Timestamp {
        let divisor = if self.mistake == Some(Mistake::MisreadsLifetime) { 100 } else { 1 };
        self.clock.now().checked_add(time.saturating_sub(self.clock.monotonic()) / divisor).unwrap()
    }

    fn is_urgent(&self) -> bool {
        self.inquiry.as_ref().is_some_and(|it| it.is_urgent)
    }

    /// Searches the pods and the copy for holders of an earlier value.
    fn find_holders(&self, outside: &Outside, now: Duration) -> Sighting {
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

/// Returns whether a workload has a failing pod, or runs with another value than `current`.
fn is_stale(workload: &Workload, current: &str) -> bool {
    workload.failing.is_some() || workload.running.as_ref().is_some_and(|it| it != current)
}

/// Converts the lease number in a GeneratorState to an index of [`Outside::leases`].
fn index(lease: &Json) -> usize {
    usize::try_from(lease.as_u64().unwrap()).unwrap() - 1
}

/// One generator of the kind that [`Services`] implements.
struct Issuer {
    services: Services,
    spec: Json,
}

impl std::ops::Deref for Issuer {
    type Target = Services;

    fn deref(&self) -> &Services {
        &self.services
    }
}

impl Services {
    pub(crate) fn kind(&self) -> GeneratorKind {
        let (services, outside) = (self.clone(), self.outside.clone());
        let name = outside.lock().kind.unwrap_or("Token");
        GeneratorKind::new(name, move |spec| {
            Ok(Arc::new(Issuer { services: services.clone(), spec: spec.clone() }))
        })
        .with_relation(move |issued, present| match outside.lock().has_login_check {
            true if issued["role"] != present["role"] => Relation::Unrelated,
            true if issued["host"] == present["host"] => Relation::SameServer,
            true => Relation::Moved,
            false => Relation::Unrelated,
        })
    }
}

#[async_trait]
impl Generator for Issuer {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated, ProviderError> {
        let spec = &self.spec;
        self.could_issue(spec, context).await?;
        let issue = |outside: &mut Outside, now: Duration| {
            let ends = now + outside.lifetime.0;
            let limit = now + outside.lifetime.1;
            let works = !outside.issues_bad_ones;
            outside.leases.push(Lease { granted: now, ends, limit, is_revoked: false, works });
            let id = outside.leases.len();

            let mut issued = Generated::default();
            issued.data.clone_from(&outside.other_values);
            issued.data.insert("token".to_owned(), value(id).into());
            // The maximum lifetime becomes known only with a renewal.
            issued.lifetime = (!outside.issues_tokens).then(|| Lifetime::new(self.wall(ends), None));
            let identifier = Some(json!(if outside.repeats_identifier { 1 } else { id }));
            if outside.issues_tokens {
                issued.state = identifier;
            } else {
                issued.lease = identifier;
            }
            issued
        };
        self.call(SERVER, issue).await
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            check_login: self.outside.lock().has_login_check.then_some(self),
            renew: Some(self),
            revoke: Some(self),
            list_sessions: Some(self),
            inspect: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        let outside = self.outside.lock();
        Properties {
            // A database shows whether it has disabled a login, so no failed login has to confirm that.
            needs_confirmation: outside.has_login_check
                && outside.kind != Some("DatabaseLogin")
                && self.mistake != Some(Mistake::TrustsRevocation),
            delivery_delay: seconds(self.spec["deliveryDelay"].as_u64().unwrap_or_default()),
            replaces_rejected: self.spec["replaceWhenRejected"] == true,
            ..Properties::default()
        }
    }
}

#[async_trait]
impl Renew for Issuer {
    async fn renew(
        &self,
        lease: &Json,
        _: Lifetime,
        _: &ProviderContext,
    ) -> Result<Option<Lifetime>, ProviderError> {
        if self.outside.lock().denied == Some(index(lease) + 1) {
            return Err(ProviderError::retryable("denied"));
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
}

#[async_trait]
impl Inspect for Issuer {
    async fn check_issue(&self, context: &ProviderContext) -> Result<(), ProviderError> {
        let spec = &self.spec;
        self.outside.lock().separate_checks += 1;
        self.could_issue(spec, context).await
    }

    async fn survey(
        &self,
        lease: &Json,
        checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>, ProviderError> {
        let spec = &self.spec;
        if !self.outside.lock().lists_credentials {
            return Ok(None);
        }
        let survey = |outside: &mut Outside, now| {
            let live = (!outside.rejects_administrator).then(|| outside.live(now));
            outside.surveys.push((index(lease) + 1, live.clone()));
            let others = live?.into_iter().filter(|id| json!(id) != *lease).map(|id| ValidCredential {
                name: id.to_string(),
                state: json!(id),
                takes_last_slot: outside.has_two_slots,
                ..ValidCredential::default()
            });
            Some(others.collect())
        };
        let others = self.call(SERVER, survey).await?.ok_or_else(|| ProviderError::auth("wrong password"))?;
        let check = if checks_issue { Some(self.could_issue(spec, context).await) } else { None };
        Ok(Some(Survey { others, check }))
    }
}

#[async_trait]
impl CheckLogin for Issuer {
    async fn check_login(&self, values: &SecretMap, _: &ProviderContext) -> Result<Outcome, ProviderError> {
        let login = |outside: &mut Outside, now| {
            let token = std::str::from_utf8(values["token"].expose()).unwrap();
            let works = match self.mistake {
                Some(Mistake::TakesRejectionForLogin) => true,
                Some(Mistake::RejectsPredecessor) if number(token) != Some(outside.leases.len()) => false,
                _ => outside.works(token, now),
            };
            outside.rejections += usize::from(!works);
            if works { Outcome::Accepted } else { Outcome::Rejected("no such user".to_owned()) }
        };
        self.call(LOGIN, login).await
    }
}

#[async_trait]
impl ListSessions for Issuer {
    async fn sessions(&self, _: &Json, context: &ProviderContext) -> Result<Option<Sessions>, ProviderError> {
        let spec = &self.spec;
        self.log_in(spec, context).await?;
        self.call(LOGIN, |outside, _| Some(Sessions::Count(outside.sessions))).await
    }

    async fn watch_sessions(
        &self,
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
}

#[async_trait]
impl Revoke for Issuer {
    fn identity_recipient(&self, _: &Json) -> Option<String> {
        let spec = &self.spec;
        spec["sendsIdentityTo"].as_str().map(str::to_owned)
    }

    async fn revoke(
        &self,
        lease: &Json,
        _sessions: OpenSessions,
        context: &ProviderContext,
    ) -> Result<(), ProviderError> {
        let spec = &self.spec;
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
    async fn obstacle_to(&self, cut_over: &CutOver) -> Option<String> {
        let find = |outside: &mut Outside, _| {
            let is_copied =
                outside.copy.as_ref().is_some_and(|it| it.as_bytes() == cut_over.password.expose());
            let is_pinned = outside.workloads.iter().any(|it| it.is_pinned && it.running.is_some());
            let is_hidden = outside.is_isolated && cut_over.may_be_hidden;
            [
                (is_copied, "a copy has it"),
                (is_hidden, "a copy may be hidden"),
                (is_pinned, "a workload cannot restart"),
            ]
            .into_iter()
            .find(|it| it.0)
            .map(|it| it.1.to_owned())
        };
        self.call(SEARCH, find).await.unwrap_or_else(|error| Some(error.to_string()))
    }

    async fn is_consumed(&self, _: &ObjectKey) -> Option<bool> {
        let has_pod = |it: &Workload| it.running.is_some() || it.failing.is_some();
        let found = self.call(SEARCH, |outside, _| outside.workloads.iter().any(has_pod)).await;
        Some(found.unwrap_or(true) && self.mistake != Some(Mistake::IgnoresPodsOfDeletedSecret))
    }

    async fn copies(&self, _: &ObjectKey) -> Result<Vec<String>, coffer_runtime::api::ApiError> {
        Ok(Vec::new())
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

/// The result of an attempt to restart one workload.
enum Restart {
    NotDue,
    Impossible,
    Ready,
    NotReady,
}

#[async_trait]
impl Inspection for Services {
    async fn search(&mut self) -> Sighting {
        let sighting = self.call(SEARCH, |outside, now| self.find_holders(outside, now)).await;
        // A search takes time, so that its result is out of date when the operator gets it.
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

    /// Restarts the stale workloads one at a time. A failure halts the rollout, unless the inquiry is urgent.
    async fn restart(&mut self, progress: &mut (dyn for<'a> FnMut(&'a str) + Send)) -> Rollout {
        let failure = self.outside.lock().failure.clone().filter(|_| !self.is_urgent());
        if let Some((index, _)) = failure.filter(|(_, value)| self.delivered().as_ref() == Some(value)) {
            return Rollout::Failed(format!("workload {index} is not ready"));
        }

        let mut rollout = Rollout::Complete;
        // The first workload is the server, for a login check that has one.
        let is_awaited = self.inquiry.as_ref().is_some_and(|it| it.awaited_server.is_some());
        let count = self.outside.lock().workloads.len().min(if is_awaited { 1 } else { usize::MAX });
        for index in 0..count {
            let restart = |outside: &mut Outside, now: Duration| {
                let workload = &outside.workloads[index];
                let is_due = |current: &String| workload.hidden_until <= now && is_stale(workload, current);
                let Some(current) = self.delivered().filter(is_due) else { return Restart::NotDue };
                if workload.is_pinned {
                    Restart::Impossible
                } else if outside.start_pod(index, current, now) {
                    Restart::Ready
                } else {
                    Restart::NotReady
                }
            };
            match self.call(SEARCH, restart).await {
                Ok(Restart::NotDue) => {}
                Ok(Restart::Ready) => {
                    progress(&format!("workload {index} has restarted"));
                    self.clock.sleep(seconds(5)).await;
                }
                Ok(Restart::NotReady) => {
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
