//! Rejects privileged containers under `--allow-privileged=false`. Upstream does so as part of pod validation.

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit};
use coffer_types::meta::Meta as _;
use coffer_types::validation::field::{FieldError, Path, to_status};
use coffer_types::{Status, Value};

use crate::pod_spec::{CONTAINER_LISTS, containers, template_path};

pub(crate) struct DenyPrivileged;

#[async_trait]
impl Admit for DenyPrivileged {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let attributes = request.attributes;
        let Some((object, template)) = object.zip(template_path(attributes)) else { return Ok(()) };
        let Some(pod) = object.at(template).filter(|_| attributes.subresource != "status") else {
            return Ok(());
        };

        let spec = Path::of(&[template, &["spec"]].concat());
        let mut errors = Vec::new();
        let is_true = |parent: &Value, path: &[&str]| parent.at(path) == Some(&Value::Bool(true));
        for list in CONTAINER_LISTS {
            for (index, container) in pod.items_at(&["spec", list]).iter().enumerate() {
                if is_true(container, &["securityContext", "privileged"]) {
                    let path = spec.child(list).index(index).child("securityContext.privileged");
                    errors.push(FieldError::forbidden(&path, "disallowed by cluster policy"));
                }
            }
        }

        let is_host_process = |parent| is_true(parent, &["securityContext", "windowsOptions", "hostProcess"]);
        if containers(pod).chain(pod.get("spec")).any(is_host_process) {
            errors.push(FieldError::forbidden(
                &spec,
                "hostProcess containers are disallowed by cluster policy",
            ));
        }

        if errors.is_empty() {
            Ok(())
        } else {
            Err(to_status(&attributes.group, request.kind, object.name(), &errors))
        }
    }
}
