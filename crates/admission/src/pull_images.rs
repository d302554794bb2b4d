//! AlwaysPullImages: a pod needs its own pull credentials, even if the node has the image.

use std::collections::BTreeSet;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit};
use coffer_types::validation::field::{FieldError, FieldErrors, Path, aggregate};
use coffer_types::{Status, Value};

use crate::forbid;
use crate::pod_spec::{CONTAINER_LISTS, containers};

pub(crate) struct AlwaysPullImages;

#[async_trait]
impl Admit for AlwaysPullImages {
    async fn mutate(
        &self,
        request: &Admission<'_>,
        object: Option<&mut Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        if let Some(pod) = object.filter(|pod| has_new_image(request, pod)) {
            force_pulls(pod);
        }
        Ok(())
    }

    /// Rejects a pod in which a later mutation has added or changed a container so that its pull policy is not
    /// `Always`.
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _: &mut Vec<String>,
    ) -> Result<(), Status> {
        let Some(pod) = object.filter(|pod| has_new_image(request, pod)) else { return Ok(()) };
        let errors = force_pulls(&mut pod.clone());
        if errors.is_empty() { Ok(()) } else { Err(forbid(request, object, aggregate(&errors))) }
    }
}

/// Whether the request creates a pod, or gives an existing pod an image that it did not have.
fn has_new_image(request: &Admission<'_>, pod: &Value) -> bool {
    fn images(pod: &Value) -> BTreeSet<&str> {
        containers(pod).map(|container| container.str_at(&["image"])).collect()
    }
    crate::is_core(request, "pods") && request.old.is_none_or(|old| !images(pod).is_subset(&images(old)))
}

/// Sets every pull policy to `Always`, and returns an error for each that differed.
fn force_pulls(pod: &mut Value) -> FieldErrors {
    let mut errors = FieldErrors::new();
    for (list, items) in pod.object_at_mut(&["spec"]) {
        for (index, item) in items.as_array_mut().into_iter().flatten().enumerate() {
            let field: &[&str] = match list.as_str() {
                "volumes" if item.present("image").is_some() => &["image", "pullPolicy"],
                list if CONTAINER_LISTS.contains(&list) => &["imagePullPolicy"],
                _ => continue,
            };
            if item.str_at(field) != "Always" {
                let path = Path::new("spec").child(list).index(index).child(&field.join("."));
                errors.push(FieldError::not_supported(&path, item.str_at(field), &["Always"]));
                item.set(field, "Always");
            }
        }
    }
    errors
}
