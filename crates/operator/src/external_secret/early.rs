//! The refresh for a credential that expires before the interval is over. It keeps the other generated values, or fails.

use coffer_model::annotations::credentials::{Credential, Credentials};
use coffer_model::secret::Secret;
use coffer_providers::budget::Budget;
use coffer_providers::contract::SecretMap;
use coffer_resolver::Resolver;
use coffer_resolver::render::{Rendered, TemplateSources};
use coffer_resolver::spec::{ExternalSecret, Spec, calls_random_function};

use super::machine::Ending;
use super::provenance::Provenance;
use super::refresh::{End, failed};
use super::takeover::is_adopted;
use crate::generator::Run;
use crate::object::ADOPT;

/// Why the refresh must not happen: the values of a generator that do not expire would go too.
pub(super) fn blocked_by_generator(
    owner: &ExternalSecret,
    spec: &Spec,
    secret: &Secret,
    record: &Provenance,
) -> Option<String> {
    let mut replaceable = Credentials::of(&secret.metadata, &owner.key.name).unwrap_or_default().entries;
    let expires = |credential: &Credential| credential.term.is_some() && !credential.fixed;
    // Otherwise this is the retry of a repair, which may replace a token.
    if replaceable.values().any(expires) {
        replaceable.retain(|_, credential| expires(credential));
    }
    let kept = record.recover(spec, secret);
    let is_lost = |key: String| !replaceable.contains_key(&key) && kept.iter().all(|it| it.key != key);
    let (_, lost) = spec.generators().find(|(index, _)| is_lost(index.to_string()))?;
    refusal(owner, &format!("the values of {} {}, which the template has changed", lost.kind, lost.name))
}

/// The end of a refresh that must not happen, because the template would or might make another random value.
pub(super) async fn blocked_by_random(
    resolver: &Resolver,
    owner: &ExternalSecret,
    spec: &Spec,
) -> Option<End> {
    let (template, why) =
        spec.target.template.as_deref().zip(refusal(owner, "the random values of the template"))?;
    let is_random = match calls_random_function(template, Some(&resolver.engine)) {
        true => Some(true),
        false => resolver.reads_random_text(&owner.key.namespace, template).await,
    };
    match is_random {
        Some(true) => Some(failed(Ending::SpecRefused, &why).saying(why)),
        Some(false) => None,
        None => Some(failed(Ending::TemplateFailed, "could not read a text of templateFrom")),
    }
}

fn refusal(owner: &ExternalSecret, lost: &str) -> Option<String> {
    (!is_adopted(owner)).then(|| {
        format!(
            "a credential is about to expire, but replacing it would also replace {lost}. Move the credential to \
             another ExternalSecret, or annotate this one with {ADOPT}: \"true\" to replace both"
        )
    })
}

/// Whether [`narrow`] applies. Its result holds only for one template, so every edit of that has to issue new tokens.
pub(super) fn may_narrow(spec: &Spec, run: &Run) -> bool {
    spec.is_periodic()
        && !spec.target.immutable
        && !run.revocable().is_empty()
        && spec.target.template.as_ref().is_some_and(|template| template.sources().next().is_none())
}

/// The values of each token that `content` has verbatim, if it renders the same from `data` without the others. A
/// record that locates only these is enough to keep the token.
pub(super) async fn narrow<'a>(
    resolver: &Resolver,
    owner: &ExternalSecret,
    spec: &Spec,
    run: &'a Run,
    mut data: SecretMap,
    content: &Rendered,
) -> Vec<(&'a str, SecretMap)> {
    let is_shown =
        |value: &[u8]| content.data.values().any(|it| memchr::memmem::find(it.expose(), value).is_some());
    let mut narrowed = Vec::new();
    for (key, values) in run.values().into_iter().filter(|(key, _)| run.revocable().contains(*key)) {
        let (used, unused): (SecretMap, SecretMap) =
            values.clone().into_iter().partition(|(_, value)| is_shown(value.expose()));
        if used.is_empty() || unused.is_empty() {
            continue;
        }
        // A rewrite may have renamed a value. One that it has merged into another cannot be left out.
        let mut rest = data.clone();
        rest.retain(|_, value| unused.values().all(|it| it != value));
        if rest.len() + unused.len() != data.len() {
            continue;
        }
        let sources = TemplateSources::default();
        let again = Budget::current()
            .for_rehearsal()
            .scope(resolver.render(owner, spec, rest.clone(), &sources))
            .await;
        if again.is_ok_and(|it| {
            (&it.data, &it.labels, &it.annotations) == (&content.data, &content.labels, &content.annotations)
        }) {
            data = rest;
            narrowed.push((key, used));
        }
    }
    narrowed
}
