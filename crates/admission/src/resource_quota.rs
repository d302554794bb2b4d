//! ResourceQuota: rejects a write that exceeds a quota of its namespace, and adds an admitted write to `status.used`.
//!
//! As upstream, a deletion releases nothing here. The quota controller recounts the usage afterwards.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::Arc;

use async_trait::async_trait;
use coffer_auth::ports::{Admission, Admit, GroupResource, Objects, Operation};
use coffer_config::admission::resource_quota::LimitedResource;
use coffer_types::meta::Meta as _;
use coffer_types::time::Clock;
use coffer_types::{Status, Value};
use tokio::sync::Mutex;

use super::forbid;
use crate::quota::amounts::{Amounts, add, amounts};
use crate::quota::usage::Counted;

/// How many times adding a write's usage to a quota's status is attempted, since that update can fail on a conflict.
const ATTEMPTS: usize = 4;
/// The number of locks over which namespaces are spread. Namespaces that share a lock wait for each other.
const LOCKS: usize = 64;

/// Enforces ResourceQuotas and records the usage of each admitted write in them.
pub struct Quotas {
    objects: Arc<dyn Objects>,
    clock: Arc<dyn Clock>,
    /// Locks that serialize the updates of quota usage within a namespace, because concurrent ones would conflict and
    /// be repeated.
    charging: [Mutex<()>; LOCKS],
    limited: Vec<LimitedResource>,
}

impl Quotas {
    /// Creates the plugin, which reads and updates ResourceQuotas through `objects`.
    pub fn new(objects: Arc<dyn Objects>, clock: Arc<dyn Clock>) -> Self {
        Self { objects, clock, charging: [const { Mutex::const_new(()) }; LOCKS], limited: Vec::new() }
    }

    /// Sets the `limitedResources` of the plugin's configuration, which may be used only where a quota covers them.
    pub(crate) fn limiting(self, limited: Vec<LimitedResource>) -> Self {
        Self { limited, ..self }
    }

    fn lock(&self, namespace: &str) -> &Mutex<()> {
        let mut hasher = DefaultHasher::new();
        namespace.hash(&mut hasher);
        let index = usize::try_from(hasher.finish() % LOCKS as u64).unwrap_or_default();
        &self.charging[index]
    }

    /// Checks a write against the namespace's quotas and, unless it is a dry run, stores their new usage.
    async fn charge(&self, request: &Admission<'_>, counted: &Counted, object: &Value) -> Result<(), Status> {
        let resource = GroupResource::new("", "resourcequotas");
        let namespace = &request.attributes.namespace;
        // `demand` describes what this write would consume. `counted` says how its resource counts against a quota.
        let demand = || Demand { request, counted, object, now: self.clock.now() };

        // `limited` lists the resources that may be used only where a quota covers them.
        let cached = self.objects.cached(&resource, namespace).await?;
        if !self.limited.is_empty() {
            demand().check_covered(&self.limited, &cached)?;
        }
        if cached.is_empty() {
            return Ok(());
        }

        // Hold the namespace's lock while charging, so that this server's own requests do not conflict over its quotas.
        let _charging = self.lock(namespace).lock().await;
        let mut uncharged: Vec<String> = cached.iter().map(|quota| quota.name().to_owned()).collect();
        let mut last_error = None;
        for _ in 0..ATTEMPTS {
            // Read the current quotas from storage, and compute their usage with this write added.
            let mut quotas = Vec::new();
            for name in &uncharged {
                quotas.extend(self.objects.get(&resource, namespace, name, true).await?);
            }
            let charged = demand().charge(&quotas)?;
            if request.dry_run {
                return Ok(());
            }

            // Only the quotas whose update fails are attempted again, so that none is charged twice.
            uncharged.clear();
            for quota in charged {
                let name = quota.name().to_owned();
                if let Err(status) = self.objects.update(&resource, "status", quota).await {
                    uncharged.push(name);
                    last_error = Some(status);
                }
            }
            if uncharged.is_empty() {
                return Ok(());
            }
        }
        Err(last_error.unwrap_or_else(|| Status::internal("the quotas could not be charged")))
    }
}

#[async_trait]
impl Admit for Quotas {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        let attributes = request.attributes;
        let Some(object) = object.filter(|_| !attributes.namespace.is_empty()) else { return Ok(()) };

        let is_namespace = attributes.group.is_empty() && attributes.resource == "namespaces";
        let is_review = matches!(attributes.group.as_str(), "authentication.k8s.io" | "authorization.k8s.io");
        if is_namespace || is_review || attributes.resource == "events" {
            return Ok(());
        }

        let counted = Counted::of(&attributes.group, &attributes.resource);
        if !counted.handles(request, object) {
            return Ok(());
        }
        self.charge(request, &counted, object).await
    }
}

/// One write whose resource usage is checked against quotas. Its methods do no I/O.
struct Demand<'a> {
    request: &'a Admission<'a>,
    counted: &'a Counted,
    object: &'a Value,
    now: coffer_types::time::Timestamp,
}

impl Demand<'_> {
    /// Fails if the write increases usage, and no quota covers one of its limited resources or scopes.
    fn check_covered(&self, limited: &[LimitedResource], quotas: &[Value]) -> Result<(), Status> {
        let Self { request, counted, object, now } = *self;
        let mut usage = counted.usage(object, now);
        usage.retain(|_, amount| !amount.is_zero() && !amount.is_negative());
        let old_usage = request.old.map(|old| counted.usage(old, now)).unwrap_or_default();
        if usage.iter().all(|(name, amount)| old_usage.get(name).is_some_and(|old| amount <= old)) {
            return Ok(());
        }

        let covered: BTreeSet<String> = quotas
            .iter()
            .filter(|quota| counted.matches(quota, object))
            .flat_map(|quota| amounts(quota, &["status", "hard"]).into_keys())
            .collect();
        let patterns: Vec<_> = limited
            .iter()
            .filter(|item| {
                item.group == request.attributes.group && item.resource == request.attributes.resource
            })
            .flat_map(|item| &item.match_contains)
            .collect();

        let is_limited = |name: &String| patterns.iter().any(|pattern| name.contains(*pattern));
        let uncovered: Vec<String> =
            usage.into_keys().filter(|name| is_limited(name) && !covered.contains(name)).collect();
        if !uncovered.is_empty() {
            return Err(self.reject(format!("insufficient quota to consume: {}", uncovered.join(","))));
        }
        self.check_scopes_covered(limited, quotas)
    }

    /// Fails if the object is in a limited scope, such as a priority class, for which no quota applies to it.
    fn check_scopes_covered(&self, limited: &[LimitedResource], quotas: &[Value]) -> Result<(), Status> {
        let applies =
            |scope: &str, selector: Option<&Value>| self.counted.is_in_scope(scope, selector, self.object);
        let has_quota = |name: &str| {
            quotas
                .iter()
                .flat_map(Counted::scopes)
                .any(|(scope, selector)| scope == name && applies(scope, selector))
        };

        let mut uncovered = Vec::new();
        for selector in limited.iter().flat_map(|item| &item.match_scopes) {
            let name = selector.str_at(&["scopeName"]);
            if applies(name, Some(selector)) && !has_quota(name) {
                let operator = selector.str_at(&["operator"]);
                let values = Vec::from_iter(selector.items_at(&["values"]).iter().filter_map(Value::as_str));
                uncovered.push(format!("{{{name} {operator} [{}]}}", values.join(" ")));
            }
        }

        if uncovered.is_empty() {
            return Ok(());
        }
        Err(Status::plain(format!("insufficient quota to match these scopes: [{}]", uncovered.join(" "))))
    }

    /// Returns the quotas whose usage the write increases, with their new `status.used`. Fails if one is exceeded.
    fn charge(&self, quotas: &[Value]) -> Result<Vec<Value>, Status> {
        let matching: Vec<&Value> =
            quotas.iter().filter(|quota| self.counted.matches(quota, self.object)).collect();
        if matching.is_empty() {
            return Ok(Vec::new());
        }
        for quota in &matching {
            self.check_countable(quota)?;
        }

        let usage = self.counted.usage(self.object, self.now);
        let negative: Vec<&str> =
            usage.iter().filter(|(_, amount)| amount.is_negative()).map(|(name, _)| name.as_str()).collect();
        if !negative.is_empty() {
            return Err(
                self.reject(format!("quota usage is negative for resource(s): {}", negative.join(",")))
            );
        }

        let mut charged = Vec::new();
        for quota in matching {
            let increase = self.increase(quota, &usage);
            if !increase.is_empty() {
                charged.push(self.add_usage(quota, &increase)?);
            }
        }
        Ok(charged)
    }

    /// Fails if the object omits an amount that the quota limits, or the quota's usage has not been counted yet.
    fn check_countable(&self, quota: &Value) -> Result<(), Status> {
        let restricted = self.counted.matching(amounts(quota, &["status", "hard"]).keys());
        if let Err(reason) = self.counted.constraints(&restricted, self.object) {
            return Err(self.reject(format!("failed quota: {}: {reason}", quota.name())));
        }

        let used = amounts(quota, &["status", "used"]);
        if restricted.iter().any(|name| !used.contains_key(name)) {
            let names = restricted.join(",");
            return Err(
                self.reject(format!("status unknown for quota: {}, resources: {names}", quota.name()))
            );
        }
        Ok(())
    }

    /// Returns how much more the object uses than its stored version did, for the resources that `quota` limits.
    fn increase(&self, quota: &Value, usage: &Amounts) -> Amounts {
        let mut increase = usage.clone();
        if let (Operation::Update, Some(old)) = (self.request.operation, self.request.old)
            && self.counted.matches(quota, old)
        {
            for (name, old_amount) in self.counted.usage(old, self.now) {
                increase.entry(name).and_modify(|amount| *amount = amount.minus(old_amount));
            }
        }

        let hard = amounts(quota, &["status", "hard"]);
        increase.retain(|name, amount| hard.contains_key(name) && !amount.is_zero() && !amount.is_negative());
        increase
    }

    /// Returns `quota` with `increase` added to its usage. Only a status update may exceed the quota's limits.
    fn add_usage(&self, quota: &Value, increase: &Amounts) -> Result<Value, Status> {
        let hard = amounts(quota, &["status", "hard"]);
        let used = amounts(quota, &["status", "used"]);
        let mut total = used.clone();
        add(&mut total, increase);

        let exceeded: Vec<&String> = increase.keys().filter(|name| hard[*name] < total[*name]).collect();
        if !exceeded.is_empty() && self.request.attributes.subresource != "status" {
            let list = |amounts: &Amounts| {
                let pairs =
                    exceeded.iter().filter_map(|name| Some(format!("{name}={}", amounts.get(*name)?)));
                pairs.collect::<Vec<_>>().join(",")
            };
            return Err(self.reject(format!(
                "exceeded quota: {}, requested: {}, used: {}, limited: {}",
                quota.name(),
                list(increase),
                list(&used),
                list(&hard)
            )));
        }

        let total = total.into_iter().map(|(name, amount)| (name, amount.to_string().into()));
        let mut quota = quota.clone();
        quota.set(&["status", "used"], Value::Object(total.collect()));
        Ok(quota)
    }

    fn reject(&self, message: String) -> Status {
        forbid(self.request, Some(self.object), message)
    }
}
