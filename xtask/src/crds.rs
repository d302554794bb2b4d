//! `cargo xtask conformance crds PATH`: compares our CRDs with those of the External Secrets Operator.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context as _;
use serde_json::Value as Json;

/// The group of the generators that upstream lacks.
const OWN_GROUP: &str = "coffer.dev";

/// The fields of an `openBao` store that upstream has only in `vault`.
const OWN_FIELDS: [&str; 6] = ["tls", "auth.ldap", "auth.jwt", "auth.cert", "auth.iam", "auth.gcp"];

/// Schema keywords that must be equal.
const KEYWORDS: [&str; 14] = [
    "type",
    "default",
    "required",
    "enum",
    "nullable",
    "pattern",
    "minLength",
    "maxLength",
    "minItems",
    "minProperties",
    "maxProperties",
    "x-kubernetes-int-or-string",
    "x-kubernetes-map-type",
    "x-kubernetes-preserve-unknown-fields",
];

#[derive(Default)]
struct Comparison {
    fields: usize,
    differences: Vec<String>,
}

/// `path` names a JSON list of CRDs, as `kubectl get crd -o json` prints it.
pub(crate) fn compare(path: &str) -> anyhow::Result<()> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {path}"))?;
    let upstream: Json = serde_json::from_slice(&text).with_context(|| format!("{path} is not JSON"))?;
    let upstream = upstream["items"].as_array().with_context(|| format!("{path} has no items"))?;
    let ours = std::fs::read_to_string(crate::peers::root().join("crates/resolver/src/fields/crds.jsonl"))?;
    let mut comparison = Comparison::default();
    let ours = ours.lines().map(serde_json::from_str).collect::<Result<Vec<Json>, _>>()?;
    let (own, mut shared): (Vec<_>, Vec<_>) = ours
        .into_iter()
        .partition(|crd| crd["spec"]["group"].as_str().is_some_and(|it| it.ends_with(OWN_GROUP)));
    for crd in &mut shared {
        for kind in own.iter().filter_map(|own| own["spec"]["names"]["kind"].as_str()) {
            remove_kind(crd, kind);
        }
        if crd["spec"]["names"]["kind"] == "ClusterGenerator"
            && let Some(Json::Object(fields)) =
                crd.pointer_mut("/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties")
        {
            fields.remove("conditions");
        }
        let name = &crd["metadata"]["name"];
        let theirs = upstream.iter().find(|theirs| theirs["metadata"]["name"] == *name);
        comparison.crd(&crd["spec"], &theirs.with_context(|| format!("{path} lacks {name}"))?["spec"]);
    }
    let Comparison { fields, differences } = comparison;
    for difference in &differences {
        println!("{difference}");
    }
    println!("{} CRDs, {fields} fields, {} differences", shared.len(), differences.len());
    println!(
        "not compared: the {} kinds of {OWN_GROUP}, the references to them, the conditions of a ClusterGenerator, \
         and the further logins of openBao",
        own.len()
    );
    anyhow::ensure!(0 < fields && differences.is_empty(), "the CRDs differ from {path}");
    Ok(())
}

/// Removes a generator's kind from every enum, and its field from a ClusterGenerator.
fn remove_kind(schema: &mut Json, kind: &str) {
    match schema {
        Json::Array(items) => {
            items.retain(|item| item != kind);
            items.iter_mut().for_each(|item| remove_kind(item, kind));
        }
        Json::Object(fields) => {
            fields
                .retain(|name, _| !name.strip_suffix("Spec").is_some_and(|it| it.eq_ignore_ascii_case(kind)));
            fields.values_mut().for_each(|field| remove_kind(field, kind));
        }
        _ => {}
    }
}

impl Comparison {
    fn crd(&mut self, ours: &Json, theirs: &Json) {
        let kind = ours["names"]["kind"].as_str().unwrap_or_default();
        self.members(kind, &["group", "names", "scope"], ours, theirs);
        let (ours, theirs) = (&ours["versions"][0], &theirs["versions"][0]);
        let members =
            ["name", "served", "storage", "subresources", "additionalPrinterColumns", "selectableFields"];
        self.members(kind, &members, ours, theirs);
        self.schema(kind, &ours["schema"]["openAPIV3Schema"], &theirs["schema"]["openAPIV3Schema"]);
    }

    fn members(&mut self, path: &str, names: &[&str], ours: &Json, theirs: &Json) {
        let set =
            |list: &Json| list.as_array().into_iter().flatten().map(Json::to_string).collect::<BTreeSet<_>>();
        for name in names {
            let (ours, theirs) = (&ours[name], &theirs[name]);
            let equal =
                if matches!(*name, "enum" | "required") { set(ours) == set(theirs) } else { ours == theirs };
            if !equal {
                self.differences.push(format!("{path}: {name} is {ours}, upstream {theirs}"));
            }
        }
    }

    fn schema(&mut self, path: &str, ours: &Json, theirs: &Json) {
        self.fields += 1;
        self.members(path, &KEYWORDS, ours, theirs);
        let mut theirs = children(theirs);
        for (step, ours) in children(ours) {
            match theirs.remove(&step) {
                Some(theirs) => self.schema(&format!("{path}{step}"), ours, theirs),
                None if OWN_FIELDS
                    .iter()
                    .any(|it| format!("{path}{step}").ends_with(&format!(".openBao.{it}"))) => {}
                None => self.differences.push(format!("{path}{step}: not in upstream")),
            }
        }
        self.differences.extend(theirs.keys().map(|step| format!("{path}{step}: missing")));
    }
}

fn children(schema: &Json) -> BTreeMap<String, &Json> {
    let fields = schema["properties"].as_object().into_iter().flatten();
    let elements = [("[]", "items"), ("{}", "additionalProperties")]
        .into_iter()
        .filter_map(|(step, keyword)| Some((step.to_owned(), schema.get(keyword)?)));
    fields.map(|(name, field)| (format!(".{name}"), field)).chain(elements).collect()
}
