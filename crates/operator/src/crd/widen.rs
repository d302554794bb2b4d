//! Keeps the fields of an installed CRD that ours lacks. Pure. The chart's `_crds.tpl` follows the same rules.

use serde_json::{Value as Json, json};

const OPEN: &str = "x-kubernetes-preserve-unknown-fields";

/// Adds to `crd` every field and enumerated value that a served version of `installed` accepts, and the served
/// versions that it lacks.
///
/// The API server drops from each object the fields that its CRD lacks, so a narrower CRD would lose data.
pub fn widen(crd: &mut Json, installed: &Json) {
    let is_served = |version: &Json| version["served"] == true;
    let installed_versions = || installed["spec"]["versions"].as_array().into_iter().flatten();
    for ours in crd["spec"]["versions"].as_array_mut().into_iter().flatten().filter(|it| is_served(it)) {
        // ESO 0.16 depends on its defaults, and the cluster may switch back to it.
        if installed_versions().filter(|it| it["name"] == ours["name"]).any(has_old_default) {
            super::add_v1beta1_defaults(&mut ours["schema"]);
        }
        for theirs in installed_versions().filter(|it| is_served(it)) {
            for part in ["spec", "status"] {
                if let Some(schema) = ours.pointer_mut(&format!("/schema/openAPIV3Schema/properties/{part}"))
                {
                    let root = &theirs["schema"]["openAPIV3Schema"];
                    widen_part(schema, root["properties"].get(part), root);
                }
            }
        }
    }

    let Some(versions) = crd["spec"]["versions"].as_array_mut() else { return };
    for theirs in installed_versions().filter(|it| is_served(it)) {
        if theirs["name"].is_string() && versions.iter().all(|ours| ours["name"] != theirs["name"]) {
            let mut kept = theirs.clone();
            kept["storage"] = false.into();
            versions.push(kept);
        }
    }
}

fn has_old_default(schema: &Json) -> bool {
    schema["decodingStrategy"].get("default").is_some()
        || schema.as_object().is_some_and(|it| it.values().any(has_old_default))
}

/// Widens `ours` by `theirs`, which is the same part in the installed schema `parent`. If `parent` lacks that part
/// but keeps unknown fields, it accepts anything there.
fn widen_part(ours: &mut Json, theirs: Option<&Json>, parent: &Json) {
    match theirs {
        Some(theirs) => widen_schema(ours, theirs),
        None if parent[OPEN] == true => widen_schema(ours, &json!({OPEN: true})),
        None => {}
    }
}

fn widen_schema(ours: &mut Json, theirs: &Json) {
    if let Some(values) = ours.get_mut("enum").and_then(Json::as_array_mut) {
        for value in theirs["enum"].as_array().into_iter().flatten() {
            if !values.contains(value) {
                values.push(value.clone());
            }
        }
    }
    for keyword in ["items", "additionalProperties"] {
        if let Some(inner) = ours.get_mut(keyword) {
            return widen_part(inner, theirs.get(keyword), theirs);
        }
    }

    if ours["type"] != "object" {
        return;
    }
    for (name, inner) in ours.get_mut("properties").and_then(Json::as_object_mut).into_iter().flatten() {
        widen_part(inner, theirs["properties"].get(name), theirs);
    }
    if theirs[OPEN] == true {
        ours[OPEN] = true.into();
    }
    for (name, inner) in theirs["properties"].as_object().into_iter().flatten() {
        if ours["properties"].get(name).is_none() {
            ours["properties"][name] = inner.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd;

    const SPEC: &str = "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties";

    #[test]
    fn our_own_crds_add_nothing() {
        for (narrow, wide) in crd::each(false).zip(crd::each(true)) {
            for (ours, installed) in [(&narrow, &wide), (&wide, &narrow)] {
                let mut widened = ours.clone();
                widen(&mut widened, installed);
                assert!(widened == *ours, "{}", ours["metadata"]["name"]);
            }
        }
    }

    #[test]
    fn the_result_has_the_fields_and_values_of_both() {
        let mut ours = crd::each(false).next().unwrap();
        let mut installed = ours.clone();
        let spec = installed.pointer_mut(SPEC).unwrap();
        spec["data"]["items"]["properties"]["later"] = json!({"type": "string"});
        spec["refreshPolicy"]["enum"].as_array_mut().unwrap().push("Later".into());
        let expected = installed.clone();
        installed.pointer_mut(SPEC).unwrap().as_object_mut().unwrap().remove("syncWindows").unwrap();
        widen(&mut ours, &installed);
        assert!(ours == expected);
    }

    #[test]
    fn a_crd_without_a_schema_keeps_unknown_fields_at_every_depth() {
        let mut ours = crd::each(false).next().unwrap();
        let version = json!({"served": true, "schema": {"openAPIV3Schema": {"type": "object", OPEN: true}}});
        widen(&mut ours, &json!({"spec": {"versions": [version]}}));
        assert_eq!(ours.pointer(SPEC).unwrap()["data"]["items"]["properties"]["remoteRef"][OPEN], true);
    }
}
