//! What a proposal would do to the workloads that read the Secret. Pure.
//!
//! | Finding | Exit code |
//! |---|---|
//! | A container reads the password, but not the user name. | 1, or 0 for a finished Job |
//! | A database server reads the password. | 1 |
//! | A pod has no workload, and the old password ends at once. | 1 |
//! | A workload stops its only pod to restart. | 0 |
//! | An object has a copy of the password, or refers to the Secret. | 0, or 1 if the operator would end the password without seeing it |

use coffer_resolver::login_keys::{Consumer, Container, LoginKeys, Outputs, PasswordOnly};
use coffer_resolver::spec::ExternalSecret;

use crate::application::Application;
use crate::engine::Engine;
use crate::method::Method;
use crate::proposal::{Credential, Proposal};
use crate::server::{restart_warning, server_port};

/// A workload that runs the database itself and reads the application's login, so that each rotation would restart it.
pub(super) struct DatabaseServer {
    /// The workload, as `KIND/NAME`.
    pub(super) workload: String,
    /// The workload's other containers that read the login. They may log in, so it must not ignore the Secret.
    pub(super) clients: Vec<String>,
    /// The Secrets in the workload's annotation `coffer.dev/ignored-secrets`, if it has one.
    pub(super) ignored_secrets: Option<Vec<String>>,
}

/// The consumers of the Secret, grouped by what a rotation would do to them.
#[derive(Default)]
pub struct Findings {
    /// The consumers that would fail to log in.
    pub(super) failing: Vec<PasswordOnly>,
    /// The Jobs that would fail if they ran again.
    pub(super) failing_later: Vec<PasswordOnly>,
    /// The database servers that each rotation would restart.
    pub(super) servers: Vec<DatabaseServer>,
    /// What each rotation does to the servers that take their password from the Secret.
    pub(super) server_restarts: Vec<String>,
    /// The pods that nothing would restart after their password has ended.
    pub(super) stranded: Vec<String>,
    /// The other consumers that get the new login.
    pub(super) following: Vec<String>,
    /// The workloads among `following` whose restart stops their only pod.
    pub(super) interrupted: Vec<String>,
}

impl Findings {
    /// Sorts the workloads that read the database login from the Secret of `application` by what the rotations of
    /// `proposal` would do to them.
    pub fn of(application: &Application, proposal: &Proposal, engine: &coffer_template::Engine) -> Self {
        let secret = application.name();
        let keys = application.keys();
        // The keys with the user name and the password, or `None` if the user name never changes.
        let login_keys = login_keys(application, proposal, engine);
        // The keys that get a template are those that a rotation changes.
        let reads_login = |container: &Container<'_>| {
            container.keys_read(secret, &keys).iter().any(|key| proposal.templates.by_key.contains_key(key))
        };

        // A server can log in as its administrator, as its probes do, so it follows that password like any client.
        let engine_of_server = match &proposal.credential {
            Credential::Login(login, _) if !proposal.changes_itself() || login.engine == Engine::Redis => {
                Some(login.engine)
            }
            _ => None,
        };
        let ends_at_once = matches!(proposal.method(), Some(Method::InPlace | Method::ServerReadsSecret));

        let mut findings = Self::default();
        let affected = |it: &&Consumer| !it.ignores(secret) && it.containers().any(|it| reads_login(&it));
        for consumer in application.consumers.iter().filter(affected) {
            // A workload that runs the database itself is listed apart, because each rotation would restart it.
            let readers = consumer.containers().filter(|it| reads_login(it));
            let (servers, clients): (Vec<_>, Vec<_>) = readers
                .partition(|it| engine_of_server.is_some_and(|engine| server_port(it, engine).is_some()));
            if ends_at_once && consumer.is_pod() && !consumer.has_finished() {
                findings.stranded.push(consumer.to_string());
                continue;
            }
            if !servers.is_empty() && proposal.method() == Some(Method::ServerReadsSecret) {
                findings.server_restarts.push(restart_warning(consumer));
                continue;
            }
            // The operator itself exempts the Redis server behind its generator's Service.
            if !servers.is_empty() && proposal.names_redis_service(application) {
                continue;
            }
            if !servers.is_empty() {
                findings.servers.push(DatabaseServer {
                    workload: consumer.to_string(),
                    clients: clients.iter().map(|it| it.name().to_owned()).collect(),
                    ignored_secrets: consumer.ignored_secrets(),
                });
                continue;
            }

            // A consumer that reads the password but not the changing user name could not log in: now, or at its next
            // run if it is a finished Job. The others follow the rotation, with an interruption if their only pod
            // stops.
            match login_keys.as_ref().and_then(|it| it.password_only(consumer)) {
                Some(finding) if consumer.has_finished() => findings.failing_later.push(finding),
                Some(finding) => findings.failing.push(finding),
                None if consumer.has_finished() => {}
                None => {
                    findings.following.push(consumer.to_string());
                    if consumer.stops_before_restart() {
                        findings.interrupted.push(consumer.to_string());
                    }
                }
            }
        }
        findings
    }

    /// A sentence for each workload that has to change before the manifests are applied.
    pub(super) fn problems(&self) -> Vec<String> {
        let failing = self.failing.iter().map(ToString::to_string);
        let servers = self
            .servers
            .iter()
            .map(|it| format!("{} runs the server, which each rotation would restart", it.workload));
        let stranded = self
            .stranded
            .iter()
            .map(|it| format!("{it} belongs to no workload, so nothing would restart it"));
        failing.chain(servers).chain(stranded).collect()
    }

    /// Whether a workload has to change before the manifests are applied.
    pub fn has_problem(&self) -> bool {
        !self.failing.is_empty() || !self.servers.is_empty() || !self.stranded.is_empty()
    }
}

/// Returns the keys that would hold the user name and the password, or `None` if the user name never changes.
fn login_keys(
    application: &Application,
    proposal: &Proposal,
    engine: &coffer_template::Engine,
) -> Option<LoginKeys> {
    let mut manifest = proposal.external_secret.clone();
    // The consumers still read the present Secret, even if the proposal has a new one.
    manifest["spec"]["target"]["name"] = application.name().into();
    // The login's keys are in `data`, which takes precedence.
    manifest["spec"]["target"]["template"].as_object_mut()?.remove("templateFrom");

    let index = manifest["spec"]["dataFrom"].as_array()?.len() - 1;
    let outputs = Outputs::of_generator(proposal.generator["kind"].as_str()?, &proposal.generator["spec"])?;
    let keys = LoginKeys::of(&ExternalSecret::parse(&manifest)?, index, outputs, engine)?;
    Some(keys.in_existing_secret(|key| application.secret.data.contains_key(key)))
}
