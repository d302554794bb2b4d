//! OwnerReferencesPermissionEnforcement: keeps users from gaining permissions through the garbage collector.
//!
//! Changing an object's owners requires permission to delete the object. Setting `blockOwnerDeletion` requires
//! permission to update the owner's finalizers. As upstream, the plugin is disabled by default.

use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, Attributes, Authorizer, Decision, Objects, Operation};
use coffer_types::go::quote::go_quote as quote;
use coffer_types::meta::split_api_version;
use coffer_types::{Status, Value};

use super::forbid;

/// The group, resource and subresource of writes whose changes to owner references the server discards anyway.
const EXEMPT: [(&str, &str, &str); 1] = [("", "pods", "status")];

/// Checks the permissions that a change to `metadata.ownerReferences` requires.
pub struct OwnerReferences {
    objects: Arc<dyn Objects>,
    authorizer: Arc<dyn Authorizer>,
}

impl OwnerReferences {
    /// Creates the plugin, which uses `objects` to map an owner's kind to its resource.
    pub fn new(objects: Arc<dyn Objects>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { objects, authorizer }
    }

    /// Checks a change of owners, and returns the message for the 403 response if the user lacks a permission.
    async fn check(&self, request: &Admission<'_>, object: &Value) -> Result<(), String> {
        let attributes = request.attributes;
        if request.operation != Operation::Create {
            let deletion = Attributes { verb: "delete".to_owned(), ..attributes.clone() };
            if let Err(reason) = self.authorize(&deletion).await {
                return Err(format!("cannot set an ownerRef on a resource you can't delete: {reason}"));
            }
        }

        let blocking = newly_blocking(owners(Some(object)), owners(request.old));
        if blocking.is_empty() || self.may_update_all_finalizers(attributes).await {
            return Ok(());
        }

        for reference in blocking {
            for update in self.finalizer_updates(reference, attributes)? {
                if let Err(reason) = self.authorize(&update).await {
                    return Err(format!(
                        "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: {reason}"
                    ));
                }
            }
        }
        Ok(())
    }

    async fn may_update_all_finalizers(&self, attributes: &Attributes) -> bool {
        let update = Attributes {
            user: attributes.user.clone(),
            verb: "update".to_owned(),
            group: "*".to_owned(),
            version: "*".to_owned(),
            resource: "*".to_owned(),
            subresource: "finalizers".to_owned(),
            name: "*".to_owned(),
            resource_request: true,
            ..Attributes::default()
        };
        self.authorize(&update).await.is_ok()
    }

    /// Returns the requests that would update the finalizers of an owner, one for each resource of its kind.
    fn finalizer_updates(
        &self,
        reference: &Value,
        attributes: &Attributes,
    ) -> Result<Vec<Attributes>, String> {
        let api_version = reference.str_at(&["apiVersion"]);
        let kind = reference.str_at(&["kind"]);
        let (group, _) = split_api_version(api_version);

        let served = self.objects.served();
        let updates: Vec<Attributes> = served
            .iter()
            .filter(|resource| resource.kind == kind && resource.name.group == group)
            .map(|resource| Attributes {
                user: attributes.user.clone(),
                verb: "update".to_owned(),
                group: group.to_owned(),
                version: resource.version.clone(),
                resource: resource.name.resource.clone(),
                subresource: "finalizers".to_owned(),
                name: reference.str_at(&["name"]).to_owned(),
                namespace: if resource.namespaced { attributes.namespace.clone() } else { String::new() },
                resource_request: true,
                ..Attributes::default()
            })
            .collect();

        if updates.is_empty() {
            let reason = format!("no matches for kind {} in version {}", quote(kind), quote(api_version));
            return Err(format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {api_version} Kind {kind}: {reason}"
            ));
        }
        Ok(updates)
    }

    /// Calls the authorizer. A denial is returned as its reason and its error, formatted as Go prints them.
    async fn authorize(&self, attributes: &Attributes) -> Result<(), String> {
        match self.authorizer.authorize(attributes).await {
            (Decision::Allow(_), _) => Ok(()),
            (Decision::Deny(reason) | Decision::NoOpinion(reason), error) => {
                Err(format!("{reason}, {}", error.as_deref().unwrap_or("<nil>")))
            }
        }
    }
}

#[async_trait]
impl Admit for OwnerReferences {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let attributes = request.attributes;
        let written =
            (attributes.group.as_str(), attributes.resource.as_str(), attributes.subresource.as_str());
        let Some(new) = object else { return Ok(()) };
        if EXEMPT.contains(&written) || owners(object) == owners(request.old) {
            return Ok(());
        }

        self.check(request, new).await.map_err(|message| forbid(request, object, message))
    }
}

fn owners(object: Option<&Value>) -> &[Value] {
    object.map(|object| object.items_at(&["metadata", "ownerReferences"])).unwrap_or_default()
}

/// Returns the owner references in `new` that set `blockOwnerDeletion` and did not set it in `old`.
fn newly_blocking<'v>(new: &'v [Value], old: &[Value]) -> Vec<&'v Value> {
    let blocks =
        |reference: &Value| reference.get("blockOwnerDeletion").and_then(Value::as_bool) == Some(true);
    let blocked_before = |reference: &Value| {
        // If several old references have the same UID, the last one counts.
        let uid = reference.str_at(&["uid"]);
        old.iter().rfind(|other| other.str_at(&["uid"]) == uid).is_some_and(blocks)
    };
    new.iter().filter(|reference| blocks(reference) && !blocked_before(reference)).collect()
}

#[cfg(test)]
mod tests {
    use coffer_types::meta::Meta as _;

    use super::*;
    use coffer_auth::ports::{GroupResource, ServedResource};
    use coffer_auth::testing::{ContextParts, MemoryObjects, OneForm, block_on};

    /// An authorizer that allows the listed requests, each written as `VERB RESOURCE/SUBRESOURCE`.
    struct Rights(&'static [&'static str]);

    #[async_trait]
    impl Authorizer for Rights {
        async fn authorize(&self, wanted: &Attributes) -> (Decision, Option<String>) {
            let wanted = format!("{} {}/{}", wanted.verb, wanted.resource, wanted.subresource);
            let known = self.0.contains(&wanted.as_str());
            (if known { Decision::Allow(String::new()) } else { Decision::NoOpinion(String::new()) }, None)
        }
    }

    fn owned(references: &[(&str, &str, Option<bool>)]) -> Value {
        let references: Vec<Value> = references
            .iter()
            .map(|(uid, kind, blocks)| {
                let mut reference =
                    Value::from([("apiVersion", "v1"), ("name", "o"), ("uid", *uid), ("kind", *kind)]);
                if let Some(blocks) = blocks {
                    reference.set(&["blockOwnerDeletion"], *blocks);
                }
                reference
            })
            .collect();
        let mut object = Value::object();
        object.set_meta_str("name", "a");
        if !references.is_empty() {
            object.set(&["metadata", "ownerReferences"], references);
        }
        object
    }

    fn check(
        rights: &'static [&'static str],
        subresource: &str,
        old: Option<Value>,
        new: Value,
        expected: Option<&str>,
    ) {
        let served = ServedResource {
            name: GroupResource::new("", "replicationcontrollers"),
            version: "v1".to_owned(),
            kind: "ReplicationController".to_owned(),
            namespaced: true,
        };
        let plugin =
            OwnerReferences::new(Arc::new(MemoryObjects::serving(vec![served])), Arc::new(Rights(rights)));
        let attributes = Attributes {
            resource: "pods".to_owned(),
            subresource: subresource.to_owned(),
            namespace: "ns".to_owned(),
            name: "a".to_owned(),
            ..Attributes::default()
        };
        let forms = OneForm::default();
        let parts = ContextParts::default();
        let request = Admission {
            attributes: &attributes,
            operation: if old.is_some() { Operation::Update } else { Operation::Create },
            kind: "Pod",
            old: old.as_ref(),
            dry_run: false,
            context: &parts.context(&forms),
        };

        let found = block_on(plugin.validate(&request, Some(&new), &mut Vec::new()));
        let expected = expected.map(|why| format!("pods \"a\" is forbidden: {why}"));
        assert_eq!(found.err().map(|status| status.message), expected, "{rights:?}");
    }

    /// Cases of upstream's TestGCAdmission and TestBlockOwnerDeletionAdmission.
    #[test]
    fn owners_are_given_by_who_may() {
        const DELETE: &str = "delete pods/";
        const FINALIZE: &str = "update replicationcontrollers/finalizers";
        let rc = "ReplicationController";
        let none = || owned(&[]);
        let one = |blocks: Option<bool>| owned(&[("1", rc, blocks)]);
        let cannot_delete = Some("cannot set an ownerRef on a resource you can't delete: , <nil>");
        let cannot_block = Some(
            "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: , <nil>",
        );
        check(&[], "", None, none(), None);
        check(&[], "", None, one(None), None);
        check(&[], "", Some(none()), none(), None);
        check(&[], "", Some(none()), one(None), cannot_delete);
        check(&[], "", Some(one(None)), none(), cannot_delete);
        check(&[], "status", Some(none()), one(Some(true)), None);
        check(&[DELETE], "", Some(none()), one(None), None);
        check(&[DELETE], "", Some(none()), one(Some(true)), cannot_block);
        check(&[DELETE], "", Some(one(Some(false))), one(Some(true)), cannot_block);
        check(&[DELETE], "", Some(one(Some(true))), one(None), None);
        check(&[], "", Some(one(Some(true))), one(Some(true)), None);
        check(&[DELETE, FINALIZE], "", Some(none()), one(Some(true)), None);
        check(&[DELETE, "update */finalizers"], "", Some(none()), one(Some(true)), None);
        check(&[FINALIZE], "", None, one(Some(true)), None);
        let unknown = "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion v1 Kind Thing: no matches for kind \"Thing\" in version \"v1\"";
        check(&[], "", None, owned(&[("2", "Thing", Some(true))]), Some(unknown));
    }
}
