//! `coffer rotate --status` without a name: the rows of `kubectl get rotations`.

use std::collections::btree_map::{BTreeMap, Entry};

use coffer_model::annotations::rotation::{self, RETIRE, Rotation};
use coffer_model::eso::Condition;
use coffer_model::rotation_status::Status;
use coffer_model::{Object, eso};
use coffer_operator::rotation_status::{self, ROTATIONS};
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{ObjectKey, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_types::time::{Clock as _, Timestamp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::flags::Rotate;
use super::item::Item;
use crate::client::{self, Server};
use crate::cmd::trace::failed;
use crate::exit::{Exit, Failure};
use crate::flags::{Global, Output};
use crate::notices::Doubt;
use crate::print::{document, put};

#[derive(Serialize, Deserialize)]
pub(crate) struct List<T> {
    pub(crate) items: Vec<T>,
}

pub(crate) async fn run(global: &Global, flags: &Rotate) -> Result<Exit, Failure> {
    if flags.wait || flags.after_generation.is_some() || !flags.status {
        return Err(Failure::usage("only --status works without an ExternalSecret")
            .next("name one as es/NAME, or wait with: kubectl wait --for=condition=Ready rotations --all"));
    }

    let server = client::connect(global).await?;
    let (list, doubt) =
        read(&server, if flags.all_namespaces { "" } else { server.client.default_namespace() }).await?;
    let now = SystemClock::new().now();
    put(&match global.output {
        Output::Table => super::output::rotations::list(&list.items, now),
        format => document(&list, format)?,
    })?;
    doubt.inspect(|it| it.print(global));

    let has = |exit: &Exit| list.items.iter().any(|item| item.exit() == *exit);
    Ok([Exit::Problem, Exit::Undetermined].into_iter().find(has).unwrap_or(Exit::Done))
}

/// Lists the rotations of `namespace`, or of all namespaces if that is empty. Where a Rotation object is missing, the
/// status is derived from the ExternalSecret's companion Secret. Also returns why the statuses may be out of date.
pub(crate) async fn read(server: &Server, namespace: &str) -> Result<(List<Item>, Option<Doubt>), Failure> {
    let mirrored = objects(server, ROTATIONS.path(namespace, "", "")).await;
    let owners = objects(server, EXTERNAL_SECRETS.path(namespace, "", "")).await;
    let (mirrored, owners) = match (mirrored, owners) {
        (Err(denial), Ok(owners)) if denial.status == 403 => (Vec::new(), owners),
        (Ok(mirrored), Err(denial)) if denial.status == 403 && !mirrored.is_empty() => (mirrored, Vec::new()),
        (mirrored, owners) => (mirrored?, owners?),
    };
    let mut found =
        BTreeMap::from_iter(mirrored.iter().map(|it| (key_of(it), eso::decode_partly(&it.status))));

    let now = SystemClock::new().now();
    let owners = owners.into_iter().filter_map(|it| ExternalSecret::new(it, None, None));
    let owners = BTreeMap::from_iter(owners.map(|it| (it.key.clone(), it)));
    for owner in owners.values().filter(|it| it.annotations.contains_key(RETIRE) && !it.deleting) {
        if let Entry::Vacant(entry) = found.entry(owner.key.clone()) {
            entry.insert(from_companion(server, owner, now).await?);
        }
    }

    let evidence = Doubt::evidence(server).await;
    let mut items = Vec::new();
    for (key, status) in found {
        let cause = cause(server, &key, &status, owners.get(&key)).await.unwrap_or_default();
        let doubt = Doubt::of(evidence.as_ref(), &key.namespace);
        items.push(Item { cause, ..Item::new(key, status, doubt, now) });
    }
    Ok((List { items }, Doubt::of(evidence.as_ref(), namespace)))
}

/// Reads why the rotation `key` is not ready, from its `owner` or its companion Secret. Returns `None` if the caller may
/// not read that.
async fn cause(
    server: &Server,
    key: &ObjectKey,
    status: &Status,
    owner: Option<&ExternalSecret>,
) -> Option<String> {
    if status.is_explained_by_owner() {
        let ready = Condition::ready(&owner?.status.conditions).filter(|it| !it.holds());
        return ready.map(|it| it.message.clone());
    }
    if status.holding("Ready").is_some() || status.is_paused() {
        return None;
    }
    let record = record(server, key).await.ok()??;
    let emergency = record.emergency_obstacle.as_ref().filter(|_| record.is_at_rest());
    Some(emergency.map(ToString::to_string).unwrap_or(record.obstacle))
}

async fn record(server: &Server, owner: &ObjectKey) -> Result<Option<Rotation>, Failure> {
    let path = SECRETS.path(&owner.namespace, &rotation::companion(&owner.name), "");
    Ok(get::<Object>(server, path).await?.and_then(|it| Rotation::of(&it.metadata)))
}

/// Derives a rotation's status from the record in the companion Secret of `owner`. The status has no conditions if the
/// caller may not read Secrets.
async fn from_companion(server: &Server, owner: &ExternalSecret, now: Timestamp) -> Result<Status, Failure> {
    let record = match record(server, &owner.key).await {
        Err(denial) if denial.status == 403 => return Ok(Status::default()),
        record => record?,
    };
    Ok(rotation_status::of(owner, &record.unwrap_or_default(), now))
}

/// Lists the objects at `path`. A kind that is not installed gives an empty list.
async fn objects(server: &Server, path: String) -> Result<Vec<Object>, Failure> {
    Ok(get::<List<Object>>(server, path).await?.map(|it| it.items).unwrap_or_default())
}

async fn get<T: DeserializeOwned>(server: &Server, path: String) -> Result<Option<T>, Failure> {
    let request = http::Request::get(path).body(Vec::new()).map_err(Failure::problem)?;
    match server.client.request(request).await {
        Ok(found) => Ok(Some(found)),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
        Err(error) => Err(failed(server, &error)),
    }
}

fn key_of(Object { metadata, .. }: &Object) -> ObjectKey {
    ObjectKey::new(metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default())
}
