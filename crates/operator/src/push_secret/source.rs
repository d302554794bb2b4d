//! Reads the Secrets to push, and applies the template. It writes nothing.
//!
//! A selector never pushes Coffer's own Secrets, or a copy that the PushSecret has created.

use std::collections::BTreeSet;
use std::sync::Arc;

use coffer_model::annotations::credentials::Credentials;
use coffer_model::annotations::is_internal;
use coffer_model::eso::push_secret::SecretSource;
use coffer_model::eso::template::Template;
use coffer_model::secret::Secret;
use coffer_providers::budget::{self, Budget};
use coffer_providers::contract::{SecretMap, SourceSecret};
use coffer_resolver::bookkeeping;
use coffer_resolver::render::{TemplateSources, render_template};
use coffer_runtime::api::{ApiError, ObjectKey, SECRETS};
use coffer_runtime::informer;
use coffer_template::{Draws, Engine, Meter};
use kube::api::{ListParams, ObjectMeta};

use crate::api::lookup::secret_pages;
use crate::api::wire;
use crate::context::view::View;
use crate::push_record::error::Error;
use crate::push_record::ledger::{Input, Ownership, Tokens};
use crate::push_record::object::PushSecret;

/// A Secret or the output of a generator, with what a receipt says about it.
#[derive(Clone, Default)]
pub(super) struct Source {
    pub(super) secret: Arc<SourceSecret>,
    pub(super) input: Input,
    pub(super) tokens: Option<Tokens>,
}

impl Source {
    pub(super) fn generated(object: &PushSecret, data: SecretMap) -> Self {
        let name = "___generated-secret".to_owned();
        let namespace = object.meta.namespace.clone();
        let input = Input { generation: object.meta.generation, ..Input::default() };
        Self {
            secret: Arc::new(SourceSecret { name, namespace, data, ..SourceSecret::default() }),
            input,
            tokens: None,
        }
    }
}

/// The Secrets that `selector` names or matches.
pub(super) async fn read(
    view: &View,
    object: &PushSecret,
    selector: Option<&SecretSource>,
) -> Result<Vec<Source>, Error> {
    let namespace = &object.meta.namespace;
    let mut sources = Vec::new();
    match selector {
        Some(SecretSource { name: Some(name), .. }) => {
            let key = ObjectKey::new(namespace, &name.0);
            match view.api.get::<Secret>(&SECRETS, &key).await.map_err(Error::api("read it"))? {
                // Absence can delete remote values, so one 404 is not enough: the watch must agree.
                None if view.caches.secrets.get(&key).is_some() => return Err(Error::SourceUnsettled),
                None => {}
                Some(secret) if is_internal(secret.metadata.labels.as_ref()) => {
                    return Err(Error::SourceInternal);
                }
                Some(secret) => sources.push(convert(object, secret).await?),
            }
        }
        Some(SecretSource { selector: Some(selector), .. }) => {
            let mut pages =
                secret_pages(&view.api, namespace, &selector.valid().map_err(Error::invalid)?.to_string());
            while let Some(page) =
                pages.next_page::<Secret>().await.map_err(|it| Error::api("list Secrets")(it.into()))?
            {
                for secret in page.into_iter().filter(|it| is_selectable(object, &it.metadata)) {
                    sources.push(convert(object, secret).await?);
                }
            }
        }
        _ => return Err(Error::invalid("no secret selector provided")),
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
        .filter(|it| is_selectable(owner, it))
        .filter_map(|it| it.name)
        .collect())
}

/// Whether a label selector may pick `secret` as a source. Coffer's internal Secrets are excluded, and so are those
/// that `object` has created, which have the labels of their source.
fn is_selectable(object: &PushSecret, secret: &ObjectMeta) -> bool {
    let is_copy = secret.uid.is_some()
        && object.ledger.receipts().any(|it| it.ownership == Ownership::Created && it.identity == secret.uid);
    !is_copy && !is_internal(secret.labels.as_ref())
}

/// Converts `secret` into a source with the credentials that it records, and counts its size against the namespace's
/// memory limit.
async fn convert(object: &PushSecret, secret: Secret) -> Result<Source, Error> {
    let Secret { mut metadata, data, secret_type, .. } = secret;
    bookkeeping::prepare_copy(&mut metadata);
    let credentials = Credentials::all(&metadata).flat_map(|record| record.entries.into_values());
    let (states, times): (_, BTreeSet<i64>) =
        credentials.filter(|it| !it.state.is_empty()).map(|it| (it.state, it.since.as_second())).unzip();
    let issued = times.first().zip(times.last()).map(|(first, last)| [*first, *last]);

    let secret = SourceSecret {
        name: metadata.name.unwrap_or_default(),
        namespace: metadata.namespace.unwrap_or_default(),
        secret_type: secret_type.unwrap_or_default(),
        labels: metadata.labels.unwrap_or_default(),
        annotations: metadata.annotations.unwrap_or_default(),
        data,
    };

    let texts: usize =
        secret.labels.iter().chain(&secret.annotations).map(|(key, value)| key.len() + value.len()).sum();
    Budget::current().keep(budget::size(&secret.data) + texts).await?;

    let input = Input {
        secret: secret.name.clone(),
        version: metadata.resource_version.unwrap_or_default(),
        generation: object.meta.generation,
    };
    Ok(Source { secret: Arc::new(secret), input, tokens: Some(Tokens { states, issued, until: None }) })
}

/// A source with empty values, which stands in for one of which only the `keys` are known.
pub(super) fn placeholder<'a>(keys: impl IntoIterator<Item = &'a str>) -> SourceSecret {
    let data = keys.into_iter().filter(|key| !key.is_empty()).map(|key| (key.to_owned(), Vec::new().into()));
    SourceSecret { data: data.collect(), ..SourceSecret::default() }
}

/// Applies `template` to `secret`. It repeats the `known` results of random calls, and returns those that it used.
pub(super) async fn render(
    engine: Engine,
    template: &Arc<(Template, TemplateSources)>,
    secret: &mut Arc<SourceSecret>,
    known: SecretMap,
) -> Result<SecretMap, Error> {
    let template = template.clone();
    let original = secret.clone();
    let render = move |meter: &Meter| {
        let mut secret = SourceSecret::clone(&original);
        let draws = Draws::new(known.clone());
        apply_template(&mut secret, &template.0, &template.1, &engine.with_meter(meter).with_draws(&draws))
            .map(|()| (secret, draws.used()))
    };
    let (rendered, used) = Budget::current().run(render).await??;
    *secret = Arc::new(rendered);
    Ok(used)
}

/// Adds the template's output to `secret`. The original keys remain, whatever the template's merge policy.
pub(super) fn apply_template(
    secret: &mut SourceSecret,
    template: &Template,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<(), coffer_resolver::Error> {
    let rendered = render_template(template, engine, &secret.data, sources)?;
    secret.secret_type.clone_from(&template.secret_type);
    secret.data.extend(rendered.data);
    secret.labels.extend(rendered.labels);
    secret.annotations.extend(rendered.annotations);
    Ok(())
}
