//! Names the objects whose next generated value has another form than under Coffer 0.2 or an older ESO.
//!
//! A plan runs no generator, so this follows from the generator's spec, and from the present values where they are known.

use coffer_resolver::EXTERNAL_SECRETS;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ObjectKey;
use coffer_types::SecretBytes;

use super::Warning;
use crate::context::view::View;
use crate::external_secret::observe;
use crate::generator::{self, Resolved};
use crate::push_record::object::{PUSH_SECRETS, PushSecret};

/// The most digits that a floating-point number keeps.
const EXACT_DIGITS: usize = 15;

/// The warnings for the generators of `object`, if it has a target. Its verdict names what cannot be read.
pub(super) async fn of_external_secret(view: &View, object: &ExternalSecret) -> Vec<Warning> {
    let Some(spec) = object.spec.as_deref().ok().filter(|it| it.has_generators()) else { return Vec::new() };
    let generators = generator::resolve_all(view, object, spec).await.unwrap_or_default();
    let generators =
        Vec::from_iter(generators.into_values().flatten().filter(|it| change(it, None).is_some()));
    if generators.is_empty() {
        return Vec::new();
    }

    let Ok(stored) = observe::stored(view, object, spec).await else { return Vec::new() };
    let recorded = stored.current().into_iter().flat_map(|it| &it.entries).map(|it| &it.values);
    let present =
        Vec::from_iter(recorded.chain(stored.target.iter().map(|it| &it.data)).flat_map(|it| it.values()));
    if present.is_empty() && spec.target.manifest.is_none() {
        return Vec::new();
    }
    let present = Some(&*present).filter(|it| !it.is_empty());
    generators.iter().filter_map(|it| warning(EXTERNAL_SECRETS.kind, &object.key, it, present)).collect()
}

/// The warning for the generator of `object`, if it has pushed. Only its stores have the present values.
pub(super) async fn of_push_secret(view: &View, object: &PushSecret) -> Option<Warning> {
    let reference =
        object.spec.as_ref().ok()?.selector.generator_ref.as_ref().filter(|_| !object.ledger.is_empty())?;
    let generator = generator::resolve(view, &object.meta.namespace, reference).await.ok()?;
    warning(PUSH_SECRETS.kind, &object.meta.key(), &generator, None).filter(|_| generator.is_ours(view))
}

fn warning(
    kind: &str,
    key: &ObjectKey,
    generator: &Resolved,
    present: Option<&[&SecretBytes]>,
) -> Option<Warning> {
    let name = generator.name.as_ref()?;
    Some(Warning {
        kind: kind.to_owned(),
        namespace: key.namespace.clone(),
        name: key.name.clone(),
        message: format!("the next value of {}/{} {}", name.kind, name.name, change(generator, present)?),
    })
}

/// How the next value of `generator` may differ in its form from the `present` ones, which may be unknown.
fn change(generator: &Resolved, present: Option<&[&SecretBytes]>) -> Option<&'static str> {
    let field = |name: &str| generator.spec()[name].as_str().unwrap_or_default();
    let texts = present.map(|values| values.iter().filter_map(|it| str::from_utf8(it.expose()).ok()));
    match generator.kind() {
        "MFA" => (!matches!(&*field("algorithm").to_ascii_uppercase().replace('-', ""), "" | "SHA1"))
            .then_some(
                "follows its algorithm, which older operators ignore; remove that field to keep SHA-1",
            ),
        "Password" => {
            let prefix = field("prefix");
            let suffix = field("suffix");
            let has_both = |text: &str| text.starts_with(prefix) && text.ends_with(suffix);
            (!(prefix.is_empty() && suffix.is_empty()) && texts.is_none_or(|mut all| !all.any(has_both)))
                .then_some("gets its prefix and suffix, which older operators ignore; remove them to keep the present form")
        }
        "Webhook" => {
            let may_be_rounded = |text: &str| {
                text.parse::<f64>().is_ok_and(f64::is_finite)
                    && (text.contains('.') || EXACT_DIGITS < text.len())
            };
            texts
                .is_none_or(|mut all| all.any(may_be_rounded))
                .then_some("keeps the text of each number in the response, which older operators round")
        }
        _ => None,
    }
}
