//! The operator's search as a command runs it, with its caller's rights, and what the caller sees beyond it.

use std::sync::Arc;

use coffer_model::HolderName;
use coffer_providers::contract::SecretMap;
use coffer_runtime::api::ObjectKey;
use kube::{Client, Error};

use super::{names, searching};
use crate::evaluate::facts::Trace;
use crate::report::gather;
use crate::search::copies::isolation::Isolation;
use crate::search::copies::values::ValueSearch;
use crate::search::options::Options;

/// Who holds the present values of a Secret, and so has to get new ones in a rotation.
pub struct Forecast {
    /// The search without isolation.
    pub trace: Trace,
    /// All that the caller sees, as `[NAMESPACE:]KIND/NAME`.
    pub holders: Vec<String>,
    /// The holders that the operator cannot see, and so does not wait for.
    pub not_awaited: Vec<String>,
}

impl Forecast {
    /// Searches for the holders of `secret`. `options` come from [`searching`], and `is_isolated` says whether the
    /// operator isolates its namespace.
    ///
    /// # Errors
    /// If the request for the Secret fails.
    pub async fn find(
        client: &Client,
        secret: &ObjectKey,
        options: Options,
        is_isolated: bool,
    ) -> Result<Self, Error> {
        let trace = trace(client, secret, &options).await?;
        let holders = names::holders(&trace, |_| true);

        // Isolation hides nothing in the own namespace.
        let mut not_awaited = holders.clone();
        not_awaited.retain(|it| is_isolated && it.namespace.is_some());
        if !not_awaited.is_empty() {
            let isolated = Options {
                isolation: Some(Isolation::new(&secret.namespace)),
                value_search: Some(Arc::default()),
                copies: Arc::default(),
                ..options
            };
            let trace = self::trace(client, secret, &isolated).await?;
            let mut seen = names::holders(&trace, |_| true);
            seen.extend(trace.hidden_copies.keys().map(|it| HolderName::new(it, &trace.namespace)));
            not_awaited.retain(|it| !seen.contains(it));
        }
        let [holders, not_awaited] =
            [holders, not_awaited].map(|it| it.into_iter().map(String::from).collect());
        Ok(Self { trace, holders, not_awaited })
    }

    /// Whether the caller has searched all namespaces.
    pub fn is_complete(&self) -> bool {
        self.trace.searched.iter().all(|it| !it.is_incomplete())
    }
}

/// The objects in other namespaces that still have one of the `earlier` values of `secret`, after an isolated rotation
/// has finished without them.
///
/// # Errors
/// If the request for the Secret fails.
pub async fn left_behind(
    client: &Client,
    secret: &ObjectKey,
    options: Options,
    earlier: SecretMap,
) -> Result<Vec<String>, Error> {
    let value_search = Some(Arc::new(ValueSearch::default().with_issued(vec![earlier])));
    let trace =
        trace(client, secret, &Options { value_search, ..searching(options, &secret.name, false) }).await?;
    let stale = trace.copies.iter().filter(|it| it.traced.lacks_value && !it.traced.is_declared);
    let elsewhere = stale.filter(|it| it.namespace != secret.namespace);
    Ok(elsewhere.map(|it| HolderName::new(&it.traced.object, &secret.namespace).into()).collect())
}

async fn trace(client: &Client, secret: &ObjectKey, options: &Options) -> Result<Trace, Error> {
    let traces =
        gather::report(client, &secret.namespace, std::slice::from_ref(&secret.name), options).await?;
    Ok(traces.items.into_iter().next().unwrap_or_default())
}
