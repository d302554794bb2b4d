//! Tries a login that Coffer has not issued at the server of the generator that has replaced it.
//!
//! Nothing records which keys such values have their login under. But the present values are in the same keys, so the
//! place of each generated value shows where its predecessor was.

use coffer_model::annotations::rotation::Generation;
use coffer_model::secret::SecretMap;
use coffer_providers::login::{Outcome, Target};
use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;

use super::sessions::Issued;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;

impl Owner<'_> {
    /// The outcome for each current credential that has taken the place of a login in `earlier`.
    pub(crate) async fn try_hand_made(
        &self,
        companion: &Companion,
        earlier: &Generation,
    ) -> Result<Vec<Outcome>, ApiError> {
        let mut outcomes = Vec::new();
        let Some((old, new)) = companion.values(earlier).zip(companion.current_values()) else {
            return Ok(outcomes);
        };

        for name in companion.record.current().into_iter().flat_map(|it| &it.states) {
            let Some(saved) = self.saved(name).await?.filter(|it| !it.is_rendered) else { continue };
            let Some(Issued { by, context, .. }) = self.issued(name).await? else { continue };
            let keeps_name = by.generator().account(by.spec()).is_some();
            let Some(login) = replaced_login(&saved.values, old, new, keeps_name) else { continue };

            let checked = by.generator().check(by.spec(), &login, &context).await;
            outcomes.extend(checked.ok().flatten());
        }
        Ok(outcomes)
    }
}

/// The `generated` values with the user and the password that `old` has where `new` has theirs.
///
/// `None` if that is unknown or for another server, because a rejection would then say nothing about `old`.
fn replaced_login(
    generated: &SecretMap,
    old: &SecretMap,
    new: &SecretMap,
    keeps_name: bool,
) -> Option<SecretMap> {
    let predecessor = |field: &str| {
        let value = generated.get(field)?;
        let mut keys = new.iter().filter(|(_, it)| *it == value).map(|(key, _)| key);
        // `echo | base64` leaves a newline, which most programs remove.
        keys.find_map(|key| Some(SecretBytes::new(old.get(key)?.expose().trim_ascii_end().to_vec())))
    };
    let has_moved = |field: &&str| predecessor(field).is_some_and(|it| Some(&it) != generated.get(*field));
    if ["host", "port", "database"].iter().any(has_moved) {
        return None;
    }

    let from_keys = || {
        let kept_name = generated.get("username").filter(|_| keeps_name).cloned();
        predecessor("username").or(kept_name).zip(predecessor("password"))
    };
    let from_url = |(key, value): (&String, &SecretBytes)| {
        let parse = |url: &SecretBytes| Target::parse(str::from_utf8(url.expose()).ok()?.trim_end()).ok();
        let (new_server, new_login) = parse(value)?;
        let (old_server, old_login) = parse(old.get(key)?)?;
        let is_generated = Some(&new_login?.password) == generated.get("password");
        let login = old_login.filter(|_| is_generated && old_server.to_string() == new_server.to_string())?;
        Some((login.username.into(), login.password))
    };
    let (username, password) = from_keys().or_else(|| new.iter().find_map(from_url))?;

    let mut login = generated.clone();
    login.extend([("username".to_owned(), username), ("password".to_owned(), password)]);
    Some(login)
}
