//! When a refresh may replace the only password of an account, and how a reconcile finishes such a change.
//!
//! [`crate::credential::act::in_place`] has the change itself.

use std::time::Duration;

use coffer_model::secret::{Secret, SecretMap};
use coffer_providers::login::Outcome;
use coffer_resolver::managed;
use coffer_resolver::spec::ExternalSecret;
use coffer_runtime::api::ApiError;
use coffer_runtime::events::Severity;
use coffer_trace::holders::CutOver;

use super::check::{MAX_OUTAGE_PAUSE, MAX_PAUSE, undelivered};
use super::controller::Controller;
use super::end::{End, failed, rejection};
use super::machine::Ending;
use super::target::Wanted;
use crate::credential::act::in_place::{self, PasswordChange, Resumed};
use crate::credential::act::issue::Delivery;
use crate::credential::act::searches::UNCOVERED;
use crate::credential::holders;
use crate::credential::ledger::saved::keys_containing;
use crate::credential::observe::hand_made::replaced_login;
use crate::credential::observe::login::{Probe, cut_over_of_server};
use crate::generated::writer;
use crate::generator::Resolved;

impl Controller {
    /// Checks everything that has to hold before the `inactive` password is set on its server, and changes nothing.
    /// `issued` is the login that the generator has delivered last. The target is to go from `existing` to `wanted`.
    pub(super) async fn permit_change(
        &self,
        object: &ExternalSecret,
        (inactive, issued): (Vec<(&Resolved, &SecretMap)>, Option<Probe>),
        existing: Option<&Secret>,
        wanted: &Secret,
    ) -> Result<Option<PasswordChange>, End> {
        let invalid =
            |why: &str| failed(Ending::SpecRefused, why).with_message(why).with_delivery(Delivery::Rejected);
        let (resolved, values) = match inactive[..] {
            [] => return Ok(None),
            [only] => only,
            _ => {
                return Err(invalid(
                    "an ExternalSecret can change only one password in place. Give each its own",
                ));
            }
        };
        let keys = keys_with_password(object, resolved, values, wanted).map_err(|why| invalid(&why))?;

        // Find the password that is about to end. Nothing can hold one that the target has never had.
        let is_held = existing
            .is_some_and(|it| keys.iter().any(|key| it.data.get(key).is_some_and(|it| !it.is_empty())));
        let is_issued = issued.is_some();
        let present = match issued {
            Some(Probe::Generated(_, earlier)) => Some(in_place::with_login_of(values, &earlier)),
            _ => existing.and_then(|it| replaced_login(values, &it.data, &wanted.data, true)),
        };
        let present = present.filter(|it| it.get("username") == values.get("username"));

        // That it logs in shows that this is the right account. A rejected one may be replaced on request.
        let is_emergency = self.has_leaked_credential(object);
        let may_replace_rejected =
            !is_held || is_issued && (is_emergency || resolved.properties().replaces_rejected);
        let outcome = match &present {
            Some(login) => resolved.check(login, &self.login_context(object).provider).await,
            None => None,
        };
        let obstacle = match &outcome {
            Some(Outcome::Accepted) => None,
            Some(Outcome::Unreachable(why)) => {
                Some((MAX_OUTAGE_PAUSE, format!("the present password could not be tried: {why}")))
            }
            Some(Outcome::Rejected(_)) if may_replace_rejected => None,
            Some(Outcome::Rejected(why)) => {
                let remedy = if is_issued {
                    "To replace it all the same, run coffer rotate --emergency"
                } else {
                    "Correct it in the Secret, or the generator's user"
                };
                Some((MAX_PAUSE, format!("the server rejects the present password: {why}. {remedy}")))
            }
            None if !is_held => None,
            None => Some((
                MAX_PAUSE,
                format!(
                    "the key {} does not have a login of the generator's user. Correct that user, or the template",
                    keys[0]
                ),
            )),
        };
        if let Some((longest, why)) = obstacle {
            self.pause(object, longest, None);
            return Err(undelivered(format!("no password was changed, because {why}")));
        }
        let present = present.filter(|_| outcome == Some(Outcome::Accepted));

        let manager = managed::field_manager(object, existing);
        if let Err(error) = in_place::rehearse_write(&self.shared, wanted, &manager).await {
            if error.is_conflict() || error.is_already_exists() {
                return Err(Ending::Conflict.into());
            }
            let why = format!(
                "no password was changed, because the target cannot be written: {}",
                rejection(&error, object, wanted)
            );
            return Err(failed(Ending::WriteFailed, why));
        }

        let password = present.as_ref().and_then(|it| it.get("password"));
        if let Some((existing, password)) = existing.zip(password).filter(|_| is_held && !is_emergency) {
            // A hand-made URL can have the password in another encoding.
            let cut_over = holders::cut_over(object, (existing, wanted), password.clone(), !is_issued);
            self.await_holders(object, &CutOver { keys, ..cut_over }).await?;
        }

        // The search can take a while.
        let is_wanted =
            self.alive(object).is_some_and(|it| it.synced_version(None) == object.synced_version(None));
        if !is_wanted {
            return Err(Ending::Conflict.into());
        }
        Ok(Some(PasswordChange { resolved: resolved.clone(), values: values.clone(), present }))
    }

    /// Checks that the target may go from `existing` to `wanted`, if its server then takes the new password from it.
    /// `present` is the login in `existing`, if that may be tried.
    pub(super) async fn permit_delivery_to_server(
        &self,
        object: &ExternalSecret,
        (existing, wanted): (&Secret, &Secret),
        present: Option<&Probe>,
    ) -> Result<(), End> {
        let [cut_over, next] = [existing, wanted].map(|it| cut_over_of_server(object, it, wanted));
        let Some(cut_over) = cut_over.filter(|it| next.is_none_or(|next| next.password != it.password))
        else {
            return Ok(());
        };
        // Nobody loses a password that does not work.
        if let Some(probe) = present
            && let Some(Outcome::Rejected(_)) = probe.run(&self.login_context(object)).await
        {
            return Ok(());
        }
        self.await_holders(object, &cut_over).await
    }

    /// Ends the refresh if a holder of the present password would not get a new one at once.
    async fn await_holders(&self, object: &ExternalSecret, cut_over: &CutOver) -> Result<(), End> {
        let why = match self.shared.rotations_in(&object.key.namespace) {
            Some(rotations) => match Box::pin(rotations.holders.obstacle(cut_over)).await {
                Some(holder) => holder.to_string(),
                None => return Ok(()),
            },
            None => UNCOVERED.to_owned(),
        };
        self.pause(object, MAX_OUTAGE_PAUSE, None);
        let ending = Ending::AwaitsHolders { has_synced: writer::has_synced(object) };
        let why = format!("a new password would end the present one at once, but {why}");
        Err(failed(ending, &why).with_message(format!(": {why}")))
    }

    /// Changes the password on its server, and writes the target. Returns the target's UID.
    pub(super) async fn change_and_put(
        &self,
        object: &ExternalSecret,
        change: PasswordChange,
        existing: Option<&Secret>,
        wanted: Wanted,
    ) -> Result<String, End> {
        self.with_memory(object, |memory| memory.is_changing = true);
        let changed = change.make(&self.shared, object, existing, &wanted.secret).await;
        let changed = changed.map_err(|error| {
            failed(Ending::ChangeUnfinished, error.to_string()).with_message(format!(": {error}"))
        })?;

        match self.put(object, existing, wanted, None).await {
            Ok(uid) => {
                changed.finish().await;
                Ok(uid)
            }
            // The next reconcile finds the target written, or else reports why it cannot be.
            Err(_) => {
                drop(changed.deliver().await);
                self.with_memory(object, |memory| (memory.own, memory.secret) = (None, None));
                Err(End::from(Ending::Conflict).with_delivery(Delivery::Uncertain))
            }
        }
    }

    /// Finishes an interrupted change, if there is one. If that fails, this reports it and returns the pause until the
    /// next attempt. Nothing else may happen to the credentials of `object` until then.
    pub(super) async fn finish_change(&self, object: &ExternalSecret) -> Result<Option<Duration>, ApiError> {
        let is_cached = self.shared.caches.secrets.get(&in_place::key(object)).is_some();
        if !is_cached && !self.with_memory(object, |memory| memory.is_changing) {
            return Ok(None);
        }

        match in_place::resume(&self.shared, object, self.has_leaked_credential(object)).await? {
            Resumed::Unchanged => {}
            Resumed::Delivered => {
                self.with_memory(object, |memory| {
                    (memory.own, memory.secret, memory.undelivered, memory.pause) = (None, None, None, None)
                });
                self.event(
                    object,
                    Severity::Normal,
                    "PasswordChangeFinished",
                    "an interrupted change of the password was finished",
                );
            }
            Resumed::Unfinished { error, pause } => {
                let record = in_place::key(object).name;
                let end = End::from(Ending::ChangeUnfinished)
                    .with_message(format!(": {error}. Secret {record} has the new password"));
                self.write_status(object, &self.status_after(object, &end)).await?;
                if !self.mirror.shows(&object.key) {
                    self.show_unrecorded(object);
                }
                return Ok(Some(pause));
            }
        }
        self.with_memory(object, |memory| memory.is_changing = false);
        Ok(None)
    }
}

/// The keys of `wanted` that have the password of `values`. Fails if whoever needs it would not find it there.
fn keys_with_password(
    object: &ExternalSecret,
    resolved: &Resolved,
    values: &SecretMap,
    wanted: &Secret,
) -> Result<Vec<String>, String> {
    let password = values.get("password").ok_or("the generator has returned no password")?;
    if let Some(own) = in_place::own_login(resolved, object)
        && wanted.data.get(&own.password_key) != Some(password)
    {
        return Err(format!(
            "the target is the Secret of adminSecretRef, so its key {} must get exactly the new password",
            own.password_key
        ));
    }

    let keys = keys_containing(&wanted.data, password);
    if keys.is_empty() {
        return Err(
            "no key of the target would get the new password, so none was set. Add it to the template"
                .to_owned(),
        );
    }
    Ok(keys)
}
