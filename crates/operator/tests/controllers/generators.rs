//! `generatorRef`, ClusterGenerator and GeneratorState.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coffer_providers::contract::{
    Generated, Generator, GeneratorCapabilities, GeneratorKind, Lifetime, OpenSessions, ProviderContext,
    ProviderError, Renew, Revoke,
};
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::world::{ES, World, contents, generated, ready, seconds, with};

pub(crate) const STATES: &str = "generatorstates";

/// A generator of the kind Token, whose tokens are numbered from 1 and stay valid until they are revoked.
#[derive(Default)]
pub(crate) struct Tokens(pub(crate) Mutex<Ledger>);

/// What [`Tokens`] has issued, and how it behaves.
#[derive(Default)]
pub(crate) struct Ledger {
    /// The number of the latest token.
    pub(crate) issued: u64,
    /// The tokens that are not revoked.
    pub(crate) live: Vec<u64>,
    cannot_revoke: bool,
    /// Whether a revocation takes effect, but reports a timeout.
    pub(crate) loses_responses: bool,
    /// How long it takes to issue a token.
    pub(crate) delay: Duration,
    /// How long a token lasts, if it expires.
    pub(crate) lifetime: Option<Duration>,
    /// Whether a value is long enough for a search, instead of being only its number.
    pub(crate) has_long_values: bool,
    pub(crate) cannot_renew: bool,
    /// If tokens are leases, the time that an issue or a renewal grants, and their longest lifetime.
    pub(crate) lease: Option<(Duration, Duration)>,
    /// The monotonic times at which each lease expires, and at which it will at the latest.
    ends: BTreeMap<u64, (Duration, Duration)>,
}

impl Tokens {
    /// Registers the kind Token, with one generator named `t`.
    pub(crate) fn install(world: &mut World) -> Arc<Self> {
        let tokens = Arc::new(Self::default());
        let shared = tokens.clone();
        let parse =
            move |spec: &Json| Ok(Arc::new(Token { tokens: shared.clone(), spec: spec.clone() }) as _);
        world.options.generators.push(GeneratorKind::new("Token", parse));
        world.api.put("tokens", "ns", "t", json!({"spec": {}}));
        tokens
    }

    /// Returns the numbers of the tokens that are not revoked.
    pub(crate) fn live(&self) -> Vec<u64> {
        self.0.lock().live.clone()
    }

    /// Returns the numbers of the tokens that are neither revoked nor expired leases at the monotonic time `now`.
    pub(crate) fn valid(&self, now: Duration) -> Vec<u64> {
        let ledger = self.0.lock();
        ledger.live.iter().copied().filter(|id| ledger.ends.get(id).is_none_or(|it| now < it.0)).collect()
    }
}

/// One generator of the kind Token.
struct Token {
    tokens: Arc<Tokens>,
    spec: Json,
}

#[async_trait]
impl Generator for Token {
    async fn issue(&self, context: &ProviderContext) -> Result<Generated, ProviderError> {
        let spec = &self.spec;
        log_in(spec, context).await?;
        let (id, delay) = {
            let ledger = &mut *self.tokens.0.lock();
            ledger.issued += 1;
            ledger.live.push(ledger.issued);
            (ledger.issued, ledger.delay)
        };
        if !delay.is_zero() {
            context.clock().sleep(delay).await;
        }
        let user = spec["user"].as_str().map(|user| ("user".to_owned(), format!("{user}-{id}").into()));
        let ledger = &mut *self.tokens.0.lock();
        let value = if ledger.has_long_values { format!("{id:024}") } else { id.to_string() };
        let data = [("token".to_owned(), value.into())].into_iter().chain(user).collect();
        let mut issued = Generated::with_state(data, json!(id));
        let lifetime = spec["seconds"].as_u64().map(seconds).or(ledger.lifetime);
        issued.lifetime = lifetime.map(|it| Lifetime::until(context.clock().now() + it));
        if let Some((granted, longest)) = ledger.lease {
            let now = context.clock().monotonic();
            ledger.ends.insert(id, (now + granted, now + longest));
            issued.lease = issued.state.take();
            issued.lifetime = Some(Lifetime::new(context.clock().now() + granted, None));
        }
        Ok(issued)
    }

    fn capabilities(&self) -> GeneratorCapabilities<'_> {
        GeneratorCapabilities { renew: Some(self), revoke: Some(self), ..GeneratorCapabilities::default() }
    }
}

#[async_trait]
impl Renew for Token {
    async fn renew(
        &self,
        lease: &Json,
        _: Lifetime,
        context: &ProviderContext,
    ) -> Result<Option<Lifetime>, ProviderError> {
        let ledger = &mut *self.tokens.0.lock();
        if ledger.cannot_renew {
            return Err(ProviderError::retryable("unavailable"));
        }
        let now = context.clock().monotonic();
        let wall = |time: Duration| context.clock().now() + time.saturating_sub(now);
        let (end, limit) = ledger.ends.get_mut(&lease.as_u64().unwrap()).unwrap();
        Ok((now < *end).then(|| {
            *end = (now + ledger.lease.unwrap().0).min(*limit);
            Lifetime::new(wall(*end), Some(wall(*limit)))
        }))
    }
}

#[async_trait]
impl Revoke for Token {
    async fn revoke(
        &self,
        state: &Json,
        _sessions: OpenSessions,
        context: &ProviderContext,
    ) -> Result<(), ProviderError> {
        let spec = &self.spec;
        log_in(spec, context).await?;
        let mut ledger = self.tokens.0.lock();
        if ledger.cannot_revoke {
            return Err(ProviderError::retryable("unavailable"));
        }
        ledger.live.retain(|id| state != id);
        if ledger.loses_responses { Err(ProviderError::retryable("timed out")) } else { Ok(()) }
    }
}

/// Reads the Secret that `spec.login` selects, if any.
async fn log_in(spec: &Json, context: &ProviderContext) -> Result<(), ProviderError> {
    match serde_json::from_value(spec["login"].clone()).unwrap() {
        Some(selector) => context.secret(&selector).await.map(drop),
        None => Ok(()),
    }
}

#[tokio::test]
async fn references_resolve_by_kind_namespace_and_class_without_the_state_crd() {
    let world = World::new();
    world.api.install(STATES, false);
    let spec = json!({"data": {"k": "v"}});
    world.api.put("fakes", "ns", "own", json!({"spec": spec}));
    world.api.put("fakes", "other", "elsewhere", json!({"spec": spec}));
    world.api.put("fakes", "ns", "class", json!({"spec": {"controller": "other"}}));
    for (name, kind) in [("cluster", "Fake"), ("mismatch", "UUID")] {
        world.api.put(
            "clustergenerators",
            "",
            name,
            json!({"spec": {"kind": kind, "generator": {"fakeSpec": spec}}}),
        );
    }

    let operator = world.start("operator", |_| {}).await;
    for (kind, name, data, event) in [
        ("Fake", "own", "K=v", "secret created"),
        ("ClusterGenerator", "cluster", "K=v", "secret created"),
        ("Fake", "elsewhere", "-", "Fake.generators.external-secrets.io \"elsewhere\" not found"),
        (
            "ClusterGenerator",
            "mismatch",
            "-",
            "invalid ClusterGenerator: when kind is UUID, UUIDSpec must be set",
        ),
        ("Fake", "class", "-", ""),
    ] {
        let mut object = generated(kind, name, "1h");
        object["spec"]["dataFrom"][0]["rewrite"] = json!([{"transform": {"template": "{{ upper .value }}"}}]);
        world.api.put(ES, "ns", name, object);
        world.settle().await;
        assert_eq!(contents(world.secret(name)), data, "{name}");
        assert!(world.events(name).contains(event), "{}", world.events(name));
    }
    assert_eq!(ready(&world.api.get(ES, "ns", "class").unwrap()), "- -");
    operator.end().await;
}

#[tokio::test]
async fn each_interval_generates_once_and_old_credentials_are_revoked_after_the_grace_period() {
    let mut world = World::new();
    let tokens = Tokens::install(&mut world);
    world.api.put("tokens", "default", "t", json!({"spec": {}}));
    world.api.put(ES, "default", "my-es", generated("Token", "t", "10m"));

    let operator = world.start("operator", |_| {}).await;
    let metadata = &world.api.all(STATES)[0]["metadata"];
    let owner_key = &metadata["labels"]["generators.external-secrets.io/owner-key"];
    assert_eq!(owner_key, "9915f96d753b27b8e9efddd3a0d8653f0950199e3e1da6e83e967b73");
    assert!(metadata["name"].as_str().unwrap().starts_with("gen-externalsecret-my-es-"));

    // Each refresh comes up to a tenth of the interval early.
    world.pass(seconds(1080)).await;
    while tokens.0.lock().issued < 3 {
        world.pass(seconds(1)).await;
    }
    world.pass(seconds(118)).await;
    assert_eq!(tokens.0.lock().live, [1, 2, 3]);
    world.pass(seconds(2)).await;
    assert_eq!(tokens.0.lock().live, [2, 3]);

    world.api.delete_namespace("default");
    world.pass(seconds(2)).await;
    assert_eq!((tokens.0.lock().live.len(), world.api.all(STATES).len()), (0, 0));
    operator.end().await;
}

#[tokio::test]
async fn an_unused_credential_is_revoked_even_if_the_first_attempt_fails() {
    let mut world = World::new();
    let tokens = Tokens::install(&mut world);
    tokens.0.lock().cannot_revoke = true;
    let target = json!({"template": {"data": {"k": "{{ .absent }}"}}});
    world.api.put(ES, "ns", "es", with(generated("Token", "t", "1h"), "target", target));
    let operator = world.start("operator", |_| {}).await;

    world.api.delete_object(ES, "ns", "es");
    world.pass(seconds(5)).await;
    assert_eq!((tokens.0.lock().live.len(), world.api.all(STATES).len()), (1, 1));

    tokens.0.lock().cannot_revoke = false;
    world.pass(seconds(10)).await;
    assert_eq!((tokens.0.lock().live.len(), world.api.all(STATES).len()), (0, 0));
    operator.end().await;
}
