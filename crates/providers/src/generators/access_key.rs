//! The access keys of a user of AWS IAM, or of a store with the same API.
//!
//! A revocation deactivates a key, which a person can reverse. The key is deleted when a new one needs its slot.
//!
//! A check asks AWS for the caller's identity, which needs no permission, and another store for its buckets. If that
//! store denies the request, the key still counts as working, provided that a wrong secret gets another response.

use std::time::Duration;

use async_trait::async_trait;
use jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::issuing::DeliveryDelay;
use crate::contract::{
    Cause, CheckLogin, FindOriginal, Generated, Generator, GeneratorCapabilities, GeneratorKind, Inspect,
    OpenSessions, Properties, ProviderContext, ProviderError, Relation, Result, Revoke, SecretMap, Survey,
    Tested, ValidCredential, Witness, config, parse,
};
use crate::credentials::Trust;
use crate::credentials::aws::iam::{Cloud, Keys, Listed, Store};
use crate::credentials::aws::{self, Auth, Session, check_region};
use crate::login::Outcome;
use crate::login::guesses::is_searchable;

const ID: &str = "access_key_id";
const SECRET: &str = "secret_access_key";
/// How many access keys an AWS user can have, including inactive ones.
const SLOTS: usize = 2;
/// How long AWS may take to propagate a new key. It is allowed once before the key's check fails, and again after
/// the check has passed.
const SPREADING: SignedDuration = SignedDuration::from_secs(30);
const SPREADING_POLL: Duration = Duration::from_secs(2);

pub(super) fn kind() -> GeneratorKind {
    let details = "SeaweedFS 4.18, and moto 5.2.5 in place of AWS.";
    GeneratorKind::of::<Spec>("AccessKey", Tested { witness: Witness::RealServer, details })
        .with_own_identity(aws::own_identity)
        .with_relation(relation)
}

/// Replaces the access key of a user of AWS IAM, or of an object store with the same API.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Spec {
    /// The IAM user, which must exist.
    #[schemars(length(min = 1, max = 128))]
    user: String,
    /// The region of the signatures and of STS. Defaults to `us-east-1`.
    region: Option<String>,
    /// The administrator. When empty, the operator's own credentials are used.
    #[serde(default)]
    auth: Auth,
    /// The ARN of a role that the administrator assumes.
    #[serde(default)]
    role: String,
    /// The URL of the IAM API of another store than AWS. It needs `auth.secretRef`.
    endpoint: Option<String>,
    /// The URL of that store's S3 API, which checks a key. Defaults to `endpoint`.
    s3_endpoint: Option<String>,
    #[serde(flatten)]
    trust: Trust,
    /// Lets the first rotation retire the key that the target has had until then.
    #[serde(default)]
    retire_original: bool,
    /// Starts a rotation, at most once an hour, when the server rejects the current key.
    #[serde(default)]
    replace_when_rejected: bool,
    /// The time between a successful check and the delivery. At most `15m`. Defaults to `30s`, or to none with `endpoint`.
    delivery_delay: Option<DeliveryDelay>,
}

#[derive(Serialize, Deserialize)]
struct State {
    id: String,
}

fn state_of(id: &str) -> Json {
    json!(State { id: id.to_owned() })
}

impl Spec {
    fn validate(&self) -> Result<()> {
        // Without a name, IAM acts on the administrator.
        if self.user.is_empty() {
            return Err(config("user must not be empty"));
        }
        // A request has the session token of its signer, which must not reach a server that a tenant has chosen.
        if self.endpoint.is_some() && (self.auth.secret_ref.is_none() || !self.role.is_empty()) {
            return Err(config("endpoint needs auth.secretRef, and no role"));
        }
        if self.endpoint.is_none() && self.s3_endpoint.is_some() {
            return Err(config("s3Endpoint needs endpoint"));
        }
        for (field, url) in [("endpoint", &self.endpoint), ("s3Endpoint", &self.s3_endpoint)] {
            if let Some(Err(error)) = url.as_deref().map(coffer_http::request_url) {
                return Err(config(format!("{field}: {error}")));
            }
        }
        self.region.as_deref().map_or(Ok(()), check_region)
    }

    async fn cloud<'a>(&'a self, context: &'a ProviderContext) -> Result<Cloud<'a>> {
        self.validate()?;
        Ok(Cloud {
            context,
            region: self.region.as_deref().unwrap_or("us-east-1"),
            store: self
                .endpoint
                .as_deref()
                .map(|iam| Store { iam, s3: self.s3_endpoint.as_deref().unwrap_or(iam) }),
            authority: self.trust.authority(context).await?,
        })
    }

    async fn keys<'a>(&'a self, context: &'a ProviderContext) -> Result<Keys<'a>> {
        let cloud = self.cloud(context).await?;
        let administrator = Session::for_generator(
            context,
            aws::Identity::of_generator(self.auth.clone(), cloud.region.to_owned(), self.role.clone()),
        )
        .await?;
        Ok(Keys { cloud, administrator, user: &self.user })
    }

    /// Returns how much longer the key `id` may be rejected only because it is new.
    async fn spreading_time(&self, id: &[u8], context: &ProviderContext) -> Option<Duration> {
        let keys = active(&self.keys(context).await.ok()?).await.ok()?;
        let created = keys.iter().find(|it| it.id.as_bytes() == id)?.created()?;
        (SPREADING - context.clock().now().duration_since(created)).min(SPREADING).try_into().ok()
    }
}

async fn active(keys: &Keys<'_>) -> Result<Vec<Listed>> {
    Ok(keys.list().await?.into_iter().filter(Listed::is_active).collect())
}

#[async_trait]
impl Generator for Spec {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated> {
        let keys = self.keys(context).await?;
        let listed =
            keys.list().await.map_err(|failure| failure.error.context(&format!("user {:?}", self.user)))?;
        let surplus = (listed.len() + 1).saturating_sub(SLOTS);
        for inactive in Vec::from_iter(listed.iter().filter(|it| !it.is_active()).take(surplus)) {
            keys.delete(&inactive.id).await?;
        }

        // Other stores than AWS have more slots, so only the server knows when all are taken.
        let (id, secret) = keys.create().await.map_err(|failure| match &*failure.code {
            "LimitExceeded" => failure.error.caused_by(Cause::ServerFull),
            _ => failure.error,
        })?;
        let state = Some(state_of(&id));
        let data = SecretMap::from([(ID.to_owned(), id.into()), (SECRET.to_owned(), secret.into())]);
        Ok(Generated { state, ..data.into() })
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities {
            check_login: Some(self),
            revoke: Some(self),
            inspect: Some(self),
            find_original: Some(self),
            ..GeneratorCapabilities::default()
        }
    }

    fn properties(&self) -> Properties {
        let default_delay = if self.endpoint.is_none() { SPREADING.unsigned_abs() } else { Duration::ZERO };
        Properties {
            account: Some(self.user.clone()),
            delivery_delay: self.delivery_delay.map_or(default_delay, Duration::from),
            replaces_rejected: self.replace_when_rejected,
            ..Properties::default()
        }
    }
}

#[async_trait]
impl CheckLogin for Spec {
    async fn check_login(&self, values: &SecretMap, context: &ProviderContext) -> Result<Outcome> {
        let value = |key| {
            values.get(key).cloned().ok_or_else(|| config(format!("the generated values have no {key}")))
        };
        let key =
            aws::AccessKey { id: value(ID)?, secret: value(SECRET)?, session_token: None, expiry: None };
        let cloud = self.cloud(context).await?;
        let clock = context.clock();

        let mut outcome = cloud.try_key(&key).await;
        if matches!(outcome, Outcome::Rejected(_))
            && let Some(left) = self.spreading_time(key.id.expose(), context).await
        {
            let end = clock.monotonic() + left;
            while matches!(outcome, Outcome::Rejected(_)) && clock.monotonic() < end {
                clock.sleep(SPREADING_POLL).await;
                outcome = cloud.try_key(&key).await;
            }
        }
        Ok(outcome)
    }
}

#[async_trait]
impl Revoke for Spec {
    async fn revoke(&self, state: &Json, _sessions: OpenSessions, context: &ProviderContext) -> Result<()> {
        let State { id } = parse(state, "invalid state")?;
        let keys = self.keys(context).await?;
        // Stores differ in their response to a key that is gone, so the list decides.
        let deactivated = keys.deactivate(&id).await;
        let listed = match keys.list().await {
            Err(failure) if failure.code == "NoSuchEntity" => Vec::new(),
            listed => listed?,
        };

        match listed.iter().find(|it| it.id == id).map(Listed::is_active) {
            Some(false) => Ok(()),
            Some(true) => {
                deactivated?;
                Err(ProviderError::retryable(format!("the server still lists the key {id} as active")))
            }
            None => {
                let why = format!(
                    "the user {:?} has no such key, but a renamed user or another account may",
                    self.user
                );
                Err(config(why).caused_by(Cause::StaysValid))
            }
        }
    }
}

#[async_trait]
impl Inspect for Spec {
    async fn survey(
        &self,
        state: &Json,
        _checks_issue: bool,
        context: &ProviderContext,
    ) -> Result<Option<Survey>> {
        let keys = self.keys(context).await?;
        let mut others = Vec::new();
        for Listed { id, .. } in active(&keys).await? {
            if state_of(&id) != *state {
                let last_use = keys.last_use(&id).await.map(|time| time.strftime("%F").to_string());
                others.push(ValidCredential {
                    state: state_of(&id),
                    name: id,
                    last_use,
                    // Other stores have more slots than AWS.
                    takes_last_slot: self.endpoint.is_none(),
                    ..ValidCredential::default()
                });
            }
        }
        Ok(Some(Survey { others, check: None }))
    }

    async fn check_issue(&self, context: &ProviderContext) -> Result<()> {
        let listed = self.keys(context).await?.list().await;
        listed.map(drop).map_err(|failure| failure.error.context(&format!("user {:?}", self.user)))
    }
}

#[async_trait]
impl FindOriginal for Spec {
    async fn original(&self, target: &SecretMap, context: &ProviderContext) -> Result<Option<Generated>> {
        if !self.retire_original {
            return Ok(None);
        }

        let keys = self.keys(context).await?;
        let administrator = keys.administrator.key().await?.id;
        let is_original = |id: &String| {
            is_searchable(id.as_bytes())
                && id.as_bytes() != administrator.expose()
                && target.values().any(|value| String::from_utf8_lossy(value.expose()).contains(id))
        };

        let original = active(&keys).await?.into_iter().map(|it| it.id).find(is_original);
        // Nobody can use a key without its ID, so a search for the ID finds the key's holders.
        Ok(original.map(|id| {
            let state = state_of(&id);
            Generated::with_state([(ID.to_owned(), id.into())].into(), state)
        }))
    }
}

fn relation(issued: &Json, present: &Json) -> Relation {
    let is_unchanged = |field: &str| issued[field] == present[field];
    match (is_unchanged("user"), is_unchanged("endpoint")) {
        (true, true) => Relation::SameServer,
        (true, false) => Relation::Moved,
        (false, _) => Relation::Unrelated,
    }
}
