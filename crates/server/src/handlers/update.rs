//! PUT, and the steps from the stored object to the new one that PUT and PATCH share.

use async_trait::async_trait;
use coffer_auth::ports::{Decision, Operation};
use coffer_store::registry::{Current, DeleteCheck, Preconditions, ReadAt, Updater};
use coffer_types::fields::ignore_timestamps;
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path, to_status};
use coffer_types::validation::meta;
use coffer_types::{Status, Value};
use http::{Response, StatusCode};

use super::answer::{accept_object, answer_object};
use super::call::{Call, Output};
use super::create;
use super::options::{WriteOptions, WriteVerb, parse_unsigned};
use super::patching::{Kind, Patch};
use super::write::{Scope, is_too_large};
use crate::body::Body;
use crate::negotiate;
use crate::resources::Resource;
use crate::resources::strategy::Stamp;
use crate::service_addresses::{self, Claims};

/// Upstream's message for a write that is based on an outdated `resourceVersion`.
pub(super) const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// The code of an internal `Status` that aborts an update which leaves a terminating object without finalizers or a
/// grace period, so that it must be removed instead. It never leaves this file.
const RELEASED: u16 = 0;
/// The code of an internal `Status` that aborts the removal of an object whose last finalizer an update has dropped,
/// because another writer has changed it. The update is then repeated.
const OVERTAKEN: u16 = 1;

pub(super) async fn handle(call: &mut Call, resource: &Resource) -> Result<Response<Body>, Status> {
    let accepted = accept_object(call, &resource.info)?;
    let media = negotiate::content_type(&call.headers, resource.info.behaviour.offers)?;
    let body = call.read_body().await?;
    let options = WriteOptions::parse(&call.query, WriteVerb::Update)?;

    let mut scope = Scope::of_call(call, resource, options);
    let decoded = resource.wire.decode(&body, media)?;
    let outcome = async {
        let object = scope.check_strict_errors(decoded)?;
        let object = named_as_url(&scope, object)?;
        let create = resource.info.behaviour.create_on_update && scope.subresource.is_empty();
        run(&mut scope, &Change::Replace(object), create).await
    }
    .await;
    let warnings = std::mem::take(&mut scope.warnings);
    drop(scope);
    call.warnings.extend(warnings);

    let done = outcome?;
    let code = if done.created { StatusCode::CREATED } else { StatusCode::OK };
    answer_object(call, resource, &accepted, code, &done.output)
}

/// Checks that the object has the name and namespace in the URL. A missing namespace is filled in.
pub(super) fn named_as_url(scope: &Scope<'_>, mut object: Value) -> Result<Value, Status> {
    scope.ensure_namespace(&mut object)?;
    let own = object.name();
    let wanted = scope.name.as_str();
    if own == wanted {
        return Ok(object);
    }
    Err(Status::bad_request(if own.is_empty() {
        format!("the name of the object ({wanted} based on URL) was undeterminable: name must be provided")
    } else {
        format!("the name of the object ({own}) does not match the name on the URL ({wanted})")
    }))
}

/// How an update derives the new object from the stored one.
pub(crate) enum Change {
    /// A PUT replaces the object with this one.
    Replace(Value),
    /// A PATCH applies this patch to the object.
    Patch(Patch),
}

impl Change {
    pub(super) fn is_apply(&self) -> bool {
        matches!(self, Self::Patch(Patch { kind: Kind::Apply, .. }))
    }
}

/// The result of an update: the object, and whether it had to be created.
pub(crate) struct Done {
    pub(crate) output: Output,
    pub(crate) created: bool,
}

/// Performs a PUT or a PATCH of the object that `scope` names. A missing object is created if `create` is set.
pub(crate) async fn run(scope: &mut Scope<'_>, change: &Change, create: bool) -> Result<Done, Status> {
    loop {
        match attempt(scope, change, create).await {
            // An object that is too large for the store is retried without its managed fields.
            Err(status) if scope.tracks_fields && !change.is_apply() && is_too_large(&status) => {
                scope.tracks_fields = false;
            }
            // Each retry means that another writer has made progress, so this needs no limit.
            Err(status) if status.code == OVERTAKEN => {}
            outcome => return outcome,
        }
    }
}

/// Makes one attempt at a PUT or a PATCH. If it drops the last finalizer of a terminating object, the object is removed
/// instead. With `create`, a missing object is created.
async fn attempt(scope: &mut Scope<'_>, change: &Change, create: bool) -> Result<Done, Status> {
    let preconditions = match change {
        Change::Replace(object) if !object.uid().is_empty() => {
            Preconditions { uid: Some(object.uid().to_owned()), ..Preconditions::default() }
        }
        _ => Preconditions::default(),
    };
    let resource = scope.resource;
    let registry = resource.registry()?;
    let namespace = scope.namespace.clone();
    let name = scope.name.clone();
    let dry_run = scope.options.dry_run;

    // The store calls `updater` with the stored object, to compute the new one. It leaves behind what is needed below:
    // the cluster IPs that it has allocated (`claims`), the old and the new Service if those IPs change (`replaced`),
    // and the object if it has lost its last finalizer (`released_object`).
    let mut updater = ObjectUpdater {
        scope,
        change,
        created: false,
        released_object: None,
        claims: Claims::default(),
        replaced: None,
    };
    let result = if dry_run {
        updater.dry_run(&namespace, &name, create).await
    } else {
        registry.update(&namespace, &name, &preconditions, create, &mut updater).await.map(Output::Stored)
    };
    let ObjectUpdater { created, released_object, claims, replaced, .. } = updater;

    // For a Service, free the cluster IPs that a failed write has claimed, or those that a successful one has replaced.
    match &result {
        Ok(_) => claims.unlock_ports(scope.server).await,
        Err(_) => claims.release(scope.server).await,
    }
    if let Some(replaced) = replaced.filter(|_| result.is_ok() && !dry_run) {
        service_addresses::release(scope.server, &replaced.0, Some(&replaced.1)).await;
    }

    // `RELEASED` is no failure: the updater has aborted the write because the object must be removed.
    match (result, released_object) {
        (Ok(output), _) => Ok(Done { output, created }),
        (Err(status), Some(object)) if status.code == RELEASED => {
            let output = remove_released(scope, object).await?;
            Ok(Done { output, created: false })
        }
        (Err(status), _) => Err(status),
    }
}

/// Removes a deleted object whose last finalizer the update has removed.
async fn remove_released(scope: &Scope<'_>, object: Value) -> Result<Output, Status> {
    if scope.options.dry_run {
        return Ok(Output::Value(object));
    }
    let preconditions = Preconditions { uid: Some(object.uid().to_owned()), ..Preconditions::default() };
    let registry = scope.resource.registry()?;
    let mut check = StillReleased { resource: scope.resource, version: object.resource_version().to_owned() };
    match registry.delete(&scope.namespace, &scope.name, &preconditions, &mut check).await {
        Ok(_) => {
            if service_addresses::is_service(scope) {
                service_addresses::release(scope.server, &object, None).await;
            }
            Ok(Output::Value(object))
        }
        // Another request has removed the object, which has the same result.
        Err(status) if status.code == 404 => Ok(Output::Value(object)),
        Err(status) => Err(status),
    }
}

/// The check before a terminating object is removed because an update has dropped its last finalizer. It fails if
/// another writer has changed the object and something still holds it. The update is then repeated.
///
/// The stored object still has the finalizer that the update removed, so an unchanged version is enough.
struct StillReleased<'a> {
    resource: &'a Resource,
    /// The `resourceVersion` on which the update was based.
    version: String,
}

#[async_trait]
impl DeleteCheck for StillReleased<'_> {
    async fn check(&mut self, object: &Value) -> Result<(), Status> {
        let released =
            self.resource.strategy.is_released(object) || object.resource_version() == self.version;
        if released { Ok(()) } else { Err(Status::new(OVERTAKEN, "", "")) }
    }
}

/// Computes the new object of a PUT or a PATCH from the stored one, again after each conflict. It also records what the
/// caller must do after the write.
struct ObjectUpdater<'s, 'a> {
    scope: &'s mut Scope<'a>,
    change: &'s Change,
    created: bool,
    /// The new object, if the update has dropped the last finalizer of a terminating object, which must now be removed.
    released_object: Option<Value>,
    /// The cluster IPs that the last attempt allocated to a Service. They must be freed if the write fails.
    claims: Claims,
    /// The old and the new Service, if the update changes its cluster IPs.
    replaced: Option<Box<(Value, Value)>>,
}

#[async_trait]
impl Updater for ObjectUpdater<'_, '_> {
    async fn update(&mut self, current: Current) -> Result<Value, Status> {
        match current.object {
            None => self.create().await,
            Some(old) => {
                let old = self.scope.resource.wire.served(old);
                self.change(old, current.revision).await
            }
        }
    }
}

impl ObjectUpdater<'_, '_> {
    /// Performs a dry run: every step of the update except the write to the store.
    async fn dry_run(&mut self, namespace: &str, name: &str, create: bool) -> Result<Output, Status> {
        let registry = self.scope.resource.registry()?;
        let current = match registry.get(namespace, name, ReadAt::Latest).await {
            Ok(stored) => Current { revision: stored.revision, object: Some(registry.decode(&stored)?) },
            Err(status) if status.code == 404 && create => Current { object: None, revision: 0 },
            Err(status) => return Err(status),
        };
        let object = self.update(current).await?;
        self.scope.resource.wire.as_read(object).map(Output::Value)
    }

    /// Builds, admits and validates the object for an update that finds none. The user also needs the verb `create`.
    async fn create(&mut self) -> Result<Value, Status> {
        let scope = &mut *self.scope;
        let mut object = match self.change {
            Change::Replace(object) => object.clone(),
            Change::Patch(patch) => patch.new_object(scope).await?,
        };

        let mut attributes = scope.attributes.clone();
        "create".clone_into(&mut attributes.verb);
        if scope.admission
            && let (Decision::Deny(reason) | Decision::NoOpinion(reason), _) =
                scope.server.authorizer.authorize(&attributes).await
        {
            return Err(coffer_auth::authz::forbidden(&attributes, &reason));
        }

        let replaces = matches!(self.change, Change::Replace(_));
        object.set_meta_str("resourceVersion", "");
        meta::wipe_system_fields(&mut object);
        scope.deduplicate_owners(&mut object, false);
        if replaces {
            scope.record_manager(None, &mut object).await;
        }
        scope.mutate(Operation::Create, None, Some(&mut object)).await?;

        // The key comes from the name in the URL, so admission must not have changed the name.
        let mut object = named_as_url(scope, object)?;
        scope.fill_system_fields(&mut object)?;
        std::mem::take(&mut self.claims).release(scope.server).await;
        self.claims = service_addresses::allocate(scope, &mut object, None).await?;
        create::prepare(scope, &mut object).await?;
        self.created = true;
        Ok(object)
    }

    /// Builds, admits and validates the new state of `old`, which is stored at `revision`.
    async fn change(&mut self, old: Value, revision: i64) -> Result<Value, Status> {
        let scope = &mut *self.scope;
        self.created = false;
        let mut new = match self.change {
            Change::Replace(object) => object.clone(),
            Change::Patch(patch) => patch.apply(scope, &old).await?,
        };

        // Update `managedFields`, which a server-side apply has done already, run mutating admission, and check the
        // `resourceVersion`. Duplicate owner references are removed both before and after admission.
        scope.deduplicate_owners(&mut new, false);
        if !self.change.is_apply() {
            scope.record_manager(Some(&old), &mut new).await;
        }
        scope.mutate(Operation::Update, Some(&old), Some(&mut new)).await?;
        check_version(scope, self.change, &mut new, revision)?;
        // Copy the metadata that only the server sets from the old object.
        meta::take_over(&mut new, &old);
        scope.deduplicate_owners(&mut new, true);

        // Allocate the cluster IPs of a Service, after freeing those that an earlier attempt has claimed.
        std::mem::take(&mut self.claims).release(scope.server).await;
        self.claims = service_addresses::allocate(scope, &mut new, Some(&old)).await?;

        // Apply the kind's own rules: restore the fields that this write may not change, and set those that record its
        // user or time.
        let strategy = &*scope.resource.strategy;
        let subresource = scope.subresource.clone();
        strategy.prepare_update(&subresource, &mut new, &old);
        let now = coffer_types::time::rfc3339(scope.server.clock.now());
        let stamp = Stamp { user: &scope.attributes.user, now: &now };
        strategy.stamp(&subresource, &mut new, Some(&old), &stamp);
        // A write that changes only the timestamps of managed fields must be a no-op.
        ignore_timestamps(&mut new, &old);

        // Validate the result, first by the kind's rules and then by validating admission.
        let mut warnings = Vec::new();
        let errors = strategy.validate_update_warning(&subresource, &new, &old, &mut warnings);
        scope.warnings.extend(warnings);
        scope.reject_invalid(&scope.name, &errors)?;
        scope.warnings.extend(strategy.warnings(&new, Some(&old)));
        scope.validate(Operation::Update, Some(&old), Some(&new)).await?;

        // If nothing holds a terminating object any more, abort the write, so that the caller removes the object.
        if old.deletion_timestamp().is_some() && strategy.is_released(&new) {
            self.released_object = Some(new);
            return Err(Status::new(RELEASED, "", ""));
        }

        // Keep both states of a Service whose cluster IPs change, so that the caller frees the old ones after the
        // write.
        if service_addresses::changes_cluster_ips(scope, &old, &new) {
            self.replaced = Some(Box::new((old, new.clone())));
        }
        Ok(new)
    }
}

/// Checks that the new object's `resourceVersion` is the stored `revision`, and then sets it to that. A patch may
/// omit it, and so may a PUT of a resource that allows unconditional updates.
pub(super) fn check_version(
    scope: &Scope<'_>,
    change: &Change,
    new: &mut Value,
    revision: i64,
) -> Result<(), Status> {
    let info = &scope.resource.info;
    let wanted = match new.resource_version() {
        "" => 0,
        text => parse_unsigned(text).map_err(Status::plain)?,
    };
    if wanted == 0 {
        if !info.behaviour.unconditional_update && matches!(change, Change::Replace(_)) {
            let error = FieldError::invalid(
                &Path::of(&["metadata", "resourceVersion"]),
                0,
                "must be specified for an update",
            );
            return Err(to_status(&info.group, &info.plural, &scope.name, &[error]));
        }
    } else if wanted != revision {
        return Err(Status::conflict(&info.group, &info.plural, &scope.name, MODIFIED));
    }
    new.set_meta_str("resourceVersion", &revision.to_string());
    Ok(())
}
