//! Leases: when they end, and their renewal and revocation by a later login.
//!
//! A lease also ends with the login that created it. That login is renewed through its accessor, so that its token
//! never has to be stored.

use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::api::{Api, Scope};
use super::kv;
use crate::contract::{FailureKind, Lifetime, ProviderError, Result};

/// The seconds that are requested in a renewal to find out a Vault lease's maximum lifetime. Any maximum is shorter, so
/// the response shows it.
const FOREVER: u64 = 10 * 365 * 86_400;

/// What is stored about a Vault lease, so that a later login can renew or revoke it. It has no secret.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Lease {
    /// The server that issued the lease. Another one would report its revocation as a success.
    pub(crate) server: String,
    lease_id: String,
    seconds: u64,
    renewable: bool,
    /// The token that owns the lease, or `None` if that does not expire.
    login: Option<Login>,
}

/// The Vault token that has created a lease. The lease ends with it, so it has to be renewed too.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Login {
    pub(super) accessor: String,
    /// The token's remaining lifetime when the lease was created.
    pub(super) seconds: u64,
    /// The token's expiry as known at that time, in Unix time.
    pub(super) expires: i64,
    /// Whether Coffer renews the token: it is renewable, and nobody else has it.
    pub(super) renews: bool,
    /// Whether renewals can extend it without end.
    pub(super) periodic: bool,
}

/// The fields of a response that state a lifetime.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Grant {
    lease_id: String,
    lease_duration: u64,
    renewable: bool,
    auth: Option<Child>,
    data: Option<Content>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Child {
    lease_duration: u64,
    orphan: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Content {
    certificate: Option<serde::de::IgnoredAny>,
    serial_number: Option<serde::de::IgnoredAny>,
    expiration: Json,
    secret_id_ttl: Json,
    /// If this field or `client_id` is present, the response describes a token, and `ttl` is its lifetime.
    accessor: Option<serde::de::IgnoredAny>,
    client_id: Option<serde::de::IgnoredAny>,
    ttl: Json,
    /// If this field is present, the response describes a static role, and `ttl` is the time until its rotation.
    last_vault_rotation: Json,
    rotation_period: Json,
}

impl Content {
    fn end(&self, start: Timestamp) -> Option<Timestamp> {
        if self.certificate.is_some() && self.serial_number.is_some() {
            return Timestamp::from_second(self.expiration.as_i64()?).ok();
        }
        let is_token = self.accessor.is_some() || self.client_id.is_some();
        let seconds = if is_token { &self.ttl } else { &self.secret_id_ttl };
        seconds.as_u64().filter(|seconds| 0 < *seconds).map(|seconds| after(start, seconds))
    }
}

/// Returns the earliest end of the lease, token, secret ID or certificate in a response, and the lease if it has
/// one. The request began at `start`.
pub(crate) async fn examine(
    api: &Api,
    body: &SecretBytes,
    start: Timestamp,
) -> (Option<Timestamp>, Option<Lease>) {
    let grant: Grant = serde_json::from_slice(body.expose()).unwrap_or_default();
    // KV v1 has a duration without a lease, as a hint for caches.
    let lease = Some(grant.lease_duration).filter(|seconds| 0 < *seconds && !grant.lease_id.is_empty());
    let child = grant.auth.filter(|child| 0 < child.lease_duration);
    let has_parent = lease.is_some() || child.as_ref().is_some_and(|child| !child.orphan);
    let login = if has_parent { api.describe_login().await } else { None };
    // A KV secret can have fields of these names too, but it also has a duration.
    let is_issued = lease.is_some() || grant.lease_duration == 0;

    let ends = [
        lease.map(|seconds| after(start, seconds)),
        child.map(|child| after(start, child.lease_duration)),
        login.as_ref().map(Login::end),
        grant.data.filter(|_| is_issued).and_then(|it| it.end(start)),
    ];

    let lease = lease.map(|seconds| Lease {
        server: api.server().to_owned(),
        lease_id: grant.lease_id,
        seconds,
        renewable: grant.renewable,
        login,
    });
    (ends.into_iter().flatten().min(), lease)
}

/// When the server will rotate the static role whose password `body` has. The request began at `start`.
pub(crate) fn next_rotation(body: &SecretBytes, start: Timestamp) -> Option<Timestamp> {
    // A KV secret can have fields of these names too, but it also has a duration.
    let content = parse(body).ok().filter(|grant| grant.lease_duration == 0)?.data?;
    let last = content.last_vault_rotation.as_str()?.parse::<Timestamp>().ok()?;
    Some(match u64::try_from(content.ttl.as_i64()?) {
        Ok(seconds @ 1..) => after(start, seconds),
        // The server checks its roles every few seconds, so a rotation is overdue for a while.
        _ => content.rotation_period.as_u64().map_or(start, |period| after(last, period).min(start)),
    })
}

impl Lease {
    pub(crate) fn is_renewable(&self) -> bool {
        self.renewable
    }

    /// Extends the lease by its first duration, and renews its login. `None` if the server no longer has it.
    pub(crate) async fn renew(&self, api: &Api, known: Lifetime) -> Result<Option<Lifetime>> {
        if !self.renewable {
            return Ok(self.exists(api).await?.then(|| Lifetime::until(known.expires)));
        }
        let limit = known.limit.filter(|limit| known.expires < *limit);
        let limit = match limit {
            Some(limit) => Some(limit),
            None => self.extend(api, FOREVER).await?,
        };

        let wanted = after(api.context().clock().now(), self.seconds.saturating_sub(1));
        let (Some(limit), Some(end)) = (limit, self.extend(api, self.seconds).await?) else {
            return Ok(None);
        };
        let limit = if end < wanted { end } else { limit };

        let login = match &self.login {
            Some(login) => login.renew(api, self.seconds, known).await?,
            None => Lifetime::new(end, None),
        };
        Ok(Some(Lifetime::new(end.min(login.expires), Some(login.limit.map_or(limit, |it| it.min(limit))))))
    }

    /// Revokes the lease, and waits until its engine has removed the credential.
    pub(crate) async fn revoke(&self, api: &Api) -> Result<()> {
        // With the ID in the path, a policy can allow this for one role's leases.
        let path = format!("sys/leases/revoke/{}", self.lease_id);
        match api.manage("RevokeLease", Scope::Secrets, &path, &json!({"sync": true})).await {
            Err(error) if self.exists(api).await.unwrap_or(true) => Err(error),
            _ => Ok(()),
        }
    }

    async fn exists(&self, api: &Api) -> Result<bool> {
        let body = json!({"lease_id": self.lease_id});
        Ok(api.manage("LookupLease", Scope::Secrets, "sys/leases/lookup", &body).await?.is_some())
    }

    async fn extend(&self, api: &Api, seconds: u64) -> Result<Option<Timestamp>> {
        let start = api.context().clock().now();
        let body = json!({"lease_id": self.lease_id, "increment": seconds});
        let response = api.manage("RenewLease", Scope::Secrets, "sys/leases/renew", &body).await?;
        response.map(|body| Ok(after(start, parse(&body)?.lease_duration))).transpose()
    }
}

impl Login {
    fn end(&self) -> Timestamp {
        Timestamp::from_second(self.expires).unwrap_or(Timestamp::MAX)
    }

    /// Renews the Vault token that owns a lease, and returns the token's lifetime. If renewing is denied, as under the
    /// `default` policy alone, it assumes the later of the recorded expiry and the `known` one.
    async fn renew(&self, api: &Api, lease_seconds: u64, known: Lifetime) -> Result<Lifetime> {
        let last = Lifetime::until(self.end().max(known.expires));
        if !self.renews {
            // Its owner may have renewed it.
            let now = api
                .describe_login()
                .await
                .filter(|it| !it.accessor.is_empty() && it.accessor == self.accessor);
            return Ok(now.map_or(last, |it| Lifetime::until(it.end())));
        }
        let renewal = async {
            let limit = match known.limit.filter(|limit| known.expires < *limit) {
                _ if self.periodic => None,
                Some(limit) => Some(limit),
                None => Some(self.extend(api, FOREVER).await?),
            };
            Ok(Lifetime::new(self.extend(api, self.seconds.max(lease_seconds)).await?, limit))
        };
        match renewal.await {
            Err(
                ProviderError { kind: FailureKind::Auth, .. }
                | ProviderError { kind: FailureKind::Config, .. },
            ) => Ok(last),
            result => result,
        }
    }

    async fn extend(&self, api: &Api, seconds: u64) -> Result<Timestamp> {
        let start = api.context().clock().now();
        let body = json!({"accessor": self.accessor, "increment": seconds});
        let response = api.manage("RenewAccessor", Scope::Login, "auth/token/renew-accessor", &body).await;
        let response =
            response.inspect_err(|error| tracing::debug!(%error, "cannot renew the login of a lease"))?;
        let child = parse(&response.ok_or_else(kv::unreadable)?)?.auth.ok_or_else(kv::unreadable)?;
        Ok(after(start, child.lease_duration))
    }
}

fn parse(body: &SecretBytes) -> Result<Grant> {
    serde_json::from_slice(body.expose()).map_err(|_| kv::unreadable())
}

pub(super) fn after(start: Timestamp, seconds: u64) -> Timestamp {
    start.checked_add(Duration::from_secs(seconds)).unwrap_or(Timestamp::MAX)
}
