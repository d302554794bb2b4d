//! Gathers the evidence about named Secrets.

use std::sync::Arc;

use coffer_http::Proxies;
use coffer_runtime::api::{ApiError, ObjectKey, percent_encode};
use coffer_runtime::clock::SystemClock;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use kube::{Client, Error};
use serde::Deserialize;

use crate::cluster::{Inventory, kinds, list};
use crate::consumers::{Evaluator, Holder};
use crate::copies::{self, CopyKind, OtherCopy};
use crate::facts::Facts;
use crate::judge::Judge;
use crate::owner::OwnerStatus;
use crate::restart::Planner;
use crate::secret::{Secret, Timeline, is_unreadable};
use crate::{AtRest, Evidence, Life, Options, RecentReads, Trace, Traces, Verdict, health, source};

/// The number of other Secrets with the same remote key that are compared, unless copies are followed.
const MAX_SIBLINGS: usize = 20;
/// Those that are checked at once.
const CONCURRENT: usize = 4;

/// Whether [`life`] reads external stores.
#[derive(Debug, Clone)]
pub enum Ask {
    /// It does, through these proxies.
    Source(Box<Proxies>),
    /// It does not.
    Nobody,
}

/// [`trace`] with the default options and the system clock.
#[deprecated(note = "use `report` with `Options`")]
pub async fn life(client: &Client, namespace: &str, name: &str, ask: Ask) -> Result<Life, Error> {
    let mut options = Options::new(Arc::new(SystemClock::new()));
    if let Ask::Source(proxies) = ask {
        options = options.with_source(*proxies);
    }
    trace(client, namespace, name, &options).await
}

/// Traces one Secret, which need not exist.
///
/// # Errors
/// If the request for the Secret fails. All other failures are part of the report.
pub async fn trace(client: &Client, namespace: &str, name: &str, options: &Options) -> Result<Life, Error> {
    Ok(report(client, namespace, &[name.to_owned()], options).await?.items.remove(0).life)
}

/// Like [`trace`] for several Secrets.
#[deprecated(note = "use `report`, whose result has the overall verdict")]
pub fn trace_each<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
) -> BoxFuture<'a, Result<Vec<Life>, Error>> {
    Box::pin(async move {
        Ok(report(client, namespace, names, options).await?.items.into_iter().map(|it| it.life).collect())
    })
}

/// Traces the named Secrets, which need not exist. They share the lists of other objects.
///
/// # Errors
/// If the request for a Secret fails. All other failures are part of the report.
pub fn report<'a>(
    client: &'a Client,
    namespace: &'a str,
    names: &'a [String],
    options: &'a Options,
) -> BoxFuture<'a, Result<Traces, Error>> {
    // Boxed, so that it is compiled here and not again in every caller.
    Box::pin(async move {
        let mut subjects = Vec::new();
        for name in names {
            let key = ObjectKey::new(namespace, name);
            subjects.push(Subject::read_again(client, key, options.recent_reads.as_deref()).await?);
        }
        let mut inventory = Inventory::read(client, &*options.clock, namespace, &kinds::all()).await;
        let mut traces = Vec::new();
        for subject in &subjects {
            subject.add_owner(client, &mut inventory).await;
            traces.push(Tracer { client, options, inventory: &inventory }.trace(subject).boxed().await);
        }
        Ok(Traces::new(traces))
    })
}

/// The Secret that is traced.
pub(crate) struct Subject {
    pub(crate) key: ObjectKey,
    pub(crate) secret: Option<Secret>,
    pub(crate) timeline: Option<Timeline>,
    /// Whether the server failed to decrypt or decode it.
    pub(crate) unreadable: bool,
}

impl Subject {
    pub(crate) async fn read(client: &Client, key: ObjectKey) -> Result<Self, Error> {
        Self::read_again(client, key, None).await
    }

    async fn read_again(
        client: &Client,
        key: ObjectKey,
        recent: Option<&RecentReads>,
    ) -> Result<Self, Error> {
        let (secret, unreadable) = match Secret::get(client, &key).await {
            Err(error) if is_unreadable(&error) => (None, true),
            other => (other?, false),
        };
        let timeline = match &secret {
            Some(secret) => Some(Timeline::new(secret, &secret.history(client, recent).await)),
            None => None,
        };
        Ok(Self { key, secret, timeline, unreadable })
    }

    /// Reads the owning ExternalSecret for a caller who may get it but not list it.
    async fn add_owner(&self, client: &Client, inventory: &mut Inventory) {
        if inventory.writers(&self.key).is_empty()
            && inventory.failure(&kinds::EXTERNAL_SECRETS).is_some()
            && let Some(owner) = self.secret.as_ref().and_then(Secret::owner)
            && owner.object.kind == kinds::EXTERNAL_SECRETS.kind
            && let Ok(object) =
                list::get(client, &kinds::EXTERNAL_SECRETS.path(&self.key.namespace, &owner.object.name, ""))
                    .await
        {
            inventory.add(&kinds::EXTERNAL_SECRETS, &object);
        }
    }
}

struct Tracer<'a> {
    client: &'a Client,
    options: &'a Options,
    inventory: &'a Inventory,
}

impl Tracer<'_> {
    async fn trace(&self, subject: &Subject) -> Trace {
        let Self { client, options, inventory } = *self;
        let (key, secret) = (&subject.key, subject.secret.as_ref());
        let mut facts = self.delivery(subject, inventory).await;
        if secret.is_some() || subject.unreadable {
            facts.at_rest = match options.at_rest.get(&key.name) {
                Some(Some((revision, known))) => match &subject.timeline {
                    Some(Timeline { version, .. }) if *version != revision.to_string() => AtRest::Unknown {
                        why: format!(
                            "the specified store has revision {revision} of the Secret, not {version}"
                        ),
                    },
                    _ => known.clone(),
                },
                Some(None) => {
                    AtRest::Unknown { why: "the specified store does not have the Secret".to_owned() }
                }
                None => at_rest(client, key).await,
            };
        }
        let siblings = copies::siblings(inventory, key);
        let checked =
            futures::stream::iter(0..siblings.len()).map(|index| self.sibling(&siblings[index], index));
        facts.copies = checked.buffered(CONCURRENT).collect().await;
        facts.copies.extend(secret.and_then(|secret| copies::last_applied(secret, options)));
        let (releases, search) = copies::helm(client, options, key, secret).await;
        facts.copies.extend(releases);
        facts.searched.push(search);
        let conclusion = Judge { subject, inventory, options }.conclude(&facts);
        Trace::new(key, facts, conclusion)
    }

    /// The source, and the consumers and references that `local` has.
    async fn delivery<'a>(&'a self, subject: &Subject, local: &'a Inventory) -> Facts<'a> {
        let (key, secret, timeline) = (&subject.key, subject.secret.as_ref(), subject.timeline.as_ref());
        let mut facts = Facts {
            secret: secret.zip(timeline).map(|(secret, timeline)| secret.facts(timeline)),
            owner: secret.and_then(Secret::owner),
            sources: source::check(self.client, self.options, self.inventory, subject).await,
            referrers: local.references(key, timeline),
            searched: local.searched.clone(),
            verify: self.options.verify,
            ..Facts::default()
        };
        if let Some(owner) = facts.owner.as_ref().filter(|_| secret.is_some())
            && owner.custom_api.is_some()
            && owner.object.kind != kinds::EXTERNAL_SECRETS.kind
        {
            facts.owner_status = OwnerStatus::read(self.client, owner).await;
            if facts.owner_status.is_none() {
                facts.not_checked.push("the owner's conditions".to_owned());
            }
        }
        let mut evaluator = Evaluator::new(local, self.options, key, timeline);
        if subject.unreadable {
            evaluator.unreadable = true;
            facts.referrers.iter_mut().for_each(|referrer| referrer.missing = None);
        }
        facts.dispensable = facts.sources.is_empty() && evaluator.is_dispensable(&facts.referrers);
        facts.holders = evaluator.all(self.client, secret).await;
        let mut uses = evaluator.uses.iter().zip(&facts.holders);
        if uses.any(|((_, usage), it)| {
            usage.imports_all_keys() && !matches!(it.consumer.evidence, Evidence::NodeReport | Evidence::Pod)
        }) {
            facts.not_checked.push("envFrom variables of keys removed earlier".to_owned());
        }
        let inferred = |it: &Holder<'_>| {
            !matches!(it.consumer.evidence, Evidence::Exec | Evidence::NodeReport | Evidence::Pod)
        };
        if self.options.verify && facts.holders.iter().any(|it| it.consumer.certain && inferred(it)) {
            facts.not_checked.push("the values in some containers".to_owned());
        }
        // A kubelet serves an immutable Secret from its cache for as long as any of its pods names it.
        if timeline.is_some_and(|secret| secret.immutable) && facts.holders.iter().any(inferred) {
            facts.not_checked.push("kubelets' caches of an immutable predecessor".to_owned());
        }
        facts.holders = facts.holders.into_iter().map(|it| it.with_health(local, self.options)).collect();
        facts.vacancies = health::vacancies(local, &facts.referrers, &evaluator.uses);
        let planner = Planner { inventory: local, options: self.options, referrers: &facts.referrers };
        facts.decisions = planner.decide(&facts.holders);
        facts
    }

    async fn sibling(&self, (key, remote): &(ObjectKey, String), index: usize) -> OtherCopy {
        let mut copy = OtherCopy::new(CopyKind::SameRemoteKey, key.clone());
        copy.fix =
            Some(self.options.command("coffer trace", &key.namespace, &[&format!("secret/{}", key.name)]));
        let detail = if MAX_SIBLINGS <= index && !self.options.follow_copies {
            format!("only the first {MAX_SIBLINGS} copies are compared")
        } else {
            match self.trace_sibling(key).await {
                Err(error) => ApiError::from(error).message,
                Ok(life) => {
                    let compared = self.options.source.is_some() || self.options.follow_copies;
                    copy.verdict = if compared { life.verdict } else { life.verdict.max(Verdict::Unknown) };
                    copy.keys = life.sources().flat_map(|source| source.differing_keys.clone()).collect();
                    let obstacle = life.obstacle().map(ToString::to_string);
                    obstacle.or(life.source.map(|source| source.evidence)).unwrap_or_default()
                }
            }
        };
        OtherCopy { message: format!("also reads {remote}: {detail}"), ..copy }
    }

    async fn trace_sibling(&self, key: &ObjectKey) -> Result<Life, Error> {
        let Self { client, options, .. } = *self;
        let subject = Subject::read_again(client, key.clone(), options.recent_reads.as_deref()).await?;
        let mut local = Inventory::default();
        if options.follow_copies {
            let resources = [kinds::WORKLOADS, kinds::HEALTH].concat();
            local = Inventory::read(client, &*options.clock, &key.namespace, &resources).await;
        }
        let facts = self.delivery(&subject, &local).await;
        let conclusion = Judge { subject: &subject, inventory: &local, options }.conclude(&facts);
        Ok(Trace::new(key, facts, conclusion).life)
    }
}

/// What the server says about the stored copy.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredCopy {
    provider: String,
    #[serde(default)]
    key: String,
    #[serde(default)]
    stale: bool,
    #[serde(default)]
    readable: bool,
    #[serde(default)]
    only_in_memory: bool,
}

async fn at_rest(client: &Client, key: &ObjectKey) -> AtRest {
    let mut path = "/coffer/v1/at-rest?resource=secrets&namespace=".to_owned();
    percent_encode(&key.namespace, &mut path);
    path.push_str("&name=");
    percent_encode(&key.name, &mut path);
    match list::get::<StoredCopy>(client, &path).await {
        Ok(copy) if copy.provider == "identity" => AtRest::Plaintext,
        Ok(copy) => AtRest::Encrypted {
            provider: copy.provider,
            key: copy.key,
            stale: copy.stale,
            readable: copy.readable,
            only_in_memory: copy.only_in_memory,
        },
        Err(Error::Api(status)) if status.code == 403 => AtRest::Unknown {
            why: "you may not get /coffer/v1/at-rest; on kube-apiserver, add --etcd-servers".to_owned(),
        },
        Err(Error::Api(status)) if status.code == 404 => {
            AtRest::Unknown { why: "this API server does not report it; add --etcd-servers".to_owned() }
        }
        Err(error) => AtRest::Unknown { why: ApiError::from(error).message },
    }
}
