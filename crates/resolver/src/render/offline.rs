//! Rendering an ExternalSecret without a cluster. Pure.

use coffer_model::secret::Secret;
use coffer_providers::contract::SecretMap;
use coffer_template::{Engine, Meter};
use serde_json::Value as Json;

use super::sources::TemplateSources;
use super::{content, render_generic};
use crate::fetch::rewrite;
use crate::spec::{ExternalSecret, FromEntry};
use crate::{Error, ErrorKind};

/// Renders the Secret or generic target that the ExternalSecret `manifest` builds from the fetched values `data`. The
/// operator's own labels, hash annotation and owner reference are left out.
///
/// # Errors
/// If the manifest is invalid or its template fails.
pub fn render_offline(
    manifest: &Json,
    data: &SecretMap,
    sources: &TemplateSources,
    engine: &Engine,
) -> Result<Json, Error> {
    let invalid = |message| Error::new(ErrorKind::InvalidSpec, message);
    let object = ExternalSecret::parse(manifest).ok_or_else(|| {
        invalid("invalid metadata: a name is required, and labels and annotations must be strings")
    })?;
    let spec = object.spec.as_ref().map_err(Error::clone)?;

    let engine = &engine.with_meter(&Meter::default());
    for (index, entry) in spec.data_from.iter().enumerate() {
        check_rewrites(entry, engine)
            .map_err(|why| Error::new(ErrorKind::InvalidSpec, format!("spec.dataFrom[{index}]: {why}")))?;
    }

    if let Some(kind) = &spec.target.manifest {
        return render_generic(&object, (spec, kind), data, sources, engine, None);
    }

    let content = content(&object, spec, data.clone(), sources, engine)?;
    let key = object.target();
    let mut secret = Secret::new(&key.namespace, &key.name);
    content.apply(spec, &mut secret);
    secret.metadata.namespace.take_if(|namespace| namespace.is_empty());
    secret.metadata.labels.take_if(|labels| labels.is_empty());
    secret.metadata.annotations.take_if(|annotations| annotations.is_empty());
    serde_json::to_value(secret).map_err(|_| invalid("the Secret cannot be encoded"))
}

/// Checks the patterns and templates that rewrite the keys of `entry`.
///
/// # Errors
/// If one of them fails whatever the keys are.
pub fn check_rewrites(entry: &FromEntry, engine: &Engine) -> Result<(), Error> {
    rewrite::check(engine, &entry.rewrites)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rendered(target: Json, value: &str) -> Result<Json, String> {
        let spec = json!({"data": [{"secretKey": "v", "remoteRef": {"key": "k"}}], "target": target});
        let data = SecretMap::from([("v".to_owned(), value.to_owned().into())]);
        let manifest = json!({"metadata": {"name": "a"}, "spec": spec});
        Ok(render_offline(&manifest, &data, &TemplateSources::default(), &crate::render::test_engine())?)
    }

    #[test]
    fn a_literal_delivers_an_inserted_value_exactly_or_fails() {
        let exact = ["007123", "1.10", "98765432109876543210", "no", "True", "0x1F", "1e3", "p#ss", ""];
        let syntax = ["pass #word", "!word", "&word", "#word", "null", "~", "'word'", "word "];
        let cases = exact
            .map(|it| ("a: {{ .v }}", it, true))
            .into_iter()
            .chain(syntax.map(|it| ("a: {{ .v }}", it, false)));
        let cases = cases.chain(syntax.map(|it| ("a: {{ .v | toJson }}", it, true))).chain([
            ("a: \"{{ .v }}\"", r"pass\tword", false),
            ("a: {{ .v | quote }}", r"pass\tword", true),
            ("a: |-\n  {{ .v }}", "a: b #c", true),
        ]);
        for (literal, value, is_delivered) in cases {
            let template = json!({"templateFrom": [{"literal": literal}]});
            let target = json!({"manifest": {"apiVersion": "v1", "kind": "ConfigMap"}, "template": template});
            match rendered(target, value) {
                Ok(object) => {
                    assert_eq!((&object["data"]["a"], is_delivered), (&json!(value), true), "{literal}")
                }
                Err(error) => assert!(
                    !is_delivered && error.contains("toJson") && !error.contains("word"),
                    "{value}: {error}"
                ),
            }
        }
    }

    #[test]
    fn a_field_of_another_kind_gets_a_string_where_a_number_would_lose_a_digit() {
        for (value, expected) in [
            ("007123", json!("007123")),
            ("98765432109876543211", json!("98765432109876543211")),
            ("5432", json!(5432)),
        ] {
            let template =
                json!({"templateFrom": [{"target": "spec", "literal": "a: {{ .v }}\nmode: 0644"}]});
            let target =
                json!({"manifest": {"apiVersion": "example.com/v1", "kind": "App"}, "template": template});
            assert_eq!(rendered(target, value).unwrap()["spec"], json!({"a": expected, "mode": 420}));
        }
    }

    #[test]
    fn a_rewrite_that_fails_for_every_input_is_an_error() {
        for (rewrite, is_valid) in [
            (json!({"regexp": {"source": "(", "target": ""}}), false),
            (json!({"transform": {"template": "{{ .value"}}), false),
            (json!({"regexp": {"source": "(a)", "target": "$1"}}), true),
            (json!({"merge": {"priority": ["a"]}}), true),
        ] {
            let spec = json!({"dataFrom": [{"extract": {"key": "k"}, "rewrite": [rewrite]}]});
            let manifest = json!({"metadata": {"name": "a"}, "spec": spec});
            let engine = crate::render::test_engine();
            let result = render_offline(&manifest, &SecretMap::new(), &TemplateSources::default(), &engine);
            assert_eq!(result.is_ok(), is_valid, "{rewrite}");
        }
    }
}
