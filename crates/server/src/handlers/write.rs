//! The context and the steps that all writes share: admission, field management and generated metadata.

use std::borrow::Cow;
use std::time::Duration;

use coffer_auth::ports::{Admission, Attributes, Context, Operation, Reinvocation, Trail};
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldErrors, to_status};
use coffer_types::validation::meta;
use coffer_types::{Status, Value, random};

use super::call::{Call, Output};
use super::forms::ResourceForms;
use super::options::{FieldValidation, WriteOptions};
use crate::resources::Resource;
use crate::state::Server;
use crate::wire::{Decoded, Writer};

/// The characters of a generated name's suffix, as upstream.
const SUFFIX_ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Length of a generated name's suffix.
const SUFFIX_LENGTH: usize = 5;

/// A longer `generateName` is truncated to this many bytes.
const MAX_GENERATED_BASE: usize = 58;

/// The context of one write, which comes from a request or from the server itself.
pub(crate) struct Scope<'a> {
    pub(crate) server: &'a Server,
    pub(crate) resource: &'a Resource,
    /// The user and the target of the write. The verb is that of the request.
    pub(crate) attributes: Attributes,
    /// The namespace in the object's key, which is "" for cluster-scoped objects.
    pub(crate) namespace: String,
    /// The object's name, or "" when a POST creates it.
    pub(crate) name: String,
    /// The subresource that is written, or "".
    pub(crate) subresource: String,
    pub(crate) options: WriteOptions,
    /// The field manager that is recorded in `managedFields`.
    pub(crate) manager: String,
    /// Whether `managedFields` are kept. They are dropped from an object that is otherwise too large for the store.
    pub(crate) tracks_fields: bool,
    /// Whether admission runs. Most of the server's own writes skip it.
    pub(crate) admission: bool,
    /// The request's deadline on the monotonic clock.
    pub(crate) deadline: Option<Duration>,
    /// Collects the annotations of the request's audit event.
    pub(crate) trail: Trail,
    /// The DeleteOptions of a deletion, for admission.
    pub(crate) deletion: Option<Value>,
    /// Whether the object is deleted as part of a collection.
    pub(crate) of_collection: bool,
    /// Whether the object is a new Job without labels. As upstream, it gets all labels of its template, including the
    /// generated ones.
    pub(crate) inherits_labels: bool,
    pub(crate) warnings: Vec<String>,
}

impl<'a> Scope<'a> {
    /// Builds the scope of the write that a request makes.
    pub(crate) fn of_call(call: &'a Call, resource: &'a Resource, options: WriteOptions) -> Self {
        Self {
            server: &call.server,
            resource,
            attributes: call.attributes.clone(),
            namespace: call.storage_namespace(resource),
            name: call.info.name.clone(),
            subresource: call.info.subresource.clone(),
            manager: call.manager(&options),
            tracks_fields: true,
            options,
            admission: true,
            deadline: call.deadline,
            trail: call.trail.clone(),
            deletion: None,
            of_collection: false,
            inherits_labels: false,
            warnings: Vec::new(),
        }
    }

    /// Returns the decoded object, after turning its unknown and duplicate fields into an error or warnings, as
    /// `fieldValidation` requests.
    pub(crate) fn check_strict_errors(&mut self, decoded: Decoded) -> Result<Value, Status> {
        if !decoded.strict.is_empty() {
            match self.options.validation {
                FieldValidation::Ignore => {}
                FieldValidation::Warn => {
                    let texts = decoded.strict.iter().flat_map(|text| warnings_of(text));
                    self.warnings.extend(texts);
                }
                FieldValidation::Strict => {
                    let mut info = self.resource.info.clone();
                    if let Some(subresource) = self.resource.info.subresource(&self.subresource) {
                        info.kind.clone_from(&subresource.kind);
                    }
                    return Err(crate::wire::undecodable(
                        &info,
                        &format!("strict decoding error: {}", decoded.strict.join(", ")),
                    ));
                }
            }
        }
        Ok(decoded.object)
    }

    /// Checks that the object is in the request's namespace. A missing namespace is filled in, and that of a
    /// cluster-scoped object is removed.
    pub(crate) fn ensure_namespace(&self, object: &mut Value) -> Result<(), Status> {
        let own = object.namespace();
        if own == self.namespace {
            return Ok(());
        }
        if own.is_empty() {
            object.set_meta_str("namespace", &self.namespace);
            return Ok(());
        }
        if self.namespace.is_empty() {
            // The resource is cluster-scoped.
            object.remove(&["metadata", "namespace"]);
            return Ok(());
        }
        Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ))
    }

    /// Runs mutating admission on `object`. The plugins run a second time if one requests reinvocation, and those
    /// that must be last run once at the end.
    pub(crate) async fn mutate(
        &mut self,
        operation: Operation,
        old: Option<&Value>,
        mut object: Option<&mut Value>,
    ) -> Result<(), Status> {
        if operation == Operation::Create && self.resource.terminating {
            let (info, name) = (&self.resource.info, object.as_deref().map_or("", Value::name));
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(&info.group, &info.plural, name, why));
        }
        if !self.admission {
            return Ok(());
        }

        // Build the request that the plugins see. They run in an async block, so that their warnings are kept even if
        // one of them fails.
        let attributes = self.admission_attributes(object.as_deref().or(old));
        let parts = self.admission_parts(&attributes, operation, object.as_deref());
        let mut warnings = Vec::new();
        let outcome = async {
            let context = parts.context(self);
            let request = self.admission_request(&attributes, operation, old, &context);
            // One pass through the plugins, without those that must run last.
            let round = async |object: &mut Option<&mut Value>, warnings: &mut Vec<String>| {
                for plugin in self.server.admission.iter().filter(|plugin| !plugin.is_last()) {
                    plugin.mutate(&request, object.as_deref_mut(), warnings).await?;
                }
                Ok::<(), Status>(())
            };

            round(&mut object, &mut warnings).await?;
            if context.reinvocation.is_wanted() {
                context.reinvocation.begin_second();
                round(&mut object, &mut warnings).await?;
            }
            for plugin in self.server.admission.iter().filter(|plugin| plugin.is_last()) {
                plugin.mutate(&request, object.as_deref_mut(), &mut warnings).await?;
            }
            Ok(())
        };
        let outcome = outcome.await;
        self.warnings.append(&mut warnings);

        // Admission must not move the object out of the namespace under which it is stored.
        let written = object.filter(|_| operation != Operation::Connect);
        outcome.and_then(|()| written.map_or(Ok(()), |object| self.ensure_namespace(object)))
    }

    /// Runs every validating admission plugin, and stops at the first rejection.
    pub(crate) async fn validate(
        &mut self,
        operation: Operation,
        old: Option<&Value>,
        object: Option<&Value>,
    ) -> Result<(), Status> {
        if !self.admission {
            return Ok(());
        }

        let attributes = self.admission_attributes(object.or(old));
        let parts = self.admission_parts(&attributes, operation, object);
        let mut warnings = Vec::new();
        let outcome = async {
            let context = parts.context(self);
            let request = self.admission_request(&attributes, operation, old, &context);
            for plugin in &self.server.admission {
                plugin.validate(&request, object, &mut warnings).await?;
            }
            Ok(())
        };
        let outcome = outcome.await;
        self.warnings.append(&mut warnings);
        outcome
    }

    /// Runs mutating and validating admission for a deletion. As upstream, callers do so right before each write.
    pub(crate) async fn admit_deletion(&mut self, object: &Value) -> Result<(), Status> {
        self.mutate(Operation::Delete, Some(object), None).await?;
        self.validate(Operation::Delete, Some(object), None).await
    }

    /// Returns the request's attributes for admission. A missing name comes from the object, and a Namespace is its
    /// own namespace.
    fn admission_attributes(&self, object: Option<&Value>) -> Cow<'_, Attributes> {
        let mut attributes = Cow::Borrowed(&self.attributes);
        if attributes.name.is_empty()
            && let Some(object) = object
        {
            object.name().clone_into(&mut attributes.to_mut().name);
        }
        let of_namespace = attributes.group.is_empty() && attributes.resource == "namespaces";
        if of_namespace && attributes.namespace.is_empty() {
            let attributes = attributes.to_mut();
            attributes.namespace.clone_from(&attributes.name);
        }
        attributes
    }

    /// Collects what admission plugins receive alongside the object: its name, the request's options, its conversions
    /// and the state of reinvocation.
    fn admission_parts<'r>(
        &'r self,
        attributes: &'r Attributes,
        operation: Operation,
        object: Option<&Value>,
    ) -> AdmissionParts<'r> {
        let name = match (self.of_collection, self.attributes.name.as_str()) {
            (true, _) => "",
            (false, "") => object.map(Value::name).unwrap_or_default(),
            (false, name) => name,
        };
        let options = match operation {
            Operation::Create => self.options.to_value("CreateOptions"),
            Operation::Update => self.options.to_value("UpdateOptions"),
            Operation::Delete => self.deletion.clone().unwrap_or_default(),
            Operation::Connect => Value::Null,
        };
        let forms = ResourceForms::new(self.server, self.resource, attributes, &self.subresource);
        AdmissionParts { forms, name: name.to_owned(), options, reinvocation: Reinvocation::default() }
    }

    fn admission_request<'r>(
        &'r self,
        attributes: &'r Attributes,
        operation: Operation,
        old: Option<&'r Value>,
        context: &'r Context<'r>,
    ) -> Admission<'r> {
        let info = &self.resource.info;
        let kind = info.subresource(&self.subresource).map_or(&info.kind, |subresource| &subresource.kind);
        Admission { attributes, operation, kind, old, dry_run: self.options.dry_run, context }
    }

    /// Updates the `managedFields` of `object` with the changes from `old`, or removes them if they are not tracked.
    pub(crate) async fn record_manager(&self, old: Option<&Value>, object: &mut Value) {
        if !self.tracks_fields {
            object.remove(&["metadata", "managedFields"]);
            return;
        }
        let api_version = self.resource.info.api_version();
        self.writer(&api_version).record(&self.resource.wire, old, object).await;
    }

    /// Describes this write for the tracking of `managedFields`: its manager, version, subresource and time.
    pub(super) fn writer<'w>(&'w self, api_version: &'w str) -> Writer<'w> {
        Writer {
            manager: &self.manager,
            api_version,
            subresource: &self.subresource,
            reset: self.resource.strategy.reset_fields(&self.subresource),
            now: self.server.clock.now(),
        }
    }

    /// Removes duplicate owner references, with a warning.
    pub(crate) fn deduplicate_owners(&mut self, object: &mut Value, after_admission: bool) {
        self.warnings.extend(meta::deduplicate_owner_references(object, after_admission));
    }

    /// Sets the UID and the creation timestamp of a new object.
    pub(crate) fn fill_system_fields(&self, object: &mut Value) -> Result<(), Status> {
        let uid = random::uuid(&*self.server.random).map_err(Status::internal)?;
        object.set_meta_str("uid", &uid);
        let now = coffer_types::time::rfc3339(self.server.clock.now());
        object.set(&["metadata", "creationTimestamp"], now.as_str());
        Ok(())
    }

    /// Generates a name from a `generateName` prefix and a random suffix.
    pub(crate) fn generate_name(&self, base: &str) -> Result<String, Status> {
        let mut end = base.len().min(MAX_GENERATED_BASE);
        while !base.is_char_boundary(end) {
            end -= 1;
        }
        let mut name = base[..end].to_owned();
        while name.len() < end + SUFFIX_LENGTH {
            let mut byte = [0_u8; 1];
            self.server.random.fill(&mut byte).map_err(Status::internal)?;
            // Bytes above the last whole multiple would favour the first letters.
            let index = usize::from(byte[0]);
            if index < 256 / SUFFIX_ALPHABET.len() * SUFFIX_ALPHABET.len() {
                name.push(char::from(SUFFIX_ALPHABET[index % SUFFIX_ALPHABET.len()]));
            }
        }
        Ok(name)
    }

    /// Fails with 422 if there are any validation `errors`.
    pub(crate) fn reject_invalid(&self, name: &str, errors: &FieldErrors) -> Result<(), Status> {
        let info = &self.resource.info;
        // Upstream reports the Events of both groups as the core kind.
        let group = if info.group == "events.k8s.io" { "" } else { &info.group };
        if errors.is_empty() { Ok(()) } else { Err(to_status(group, &info.kind, name, errors)) }
    }
}

/// The values that admission plugins receive alongside the object.
struct AdmissionParts<'a> {
    forms: ResourceForms<'a>,
    name: String,
    options: Value,
    reinvocation: Reinvocation,
}

impl AdmissionParts<'_> {
    fn context<'c>(&'c self, scope: &'c Scope<'_>) -> Context<'c> {
        Context {
            forms: &self.forms,
            name: &self.name,
            options: &self.options,
            deadline: scope.deadline,
            reinvocation: &self.reinvocation,
            trail: &scope.trail,
        }
    }
}

/// Splits a strict decoding error into warnings. The YAML parser reports several problems in one message, one per
/// line.
pub(super) fn warnings_of(text: &str) -> impl Iterator<Item = String> {
    let text = text.strip_prefix("yaml: unmarshal errors:\n").unwrap_or(text);
    text.split('\n').map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned)
}

/// Whether a write failed because the object is too large for the store. Upstream then retries without managed
/// fields, except for a server-side apply.
pub(super) fn is_too_large(status: &Status) -> bool {
    status.code == 500 && status.message == "etcdserver: request is too large"
}

/// Returns the result of a write as a decoded object.
pub(crate) fn decoded(resource: &Resource, output: Output) -> Result<Value, Status> {
    match output {
        Output::Value(value) => Ok(value),
        Output::Stored(stored) => resource.wire.read(&stored),
    }
}
