//! What lies outside the operator in a rotation: a server that issues leases, and the pods and copies that hold
//! them.
//!
//! [`Outside`] is the state that tests arrange and inspect. [`Services`] presents its server to the operator as
//! a generator, and `cluster` shows its holders in the API server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    CheckLogin, Generated, Generator, GeneratorCapabilities, GeneratorKind, Inspect, Lifetime, ListSessions,
    OpenSessions, Properties, ProviderContext, ProviderError, Relation, Renew, Revoke, SecretMap, Survey,
    ValidCredential,
};
use coffer_providers::login::{Outcome, SessionWatch, Sessions};
use coffer_sim::clock::SimClock;
use coffer_types::time::Clock as _;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use super::clients::{Clients, SESSIONS, Watch};
use super::cluster::Shown;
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
/// The API server, as the searches for holders and the restarts reach it.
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
#[derive(Default, Clone, PartialEq)]
pub(crate) struct Workload {
    /// The value that its ready pod has read.
    pub(crate) running: Option<String>,
    /// The value that a new pod has read, if that pod does not get ready.
    pub(crate) failing: Option<String>,
    /// The number of pods that [`Outside::start_pod`] has started.
    pub(crate) starts: u64,
    /// Whether its restart window is closed, so that only an urgent rotation restarts it.
    pub(crate) is_pinned: bool,
    /// Whether its Deployment is paused, so that nothing restarts it.
    pub(crate) is_paused: bool,
    /// Whether it reads a mirror of the target.
    pub(crate) reads_mirror: bool,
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
    /// The number of open sessions that the server reports for any user.
    pub(crate) sessions: u64,
    pub(crate) clients: Clients,
    /// Whether an Ingress names the target, so that a person has to acknowledge it.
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
    pub(crate) renewals: u64,
    /// The number of the lease whose renewals are denied.
    pub(crate) denied: Option<usize>,
    pub(crate) workloads: Vec<Workload>,
    /// The value in a hand-made copy of the target.
    pub(crate) copy: Option<String>,
    pub(super) shown: Shown,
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
        let workload = &mut self.workloads[index];
        workload.starts += 1;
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

/// The generator and the cluster, as one operator process reaches them.
#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) link: Link,
    pub(crate) outside: Arc<Mutex<Outside>>,
    pub(crate) api: Arc<Server>,
    pub(crate) clock: SimClock,
    pub(crate) mistake: Option<Mistake>,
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
        self.prepare_for(outside, *method != Method::GET && location.plural == SECRETS);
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
