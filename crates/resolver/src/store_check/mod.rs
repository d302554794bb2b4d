//! Tests one store step by step, with the provider code that the operator runs.
//!
//! The store's credentials are read with the caller's permissions. Nothing is written, and no value or credential
//! leaves this module.

mod judge;
mod observe;

use std::sync::Arc;
use std::time::Duration;

use coffer_providers::contract::{
    Access, Ambient, Clients, Provider, ProviderContext, ProviderError, RemoteKey, RetrySettings, Scope,
    Services, Validation,
};
use coffer_runtime::api::{Api, Resource};
use coffer_types::random::Random;
use coffer_types::time::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde_json::Value as Json;

use self::judge::{Attempt, Ending};
use self::observe::Log;
use crate::fields::FieldHolds;
use crate::resolver::Uncounted;
use crate::stores::Store;
use crate::stores::access::{Credentials, Recording};
use crate::{Error, ErrorKind};

/// The resource of SecretStores.
pub const SECRET_STORES: Resource = crate::SECRET_STORES;
/// The resource of ClusterSecretStores.
pub const CLUSTER_SECRET_STORES: Resource = crate::CLUSTER_SECRET_STORES;

/// The key that is read when a provider's own validation does not contact the store. It need not exist.
const PROBE_KEY: &str = "coffer-store-check";
/// The time for all steps. It exceeds the HTTP client's limit for connecting, whose error is more precise.
const TIMEOUT: Duration = Duration::from_secs(20);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings and dependencies of a store check.
pub struct Config {
    /// The clock for the check's timeouts.
    pub clock: Arc<dyn Clock>,
    /// The source of randomness for the provider.
    pub random: Arc<dyn Random>,
    /// The network, and the caller's environment.
    pub ambient: Ambient,
    /// Whether the store may use that environment and the machine's cloud identity.
    pub ambient_credentials: bool,
    /// Where a ClusterSecretStore's references without a namespace resolve.
    pub namespace: String,
}

/// The steps of a store check, in the order in which they run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum StepName {
    /// The provider exists and accepts its settings.
    Spec,
    /// The Secrets, ConfigMaps and ServiceAccounts that the spec names are usable.
    Credentials,
    /// The server responds.
    Connection,
    /// The TLS handshake succeeds.
    Tls,
    /// The server accepts the credentials.
    Login,
}

/// The result of a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    /// The step succeeded.
    Passed,
    /// The step failed.
    Failed,
    /// The check could not determine whether the step works.
    Unknown,
    /// The step does not apply to this store.
    Skipped,
    /// The check ended before this step.
    NotRun,
}

/// The outcome of one step of a store check.
#[derive(Debug, Clone, Serialize)]
pub struct Step {
    /// Which step.
    pub name: StepName,
    /// Its result.
    pub status: Status,
    /// What was found, or the cause.
    pub detail: String,
    /// What to do next. Empty unless the step failed or is unknown.
    pub fix: String,
}

/// The result of a check.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// SecretStore or ClusterSecretStore.
    pub kind: &'static str,
    /// Empty for a ClusterSecretStore.
    pub namespace: String,
    /// The store's name.
    pub name: String,
    /// The key in `spec.provider`.
    pub provider: String,
    /// The overall result, which is `Passed`, `Failed` or `Unknown`.
    pub status: Status,
    /// The step that failed or is unknown.
    pub step: Option<StepName>,
    /// All five steps.
    pub steps: Vec<Step>,
    /// Findings that do not affect the status.
    pub warnings: Vec<String>,
}

/// Checks `object`, a SecretStore or ClusterSecretStore as the API returns it. `client` reads its
/// credentials. `None` if the object has no name or its metadata is invalid.
pub fn run(client: kube::Client, config: Config, object: &Json) -> BoxFuture<'static, Option<Report>> {
    let store = Store::parse(object, object["kind"] == CLUSTER_SECRET_STORES.kind);
    let holds = FieldHolds::new(Api::new(client.clone()), config.clock.clone());
    let credentials = Credentials::for_command(client);
    let access = Arc::new(Recording::new(Arc::new(credentials)));
    async move { Some(check(&config, access, &holds, &store?).await) }.boxed()
}

/// Logs in to `store` as the operator would, and derives the result of each step from what the provider did.
async fn check(config: &Config, access: Arc<dyn Access>, holds: &FieldHolds, store: &Store) -> Report {
    let key = &store.key;
    let namespace = if key.cluster { &config.namespace } else { &key.namespace };
    let scope = Scope { cluster: key.cluster, store: key.name.clone(), namespace: namespace.clone() };
    // `log` records each object that the provider reads, and each request that it sends.
    let log = Log::default();
    let mut warnings = Vec::new();

    // Validate the spec and log in, without retries. `ending` says how far that got.
    let ending = match validate_spec(store, &scope, &mut warnings) {
        Err(why) => Ending::InvalidSpec(why.to_string()),
        Ok((provider, _)) if let Err(hold) = holds.check_login(&*provider, store).await => {
            Ending::InvalidSpec(hold.to_string())
        }
        Ok((provider, spec)) => {
            let base = Services {
                access: log.access(access),
                clock: config.clock.clone(),
                random: config.random.clone(),
                calls: Arc::new(Uncounted),
                retry: Some(RetrySettings { max_retries: Some(0), interval: None }),
            };
            let ambient = log.ambient(&config.ambient, config.ambient_credentials);
            let context = ProviderContext::new(scope, base, ambient).read_only();
            let ending = attempt(&*provider, &spec, &context, &log).await;
            if context.is_per_namespace() {
                warnings
                    .push(format!("the result holds only for namespace {namespace}; select another with -n"));
            }
            ending
        }
    };
    if store.restricts_namespaces() {
        warnings.push("only the namespaces in spec.conditions may use it, which was not checked".to_owned());
    }

    // Judge each step from the log, and redact its details. The first step that failed or is unknown decides the
    // result.
    let provider = store.provider.as_ref().map(|(key, _)| key.clone()).unwrap_or_default();
    let attempt = Attempt {
        provider: coffer_providers::registry::store(&provider),
        events: &log.events(),
        ending,
        ambient_credentials: config.ambient_credentials,
    };
    let mut steps = judge::steps(&attempt);
    steps.iter_mut().for_each(|step| step.detail = log.redact(&step.detail));
    let stop = steps.iter().find(|step| matches!(step.status, Status::Failed | Status::Unknown));
    let (status, step) = stop.map_or((Status::Passed, None), |step| (step.status, Some(step.name)));

    // Warn if the check has passed although the store's status says otherwise.
    let unready =
        store.conditions.iter().find(|condition| condition.kind == "Ready" && condition.status == "False");
    if let Some(condition) = unready.filter(|_| status == Status::Passed) {
        warnings.push(format!("the operator last reported the store as not ready: {}", condition.message));
    }

    Report {
        kind: key.kind(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        provider,
        status,
        step,
        steps,
        warnings,
    }
}

fn validate_spec(
    store: &Store,
    scope: &Scope,
    warnings: &mut Vec<String>,
) -> Result<(Arc<dyn Provider>, Json), Error> {
    store.check_conditions()?;
    store.refresh_interval.clone()?;
    let (key, spec) = store.provider.clone()?;
    let provider = coffer_providers::registry::store(&key);
    let provider = provider.ok_or_else(|| {
        Error::new(
            ErrorKind::StoreUnusable,
            format!("this build has no provider {key:?}; see coffer providers"),
        )
    })?;
    warnings.extend(
        provider.check(&spec, scope).map_err(|error| Error::caused_by(ErrorKind::InvalidSpec, "", error))?,
    );
    Ok((provider, spec))
}

/// Logs in to the store within the time limit, and logs out again.
async fn attempt(provider: &dyn Provider, spec: &Json, context: &ProviderContext, log: &Log) -> Ending {
    let clock = context.clock();
    let mut opened = None;
    let ending = tokio::select! {
        result = log_in(provider, spec, context, log, &mut opened) => result.unwrap_or_else(Ending::Error),
        () = clock.sleep(TIMEOUT) => {
            Ending::Error(ProviderError::retryable(format!("no response within {} s", TIMEOUT.as_secs())))
        }
    };

    log.freeze();
    if let Some(clients) = opened {
        tokio::select! {
            () = clients.reader.close() => {}
            () = clock.sleep(CLOSE_TIMEOUT) => {}
        }
    }
    ending
}

async fn log_in(
    provider: &dyn Provider,
    spec: &Json,
    context: &ProviderContext,
    log: &Log,
    opened: &mut Option<Clients>,
) -> Result<Ending, ProviderError> {
    let reader = opened.insert(provider.open(spec, context).await?).reader.clone();
    match reader.validate().await? {
        Validation::Undetermined(why) => return Ok(Ending::Undetermined(why)),
        Validation::Ready if !judge::needs_probe(provider.address(spec).as_deref(), &log.events()) => {
            return Ok(Ending::Valid);
        }
        Validation::Ready | Validation::Unknown => {}
    }
    let key = RemoteKey { key: PROBE_KEY.to_owned(), ..RemoteKey::default() };
    Ok(Ending::Probed(reader.fetch(&key).await.err()))
}

#[cfg(test)]
mod tests;
