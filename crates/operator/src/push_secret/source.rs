//! Reads or generates the Secrets to push, and applies the template.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use coffer_model::Selector;
use coffer_model::eso::generator::GeneratorRef;
use coffer_model::eso::push_secret::{SecretSource, Source, Spec};
use coffer_model::eso::template::Template;
use coffer_model::secret::Secret;
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::SourceSecret;
use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::render::{TemplateSources, render_template};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::informer;
use coffer_template::{Engine, Limit, Meter};
use kube::api::{ListParams, ObjectMeta};

use super::PushSecret;
use super::copies::Tokens;
use super::ledger::Input;
use super::ownership::Standing;
use crate::generator::{self, Run};
use crate::lookup::{EARLIER_STATES, SecretPages, secret_before};
use crate::object::Meta;
use crate::view::View;
use crate::wire;

pub(super) const GENERATOR_STATE_KEY: &str = "__pushsecret";
/// By the name of the Secret.
pub(super) type Versions = HashMap<String, Version>;

/// What was read of a Secret besides its content.
pub(super) struct Version {
    pub(super) resource_version: String,
    pub(super) tokens: Tokens,
    /// The UID of the ExternalSecret that owns it.
    pub(super) owner: Option<String>,
}

pub(super) enum Found {
    Secrets(Vec<SourceSecret>, Versions),
    /// The named Secret does not exist.
    Absent,
    /// The generator belongs to another controller class.
    OtherClass,
}

pub(super) async fn read(
    view: &View,
    owner: &PushSecret,
    source: &Source,
    run: &mut Run,
) -> Result<Found, String> {
    match (peek(view, owner, source).await?, &source.generator_ref) {
        (Peeked::Generated, Some(reference)) => generate(view, &owner.meta, reference, run).await,
        (Peeked::Secrets(secrets, versions), _) => {
            // An earlier spec may have used a generator.
            run.supersede(GENERATOR_STATE_KEY);
            Ok(Found::Secrets(secrets, versions))
        }
        _ => Ok(Found::Absent),
    }
}

/// A source that was read without side effects.
pub(super) enum Peeked {
    Secrets(Vec<SourceSecret>, Versions),
    /// The named Secret does not exist.
    Absent,
    /// Only running the generator would show the values.
    Generated,
}

pub(super) async fn peek(view: &View, owner: &PushSecret, source: &Source) -> Result<Peeked, String> {
    let mut versions = Versions::new();
    match (&source.secret, &source.generator_ref) {
        (Some(SecretSource { name: Some(name), .. }), _) => {
            let secret = get(view, &owner.meta.namespace, &name.0, &mut versions).await?;
            Ok(secret.map_or(Peeked::Absent, |secret| Peeked::Secrets(vec![secret], versions)))
        }
        (_, Some(_)) => Ok(Peeked::Generated),
        (Some(SecretSource { selector: Some(selector), .. }), _) => {
            Ok(Peeked::Secrets(list(view, owner, selector, &mut versions).await?, versions))
        }
        _ => Err("no secret selector provided".to_owned()),
    }
}

async fn get(
    view: &View,
    namespace: &str,
    name: &str,
    versions: &mut Versions,
) -> Result<Option<SourceSecret>, String> {
    let key = ObjectKey::new(namespace, name);
    match view.api.get(&SECRETS, &key).await.map_err(|error| error.to_string())? {
        // Absence can delete remote values, so one 404 is not enough: the watch must agree.
        None if view.caches.secrets.get(&key).is_some() => {
            Err("the Secret is cached but was not found".into())
        }
        None => Ok(None),
        Some(secret) => hold(secret, versions).await.map(Some),
    }
}

/// The source as `input` has read it, or the oldest state since then that the API server still has, with its version.
pub(super) async fn earlier(
    view: &View,
    namespace: &str,
    input: &Input,
) -> Result<Option<(SourceSecret, String)>, String> {
    let Some((present, oldest)) = history(view, namespace, input).await? else { return Ok(None) };
    let state = oldest.unwrap_or(present);
    let version = state.resource_version().to_owned();
    Ok(Some((hold(state, &mut Versions::new()).await?, version)))
}

/// The present state of the source of `input` and, if the API server has an earlier one, the closest to `input`.
async fn history(
    view: &View,
    namespace: &str,
    input: &Input,
) -> Result<Option<(Secret, Option<Secret>)>, String> {
    let key = ObjectKey::new(namespace, &input.secret);
    let failed = |error| format!("could not read an earlier state of Secret {}: {error}", key.name);
    let Some(present) = view.api.get::<Secret>(&SECRETS, &key).await.map_err(failed)? else {
        return Ok(None);
    };
    let mut oldest = None;
    for _ in 0..EARLIER_STATES {
        let state = oldest.as_ref().unwrap_or(&present);
        if state.resource_version() == input.version {
            break;
        }
        let Some(before) = secret_before(&view.api, &key, state).await.map_err(failed)? else { break };
        oldest = Some(before);
    }
    Ok(Some((present, oldest)))
}

/// The version of the named source of `owner`, if the history shows that it has the data of every current record.
pub(super) async fn version_with_same_data(
    view: &View,
    owner: &PushSecret,
) -> Result<Option<String>, String> {
    let mut inputs = owner.ledger.records().filter(|it| !it.stale).map(|it| it.input.as_ref());
    let first = inputs.next().flatten().filter(|it| Some(it.secret.as_str()) == owner.source_name());
    let Some(input) = first.filter(|_| inputs.all(|it| it == first)) else { return Ok(None) };
    let Some((present, Some(then))) = history(view, &owner.meta.namespace, input).await? else {
        return Ok(None);
    };
    let is_same = then.resource_version() == input.version && then.data == present.data;
    Ok(is_same.then(|| present.resource_version().to_owned()))
}

async fn list(
    view: &View,
    owner: &PushSecret,
    selector: &Selector,
    versions: &mut Versions,
) -> Result<Vec<SourceSecret>, String> {
    let mut pages = SecretPages::new(&owner.meta.namespace, &selector.valid()?.to_string());
    let mut sources = Vec::new();
    while let Some(page) = pages.next(&view.api).await.map_err(|error| error.to_string())? {
        for secret in page.into_iter().filter(|it| !is_copy(owner, &it.metadata)) {
            sources.push(hold(secret, versions).await?);
        }
    }
    Ok(sources)
}

/// The names of the Secrets that `selector` matches. It reads no value.
pub(super) async fn names(
    view: &View,
    owner: &PushSecret,
    selector: impl ToString,
) -> Result<BTreeSet<String>, ApiError> {
    let secrets: kube::Api<wire::Watched> =
        informer::dynamic(view.api.client().clone(), &SECRETS, &owner.meta.namespace);
    let list = secrets.list_metadata(&ListParams::default().labels(&selector.to_string())).await?;
    Ok(list
        .items
        .into_iter()
        .map(|it| it.metadata)
        .filter(|it| !is_copy(owner, it))
        .filter_map(|it| it.name)
        .collect())
}

/// Whether `owner` has created this Secret. It has the labels of its source, so the selector matches it too.
fn is_copy(owner: &PushSecret, secret: &ObjectMeta) -> bool {
    secret.uid.is_some()
        && owner.ledger.records().any(|it| it.standing == Standing::Created && it.identity == secret.uid)
}

async fn generate(
    view: &View,
    owner: &Meta,
    reference: &GeneratorRef,
    run: &mut Run,
) -> Result<Found, String> {
    let resolved = generator::resolve(view, &owner.namespace, reference).await?;
    if !resolved.is_ours(view) {
        return Ok(Found::OtherClass);
    }
    let data = run.generate(&resolved, GENERATOR_STATE_KEY).await?;
    let (name, namespace) = ("___generated-secret".to_owned(), owner.namespace.clone());
    Ok(Found::Secrets(
        vec![SourceSecret { name, namespace, data, ..SourceSecret::default() }],
        Versions::new(),
    ))
}

/// Counts a source against the budget, and notes its version.
async fn hold(mut secret: Secret, versions: &mut Versions) -> Result<SourceSecret, String> {
    let resource_version = secret.metadata.resource_version.take().unwrap_or_default();
    let mut owners = secret.metadata.owner_references.iter().flatten();
    let owner = owners.find(|it| it.kind == EXTERNAL_SECRETS.kind).map(|it| it.uid.clone());
    let version = Version { resource_version, tokens: Tokens::of(&secret), owner };
    let source = convert(secret);
    versions.insert(source.name.clone(), version);
    let texts = source.labels.iter().chain(&source.annotations).map(|(key, value)| key.len() + value.len());
    let size = budget::size(&source.data) + texts.sum::<usize>();
    Budget::current().keep(size).await?;
    Ok(source)
}

fn convert(secret: Secret) -> SourceSecret {
    SourceSecret {
        name: secret.metadata.name.unwrap_or_default(),
        namespace: secret.metadata.namespace.unwrap_or_default(),
        secret_type: secret.secret_type.unwrap_or_default(),
        labels: secret.metadata.labels.unwrap_or_default(),
        annotations: secret.metadata.annotations.unwrap_or_default(),
        data: secret.data,
    }
}

/// Applies the template of `spec`, if it has one. The outer error is a failed read or wait, and the inner one is the
/// template's own.
pub(super) async fn render(
    view: &View,
    owner: &Meta,
    spec: &Spec,
    secrets: &mut [SourceSecret],
) -> Result<Result<(), String>, String> {
    let Some(template) = &spec.template else { return Ok(Ok(())) };
    let sources = view.resolver.template_sources(&owner.namespace, Some(template)).await?;
    render_with(view, template, sources, secrets).await
}

/// [`render`] with `sources` that were read before.
pub(super) async fn render_with(
    view: &View,
    template: &Template,
    sources: TemplateSources,
    secrets: &mut [SourceSecret],
) -> Result<Result<(), String>, String> {
    let inputs = Arc::new((template.clone(), sources, view.resolver.engine.clone()));
    for secret in secrets {
        let (inputs, original) = (inputs.clone(), secret.clone());
        let render = move |meter: &Meter| -> Result<SourceSecret, String> {
            let ((template, sources, engine), mut secret) = (&*inputs, original.clone());
            apply_template(&mut secret, template, sources, &engine.with_meter(meter)).map(|()| secret)
        };
        match Budget::current().run(render).await {
            Ok(Ok(rendered)) => *secret = rendered,
            Ok(Err(why)) => return Ok(Err(why)),
            Err(Limit::Wait) => return Err(Limit::Wait.into()),
            Err(limit) => return Ok(Err(limit.into())),
        }
    }
    Ok(Ok(()))
}

/// The original keys remain, whatever the template's merge policy.
pub(super) fn apply_template(
    secret: &mut SourceSecret,
    template: &Template,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<(), String> {
    let rendered = render_template(template, engine, &secret.data, sources)?;
    secret.secret_type.clone_from(&template.secret_type);
    secret.data.extend(rendered.data);
    secret.labels.extend(rendered.labels);
    secret.annotations.extend(rendered.annotations);
    Ok(())
}
