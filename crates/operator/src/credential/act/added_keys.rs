//! Keeps the keys that a takeover has added when it is undone, because a workload may read them by now.

use coffer_model::secret::SecretMap;
use coffer_providers::login::Outcome;
use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;
use serde_json::Value as Json;

use super::hand_made::SERVER;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;
use crate::generated::provenance;

impl Owner<'_> {
    /// If `companion` requests an undo to hand-made values, gives them the keys that only the current ones have, as far
    /// as their earlier content is known. Returns whether it has added any.
    pub(crate) async fn add_keys_for_undo(&self, companion: &mut Companion) -> Result<bool, ApiError> {
        let number = companion.undo.as_ref().and_then(|it| it.parse::<u64>().ok());
        let earlier = companion.record.previous().iter().find(|it| {
            Some(it.number) == number
                && it.states.is_empty()
                && !it.annotations.contains_key(&provenance::annotation(self.object))
        });
        let old = earlier.and_then(|it| companion.values(it)).filter(|it| !it.is_empty());
        let Some(((number, old), new)) = number.zip(old).zip(companion.current_values()) else {
            return Ok(false);
        };

        let mut added = SecretMap::new();
        for (issued, generated) in self.current_logins(companion).await? {
            let shown = issued.replaced_login(&generated, old, new).and_then(|mut it| it.remove("username"));
            let user = shown.or_else(|| role(issued.resolved.spec()));
            let mut keys = earlier_content(&generated, user.as_ref(), old, new);

            // The role is only presumed to be the earlier user, and a wrong one must not prevent the undo.
            let completed = old.clone().into_iter().chain(keys.clone()).collect();
            if let Some(login) =
                issued.replaced_login(&generated, &completed, new).filter(|_| !keys.is_empty())
                && matches!(issued.check(&login).await, Some(Outcome::Rejected(_)))
            {
                keys.retain(|_, value| Some(&*value) != user.as_ref());
            }
            added.extend(keys);
        }

        let has_added = !added.is_empty();
        companion.extend(number, added);
        Ok(has_added)
    }
}

/// The name under which the `role` of a DatabaseLogin logs in itself.
fn role(spec: &Json) -> Option<SecretBytes> {
    let role = spec["role"].as_str().filter(|it| !it.is_empty())?;
    Some(format!("{role}{}", spec["usernameSuffix"].as_str().unwrap_or_default()).into())
}

/// The keys of `new` that `old` lacks and that have the `generated` user or server, with their content for `user`.
fn earlier_content(
    generated: &SecretMap,
    user: Option<&SecretBytes>,
    old: &SecretMap,
    new: &SecretMap,
) -> SecretMap {
    let content = |value: &SecretBytes| {
        if generated.get("username") == Some(value) {
            return user.cloned();
        }
        SERVER.iter().any(|field| generated.get(*field) == Some(value)).then(|| value.clone())
    };
    let missing = new.iter().filter(|(key, _)| !old.contains_key(*key));
    missing.filter_map(|(key, value)| Some((key.clone(), content(value)?))).collect()
}
