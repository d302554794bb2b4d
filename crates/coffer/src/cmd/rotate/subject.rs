//! The ExternalSecret that `rotate` or `refresh` names, and the requests to its operator.

use std::time::Duration;

use coffer_inventory::cluster::Inventory;
use coffer_inventory::input::InputKind;
use coffer_inventory::{secret as inventory, target};
use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::rotation::{self, FORCE_SYNC, REVOKE, ROTATE};
use coffer_model::eso::generator::{ClusterSpec, GROUP, OWN_GROUP, VERSION};
use coffer_model::rotation_status::Emergency;
use coffer_model::secret::Secret;
use coffer_model::{Object, eso};
use coffer_operator::presence;
use coffer_operator::rotation_requests::request::Companion;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::{Api, ApiError, ObjectKey, Resource, SECRETS};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::site::Site;
use coffer_trace::ReplacementAdvice;
use coffer_types::terminal::{printable, quote};
use coffer_types::time::{Clock as _, rfc3339_micro};
use serde::de::IgnoredAny;
use serde_json::{Value as Json, json};

use super::reference::Reference;
use crate::client::{self, Server};
use crate::cmd::restart;
use crate::exit::{Exit, Failure};
use crate::flags::Global;
use crate::notices;
use crate::print::say;

/// The time between two polls of the cluster.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
pub(super) const STATES: Resource = Resource::namespaced(GROUP, VERSION, "generatorstates", "GeneratorState");
const CLUSTER_GENERATORS: Resource =
    Resource::cluster(GROUP, VERSION, "clustergenerators", "ClusterGenerator");
/// Coffer's generators whose credentials have a name beside the secret: a user name or the ID of an access key.
const LOGIN_GENERATORS: [Resource; 2] = [
    Resource::namespaced(OWN_GROUP, VERSION, "accesskeys", "AccessKey"),
    Resource::namespaced(OWN_GROUP, VERSION, "databaselogins", "DatabaseLogin"),
];
pub(super) const MANAGER: &str = "coffer";

/// A generator of the ExternalSecret, or the one inside its ClusterGenerator.
pub(super) struct Generator {
    /// The generator's index in the ExternalSecret's `dataFrom`.
    pub(super) index: usize,
    pub(super) kind: String,
    pub(super) spec: Json,
}

/// The ExternalSecret that a command acts on, with the connection to its cluster.
pub(super) struct Subject {
    pub(super) server: Server,
    pub(super) api: Api,
    pub(super) clock: SystemClock,
    /// The ExternalSecret as it was when the command began.
    pub(super) object: ExternalSecret,
    /// The flags that make a suggested command select the same cluster and namespace.
    pub(super) scope: String,
    /// Whether the API server only checks the requests, and stores none.
    pub(super) is_dry_run: bool,
    pub(super) is_emergency: bool,
}

impl Subject {
    /// Connects, and reads the ExternalSecret that `arguments` name. `command` is the subcommand, for usage errors.
    pub(super) async fn find(global: &Global, arguments: &[String], command: &str) -> Result<Self, Failure> {
        let usage = |why: &str| {
            Failure::usage(why).next(format!("write it as: coffer {command} es/NAME [-n NAMESPACE]"))
        };
        let targets = target::parse(arguments).map_err(|why| usage(&why))?;
        let reference = Reference::of(&targets, arguments);
        let reference =
            reference.ok_or_else(|| usage(&format!("{command} takes one ExternalSecret, or its Secret")))?;

        let server = client::connect(global).await?;
        let api = Api::new(server.client.clone());
        let key = match reference.resolve(&server).await {
            Ok(key) => key,
            Err(failure) => return Err(advise_on_hand_made(global, &server, &reference, failure).await),
        };
        let scope =
            format!("{} -n {}", global.trace_options().quoted_connection_flags(), quote(&key.namespace));
        Ok(Self {
            object: read(&server, &api, &key).await?,
            server,
            api,
            clock: SystemClock::new(),
            scope,
            is_dry_run: false,
            is_emergency: false,
        })
    }

    /// Formats the command line `coffer VERB REST` for this cluster and namespace.
    pub(super) fn command(&self, verb: &str, rest: &str) -> String {
        format!("coffer {verb}{} {rest}", self.scope)
    }

    /// Formats a kubectl command line with `arguments` for this cluster and namespace.
    pub(super) fn kubectl(&self, arguments: &str) -> String {
        format!("kubectl{} {arguments}", self.scope)
    }

    /// Formats the command line of `coffer rotate` with `flags` for this ExternalSecret.
    pub(super) fn rotate(&self, flags: &str) -> String {
        self.command("rotate", &format!("{} {flags}", quote(&format!("es/{}", self.object.key.name))))
    }

    pub(super) fn failed(&self, error: &ApiError) -> Failure {
        failed(&self.server, error)
    }

    /// Reads the ExternalSecret again, and fails if it was deleted or replaced since the command began.
    pub(super) async fn current(&self) -> Result<ExternalSecret, Failure> {
        let now = read(&self.server, &self.api, &self.object.key).await?;
        match now.uid == self.object.uid && !now.deleting {
            true => Ok(now),
            false => Err(Failure::problem(format!("ExternalSecret {} was deleted", now.key))),
        }
    }

    pub(super) async fn secret(&self, key: &ObjectKey) -> Result<Option<Secret>, Failure> {
        self.api.get(&SECRETS, key).await.map_err(|error| self.failed(&error))
    }

    /// Lists the GeneratorStates in the ExternalSecret's namespace.
    pub(super) async fn states(&self) -> Result<Vec<Object>, Failure> {
        self.list(&STATES).await
    }

    pub(super) async fn list(&self, resource: &Resource) -> Result<Vec<Object>, Failure> {
        match self.api.list(&resource.path(&self.object.key.namespace, "", "")).await {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            result => result.map_err(|error| self.failed(&error)),
        }
    }

    /// Reads the ExternalSecret's generators that may issue logins or access keys. One that does not exist is left out.
    pub(super) async fn login_generators(&self) -> Result<Vec<Generator>, ApiError> {
        let mut found = Vec::new();
        for (index, reference) in self.object.spec.iter().flat_map(|spec| spec.generators()) {
            if reference.kind == CLUSTER_GENERATORS.kind {
                let key = ObjectKey::new("", &reference.name);
                if let Some(object) = self.api.get::<Object>(&CLUSTER_GENERATORS, &key).await? {
                    let outer: ClusterSpec = eso::decode_partly(&object.spec);
                    let kind = outer.kind.clone();
                    found.extend(outer.into_inner().ok().map(|spec| Generator { index, kind, spec }));
                }
            } else if let Some(resource) = LOGIN_GENERATORS.iter().find(|it| it.kind == reference.kind) {
                let key = ObjectKey::new(&self.object.key.namespace, &reference.name);
                let object = self.api.get::<Object>(resource, &key).await?;
                found.extend(object.map(|it| Generator {
                    index,
                    kind: reference.kind.clone(),
                    spec: it.spec,
                }));
            }
        }
        Ok(found)
    }

    fn companion_key(&self) -> ObjectKey {
        ObjectKey::new(&self.object.key.namespace, rotation::companion(&self.object.key.name))
    }

    /// Reads the companion Secret, in which the operator keeps the record of this ExternalSecret's rotations.
    pub(super) async fn companion(&self) -> Result<Option<Companion>, Failure> {
        Ok(self.secret(&self.companion_key()).await?.as_ref().and_then(Companion::of))
    }

    pub(super) fn require_unpaused(&self) -> Result<(), Failure> {
        if rotation::is_paused(&self.object.annotations) {
            let paused = Failure::problem(format!("ExternalSecret {} is paused", self.object.key));
            return Err(paused.next(format!("remove its annotation {}", rotation::PAUSED)));
        }
        Ok(())
    }

    pub(super) async fn require_active(&self) -> Result<(), Failure> {
        restart::require_active(Site::read(&self.api, &self.clock).await, "do this on the Active")
    }

    /// Whether this is an emergency for which the operator restarts nothing, as far as the user may find out.
    pub(super) async fn only_revokes(&self) -> bool {
        self.is_emergency
            && presence::only_revokes(&self.api, &self.object.key.namespace, &self.clock)
                .await
                .unwrap_or_default()
    }

    /// Checks that a running operator carries out the request. If none does, it returns the failure to report.
    pub(super) async fn missing_operator(&self) -> Result<Option<Failure>, ApiError> {
        let namespace = &self.object.key.namespace;
        let is_served =
            presence::is_served(&self.api, namespace, &self.clock).await? || self.only_revokes().await;
        Ok((!is_served).then(|| {
            Failure::problem(format!("found no running operator that rotates in namespace {namespace}")).next(format!(
                "start Coffer's operator with {namespace} in --rotation-namespaces (rotations.namespaces in the chart), or label it for --rotation-namespace-selector"
            ))
        }))
    }

    /// Returns the failure to report if an earlier `--emergency` is pending, or still has a credential to revoke.
    /// Another request must neither remove nor inherit such an emergency.
    pub(super) async fn open_emergency(&self) -> Result<Option<Failure>, Failure> {
        let Some(emergency) = Emergency::of(&self.object.annotations) else { return Ok(None) };

        // A lease from before the annotation may have no GeneratorState yet.
        let target = self.secret(&self.object.target()).await?;
        let present =
            target.and_then(|it| Credentials::of(&it.metadata, &self.object.key.name)).unwrap_or_default();
        let recorded = self.states().await?;
        let mut valid = present.states().chain(recorded.iter().filter_map(|it| it.metadata.name.as_deref()));
        let is_open = self.object.annotations.get(ROTATE).is_some_and(|it| !it.is_empty())
            || valid.any(|name| emergency.states.iter().any(|it| it == name));

        let name = quote(&format!("externalsecret/{}", self.object.key.name));
        let open = Failure::problem(
            "an emergency is unfinished, and revokes its credentials as soon as they are replaced",
        );
        Ok(is_open.then(|| {
            open.next(format!(
                "wait for it with: {}\n  or withdraw it with: kubectl annotate{} {name} {ROTATE}- {REVOKE}-",
                self.rotate("--status --wait"),
                self.scope
            ))
        }))
    }

    /// Fails if `--emergency` has declared `generation` leaked. Coffer cannot revoke its values, so an undo would put
    /// them back in use.
    pub(super) fn require_not_leaked(&self, generation: u64) -> Result<(), Failure> {
        let emergency = Emergency::of(&self.object.annotations).unwrap_or_default();
        if !emergency.generations.contains(&generation) {
            return Ok(());
        }

        let name = quote(&format!("externalsecret/{}", self.object.key.name));
        Err(Failure::problem(format!("an emergency says that generation {generation} has leaked")).next(format!(
            "to restore it anyway, first withdraw the emergency with: kubectl annotate{} {name} {ROTATE}- {REVOKE}-",
            self.scope
        )))
    }

    /// Requests a refresh through an annotation. The same write removes the annotations of a finished emergency
    /// rotation.
    pub(super) async fn request_refresh(&self) -> Result<(), Failure> {
        self.require_unpaused()?;
        let now = rfc3339_micro(self.clock.now());
        match self.open_emergency().await? {
            Some(open) => {
                say(&format!("coffer: {}", open.message));
                self.annotate(json!({FORCE_SYNC: now})).await
            }
            None => self.annotate(json!({FORCE_SYNC: now, ROTATE: null, REVOKE: null})).await,
        }
    }

    pub(super) async fn request_rotation(&self, emergency: &Emergency) -> Result<(), Failure> {
        self.annotate(json!({ROTATE: emergency.to_string()})).await
    }

    async fn annotate(&self, annotations: Json) -> Result<(), Failure> {
        let patch = json!({"metadata": {"uid": self.object.uid, "annotations": annotations}});
        self.patch(&EXTERNAL_SECRETS, &self.object.key, patch).await.map_err(|error| self.failed(&error))
    }

    async fn patch(&self, resource: &Resource, key: &ObjectKey, patch: Json) -> Result<(), ApiError> {
        let path = resource.path(&key.namespace, &key.name, "");
        let dry_run = if self.is_dry_run { "&dryRun=All" } else { "" };
        let request = http::Request::patch(format!("{path}?fieldManager={MANAGER}{dry_run}"))
            .header(http::header::CONTENT_TYPE, "application/merge-patch+json")
            .body(patch.to_string().into_bytes())
            .map_err(|error| ApiError::unreachable(error.to_string()))?;
        self.api.request::<IgnoredAny>(request).await.map(drop)
    }

    /// Requests that generation `number` is restored. Returns false if the companion Secret has changed since
    /// it was read.
    pub(super) async fn request_undo(&self, companion: &Companion, number: u64) -> Result<bool, Failure> {
        let annotations = json!({rotation::UNDO: number.to_string()});
        let patch =
            json!({"metadata": {"resourceVersion": companion.resource_version, "annotations": annotations}});
        match self.patch(&SECRETS, &self.companion_key(), patch).await {
            Err(error) if error.is_conflict() => Ok(false),
            result => result.map(|()| true).map_err(|error| self.failed(&error)),
        }
    }
}

/// If `failure` says that no ExternalSecret writes a Secret which exists, says how to replace its values instead.
async fn advise_on_hand_made(
    global: &Global,
    server: &Server,
    reference: &Reference,
    failure: Failure,
) -> Failure {
    let (Reference::Secret(name) | Reference::Bare(name)) = reference else { return failure };
    let key = ObjectKey::new(server.client.default_namespace(), name);
    if failure.exit != Exit::Problem {
        return failure;
    }
    let Ok(Some(secret)) = inventory::Secret::get(&server.client, InputKind::Secret, &key).await else {
        return failure;
    };

    let options = global.trace_options();
    let advice = ReplacementAdvice::new(&secret);
    let mut next = printable(&advice.to_replace("", &Inventory::default(), &options));
    next.extend(advice.to_rotate(&options).map(|command| format!("\n  to make it rotate, run: {command}")));
    Failure::problem(format!("no ExternalSecret writes Secret {key}")).next(next)
}

async fn read(server: &Server, api: &Api, key: &ObjectKey) -> Result<ExternalSecret, Failure> {
    let object = api.get::<Object>(&EXTERNAL_SECRETS, key).await.map_err(|error| failed(server, &error))?;
    if let Some(found) = object.and_then(|it| ExternalSecret::new(it, None, None)) {
        return Ok(found);
    }

    let absent = Failure::problem(format!("ExternalSecret {key} does not exist"))
        .next("use -n to select another namespace");
    Err(notices::blame_missing_crds(server, absent).await)
}

fn failed(server: &Server, error: &ApiError) -> Failure {
    Failure::unreachable(printable(&format!("{}: {}", server.url, error.message)))
}
