//! Tries a login that Coffer has not issued at the server of the generator that has replaced it.
//!
//! Nothing records the keys in which a hand-made Secret has its login. But the generated values have replaced it in the
//! same keys, so the key of each generated value shows where its predecessor was.

use coffer_model::annotations::rotation::Generation;
use coffer_model::secret::SecretMap;
use coffer_providers::login::Outcome;
use coffer_providers::login::connection_string::{ConnectionString, Part};
use coffer_runtime::api::ApiError;
use coffer_types::SecretBytes;

use super::sessions::IssuedLogin;
use crate::credential::ledger::companion::Companion;
use crate::credential::ledger::owner::Owner;

impl Owner<'_> {
    /// Logs in with the hand-made values of `earlier`, once for each current credential that has replaced one of its
    /// logins.
    pub(crate) async fn try_hand_made(
        &self,
        companion: &Companion,
        earlier: &Generation,
    ) -> Result<Vec<Outcome>, ApiError> {
        let mut outcomes = Vec::new();
        let Some((old, new)) = companion.values(earlier).zip(companion.current_values()) else {
            return Ok(outcomes);
        };

        for (issued, generated) in self.current_logins(companion).await? {
            if let Some(login) = issued.replaced_login(&generated, old, new) {
                outcomes.extend(issued.check(&login).await);
            }
        }
        Ok(outcomes)
    }

    /// The credentials of the current generation, each with its generator and the values that this has issued.
    pub(crate) async fn current_logins(
        &self,
        companion: &Companion,
    ) -> Result<Vec<(IssuedLogin, SecretMap)>, ApiError> {
        let mut logins = Vec::new();
        for name in companion.record.current().into_iter().flat_map(|it| &it.states) {
            let Some(saved) = self.saved(name).await?.filter(|it| !it.is_rendered) else { continue };
            logins.extend(self.issued(name).await?.map(|issued| (issued, saved.values)));
        }
        Ok(logins)
    }
}

impl IssuedLogin {
    /// The login in the `old` values that this credential has replaced. It has `generated` the `new` ones.
    pub(crate) fn replaced_login(
        &self,
        generated: &SecretMap,
        old: &SecretMap,
        new: &SecretMap,
    ) -> Option<SecretMap> {
        let keeps_name = self.resolved.properties().account.is_some();
        replaced_login(generated, old, new, keeps_name)
    }

    /// Tries `login` at this credential's server. `None` if its generator has no check.
    pub(crate) async fn check(&self, login: &SecretMap) -> Option<Outcome> {
        self.resolved.check_login(login, &self.context).await.ok().flatten()
    }
}

/// Builds the login of the `old` values: a copy of `generated` with the user and the password that `old` has in the
/// keys where `new` has the generated ones.
///
/// `None` if those keys are unknown or `old` is for another server, because a rejection would then prove nothing.
pub(crate) fn replaced_login(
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

    let kept_name = || generated.get("username").filter(|_| keeps_name).cloned();
    let from_keys = || predecessor("username").or_else(kept_name).zip(predecessor("password"));
    let from_connection_string = |(key, value): (&String, &SecretBytes)| {
        let [new, old] = [value, old.get(key)?]
            .map(|it| str::from_utf8(it.expose()).ok().and_then(ConnectionString::parse));
        let (new, old) = new.zip(old)?;
        let is_generated = Some(&new.value(Part::Password)?.into()) == generated.get("password");
        // The generator's own URL states a port that a hand-made one can leave out.
        let is_same = |part| new.value(part).zip(old.value(part)).is_none_or(|(new, old)| new == old);
        let is_same_server = [Part::Host, Part::Port, Part::Database].into_iter().all(is_same);
        let user =
            old.value(Part::User).map(Into::into).or_else(|| predecessor("username")).or_else(kept_name)?;
        (is_generated && is_same_server).then_some((user, old.value(Part::Password)?.into()))
    };
    // In any other text, such as a configuration file, the password is all that has changed.
    let from_text = |(key, value): (&String, &SecretBytes)| {
        let password = generated.get("password")?.expose();
        let (before, rest) = value.expose().split_at(memchr::memmem::find(value.expose(), password)?);
        let earlier = old.get(key)?.expose().strip_prefix(before)?.strip_suffix(&rest[password.len()..])?;
        kept_name().zip(Some(SecretBytes::new(earlier.to_vec())))
    };

    let (username, password) = from_keys()
        .or_else(|| new.iter().find_map(from_connection_string))
        .or_else(|| new.iter().find_map(from_text))?;
    let mut login = generated.clone();
    login.extend([("username".to_owned(), username), ("password".to_owned(), password)]);
    Some(login)
}
