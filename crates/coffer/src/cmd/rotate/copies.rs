//! The operator's copies that still have earlier values after an emergency.

use coffer_model::annotations::INTERNAL_LABEL;
use coffer_model::secret::Secret;
use coffer_runtime::api::{ApiError, SECRETS};
use coffer_trace::ReferenceTable;
use coffer_types::terminal::{printable, quote};

use super::subject::Subject;
use crate::print::say;

/// Names the copies of the target that have a value which it no longer has. The operator erases only those that their
/// server has rejected.
pub(super) async fn mention(subject: &Subject) {
    let names = match find(subject).await {
        Ok(names) if names.is_empty() => return,
        Ok(names) => Vec::from_iter(names.iter().map(|it| quote(it))).join(" "),
        Err(error) => {
            return say(&printable(&format!(
                "coffer: not checked: whether a copy has a leaked value: {error}"
            )));
        }
    };
    say(&format!(
        "coffer: earlier values stay in the copies {names}, because one may be the only way in\n  \
         once the server rejects them, run: kubectl delete secret{} {names}",
        subject.scope
    ));
}

async fn find(subject: &Subject) -> Result<Vec<String>, ApiError> {
    let target = subject.object.target();
    let path =
        format!("{}?labelSelector={INTERNAL_LABEL}%3Dreplaced", SECRETS.path(&target.namespace, "", ""));
    let copies = subject.api.list::<Secret>(&path).await?;
    let present = subject.api.get::<Secret>(&SECRETS, &target).await?.map(|it| it.data).unwrap_or_default();

    let has_earlier_secret = |copy: &Secret| {
        copy.data.iter().any(|(key, value)| {
            !ReferenceTable::built_in().is_public(key) && present.values().all(|it| it != value)
        })
    };
    let prefix = format!("{}.replaced", target.name);
    let names = copies.into_iter().filter(has_earlier_secret).filter_map(|it| it.metadata.name);
    Ok(names.filter(|it| it.starts_with(&prefix)).collect())
}
