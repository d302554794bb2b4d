//! Retires the token Secrets that Kubernetes generated automatically before 1.24.
//!
//! | The token is generated, mounted by no pod, and | Step |
//! |---|---|
//! | was created or used within the period | none |
//! | is older and unused | label it invalid |
//! | has been invalid and unused for another period | delete it |
//!
//! Nothing happens until use has been tracked for a whole period.

use std::sync::Arc;
use std::time::Duration;

use coffer_types::meta::Meta as _;
use coffer_types::time::{Clock, Timestamp};
use coffer_types::{Status, Value};
use futures::StreamExt as _;
use jiff::civil::Date;
use jiff::tz::Offset;

use super::{INVALID_SINCE, LAST_USED};
use crate::pod_references::secret_references;
use crate::ports::{Change, Deletion, GroupResource, Interest, Objects};

/// The ConfigMap in `kube-system` with the date on which the cluster began to track the use of ServiceAccount token
/// Secrets.
const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";
const SECRET_TYPE: &str = "kubernetes.io/service-account-token";

/// Invalidates the unused ServiceAccount token Secrets that Kubernetes generated before 1.24, and later deletes them.
pub struct LegacyTokenCleaner {
    /// The stored objects.
    pub objects: Arc<dyn Objects>,
    /// The clock that determines the age of tokens.
    pub clock: Arc<dyn Clock>,
    /// How long a token must be unused before it is invalidated, and again before it is deleted. With zero, a
    /// sweep only starts the tracking.
    pub period: Duration,
}

enum Step {
    Invalidate,
    Delete,
}

impl LegacyTokenCleaner {
    /// Examines every ServiceAccount token Secret once, and invalidates or deletes the generated ones that have been
    /// unused for long enough.
    pub async fn sweep(&self) -> Result<(), Status> {
        let now = self.clock.now();
        let tracked_since = self.tracked_since(day(now)).await?;
        let cutoff = now.checked_sub(self.period).map_err(Status::internal)?;
        if self.period.is_zero() || day(cutoff) <= tracked_since {
            return Ok(());
        }

        // The first event of a watch is a list that skips other Secrets without decoding them.
        let first = self.objects.watch(&core("secrets"), Interest::Field("type", SECRET_TYPE)).next().await;
        let Some(Change::Reset(secrets)) = first else { return Ok(()) };

        let mut result = Ok(());
        for secret in secrets {
            if let Some(step) = due_step(&secret, cutoff) {
                result = result.and(self.retire(secret, step, day(now)).await);
            }
        }
        result
    }

    /// Returns the date on which the tracking of token use began. If no valid date is stored, stores `today`.
    async fn tracked_since(&self, today: Date) -> Result<Date, Status> {
        let stored = self.objects.get(&core("configmaps"), "kube-system", TRACKING, true).await?;
        if let Some(since) = stored.as_ref().and_then(|map| date(map.str_at(&["data", "since"]))) {
            return Ok(since);
        }

        let data = Value::from([("since", today.to_string())]);
        crate::authn::trust::write_config_map(&*self.objects, TRACKING, stored, data).await?;
        Ok(today)
    }

    /// Invalidates or deletes a generated token that no pod mounts. The write fails if the Secret has changed
    /// since it was read, as it does when its token is used.
    async fn retire(&self, mut secret: Value, step: Step, today: Date) -> Result<(), Status> {
        if !self.is_generated(&secret).await? || self.is_mounted(&secret).await? {
            return Ok(());
        }

        let namespace = secret.namespace().to_owned();
        let name = secret.name().to_owned();
        match step {
            Step::Invalidate => {
                secret.set(&["metadata", "labels", INVALID_SINCE], today.to_string());
                self.objects.update(&core("secrets"), "", secret).await?;
                tracing::warn!(namespace, name, "invalidated an unused legacy service account token");
            }
            Step::Delete => {
                let resource_version = Some(secret.resource_version().to_owned());
                let deletion = Deletion { resource_version, ..Deletion::default() };
                self.objects.delete(&core("secrets"), &namespace, &name, &deletion).await?;
                tracing::warn!(namespace, name, "deleted an unused legacy service account token");
            }
        }
        Ok(())
    }

    /// Whether Kubernetes generated the token. Its service account lists a generated Secret, but not one that
    /// a user created.
    async fn is_generated(&self, secret: &Value) -> Result<bool, Status> {
        let Some(name) = secret.annotation("kubernetes.io/service-account.name") else { return Ok(false) };
        let uid = secret.annotation("kubernetes.io/service-account.uid").unwrap_or_default();
        let account = self.objects.get(&core("serviceaccounts"), secret.namespace(), name, true).await?;
        Ok(account.filter(|account| uid.is_empty() || account.uid() == uid).is_some_and(|account| {
            account.items_at(&["secrets"]).iter().any(|listed| listed.str_at(&["name"]) == secret.name())
        }))
    }

    async fn is_mounted(&self, secret: &Value) -> Result<bool, Status> {
        let pods = self.objects.list(&core("pods"), secret.namespace()).await?;
        let mut references = pods.iter().filter_map(|pod| pod.get("spec")).flat_map(secret_references);
        Ok(references.any(|reference| reference.name == secret.name()))
    }
}

/// Returns whether a token Secret that has been unused since `cutoff` is due to be invalidated or deleted. An
/// unreadable date of creation or last use calls for neither.
fn due_step(secret: &Value, cutoff: Timestamp) -> Option<Step> {
    let created: Timestamp = secret.str_at(&["metadata", "creationTimestamp"]).parse().ok()?;
    let used = secret.label(LAST_USED).map_or(Some(Date::MIN), date)?;
    let is_recent = cutoff <= created || day(cutoff) <= used;
    let is_token = secret.str_at(&["type"]) == SECRET_TYPE;
    if is_recent || !is_token || secret.deletion_timestamp().is_some() {
        return None;
    }

    match secret.label(INVALID_SINCE).and_then(date) {
        None => Some(Step::Invalidate),
        Some(since) => (since < day(cutoff)).then_some(Step::Delete),
    }
}

/// Parses a date that is written exactly as `YYYY-MM-DD`.
fn date(text: &str) -> Option<Date> {
    text.parse().ok().filter(|date: &Date| date.to_string() == text)
}

fn day(time: Timestamp) -> Date {
    Offset::UTC.to_datetime(time).date()
}

fn core(resource: &str) -> GroupResource {
    GroupResource::new("", resource)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::{MemoryObjects, TestClock, block_on};

    const OLD: &str = "2020-01-01";

    /// Returns the state of one token after a sweep on 2026-06-01 with a period of 365 days: `valid`,
    /// `deleted` or the date of its invalidation. `field` of its Secret is first set to `value`, unless the
    /// path is empty.
    fn swept(tracked_since: &str, (case, field, value): (&str, &[&str], &str)) -> String {
        let annotations = json!({"kubernetes.io/service-account.name": "robot"});
        let metadata = json!({"creationTimestamp": "2020-01-01T00:00:00Z", "annotations": annotations});
        let listed = if case == "unlisted" { "other" } else { "token" };
        let mounted = if case == "mounted" { "token" } else { "other" };
        let objects = Arc::new(MemoryObjects::default());

        for (resource, name, object) in [
            ("configmaps", TRACKING, json!({"data": {"since": tracked_since}})),
            ("secrets", "token", json!({"type": SECRET_TYPE, "metadata": metadata})),
            ("serviceaccounts", "robot", json!({"secrets": [{"name": listed}]})),
            ("pods", "web", json!({"spec": {"volumes": [{"name": "v", "secret": {"secretName": mounted}}]}})),
        ] {
            let mut object = coffer_types::codec::json::decode_untyped(object.to_string().as_bytes())
                .expect("JSON")
                .object;
            object.set_meta_str("namespace", "kube-system");
            object.set_meta_str("name", name);
            if resource == "secrets" && !field.is_empty() {
                object.set(field, value);
            }
            objects.put("", resource, object);
        }

        let clock = TestClock::at("2026-06-01T12:00:00Z");
        let period = Duration::from_secs(365 * 86_400);
        block_on(LegacyTokenCleaner { objects: objects.clone(), clock, period }.sweep()).expect("swept");
        match block_on(objects.get(&core("secrets"), "kube-system", "token", true)).expect("read") {
            Some(secret) => secret.label(INVALID_SINCE).unwrap_or("valid").to_owned(),
            None => "deleted".to_owned(),
        }
    }

    #[test]
    fn only_old_unused_generated_tokens_are_retired() {
        let used = &["metadata", "labels", LAST_USED][..];
        let invalid = &["metadata", "labels", INVALID_SINCE][..];
        let uid = &["metadata", "annotations", "kubernetes.io/service-account.uid"][..];
        for (change, expected) in [
            (("never used", &[][..], ""), "2026-06-01"),
            (("used before the period", used, "2025-05-31"), "2026-06-01"),
            (("used on its first day", used, "2025-06-01"), "valid"),
            (("unreadable use", used, "20200101"), "valid"),
            (("new", &["metadata", "creationTimestamp"], "2025-06-01T12:00:00Z"), "valid"),
            (("other type", &["type"], "Opaque"), "valid"),
            (("other account", uid, "replaced"), "valid"),
            (("unlisted", &[], ""), "valid"),
            (("mounted", &[], ""), "valid"),
            (("mounted", invalid, OLD), OLD),
            (("invalid within the period", invalid, "2025-06-01"), "2025-06-01"),
            (("invalid before the period", invalid, "2025-05-31"), "deleted"),
            (("unreadable invalidation", invalid, "yes"), "2026-06-01"),
        ] {
            assert_eq!(swept(OLD, change), expected, "{}", change.0);
        }
    }

    #[test]
    fn nothing_is_retired_until_use_was_tracked_for_a_period() {
        for (since, expected) in [("2025-05-31", "2026-06-01"), ("2025-06-01", "valid"), ("never", "valid")] {
            assert_eq!(swept(since, ("", &[], "")), expected, "{since}");
        }
    }
}
