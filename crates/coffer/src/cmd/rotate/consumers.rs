//! What a dry run says about the workloads that a rotation would break or interrupt.

use std::sync::Arc;

use coffer_model::annotations::login::REJECTED;
use coffer_model::annotations::rotation::ConsumerWarning;
use coffer_model::secret::Secret;
use coffer_operator::holders::cut_over_of_generated;
use coffer_operator::{cut_over_of_server, presence};
use coffer_resolver::login_keys::{self, Consumer, LoginKeys, PasswordOnly};
use coffer_runtime::api::ApiError;
use coffer_runtime::clock::SystemClock;
use coffer_trace::holders::HolderSearch;
use coffer_types::terminal::printable;
use serde::Serialize;

use super::subject::Subject;
use crate::cmd::setup;
use crate::exit::Failure;

#[derive(Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Consumers {
    /// The consumers that read the password, but not the user name that changes with it, and so could not log in.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    password_only: Vec<ConsumerWarning>,
    /// The workloads whose restart takes their only pod down, or the server.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    only_pods: Vec<ConsumerWarning>,
    /// Why either list may be incomplete.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumers_not_checked: Option<String>,
    /// The index in `dataFrom` of the generator whose new password replaces the only one of its account.
    #[serde(skip)]
    pub(crate) in_place: Option<usize>,
    /// Whether the server takes its password from the target.
    #[serde(skip)]
    pub(crate) has_following_server: bool,
}

impl Consumers {
    /// Finds the workloads that a rotation of `target` would break or interrupt. A request that fails only makes the
    /// result incomplete, because the rotation itself does not depend on it.
    pub(super) async fn find(subject: &Subject, target: &Secret) -> Self {
        let object = &subject.object;
        let consumers = match coffer_inventory::workload::listing::workloads(
            &subject.server.client,
            &object.key.namespace,
        )
        .await
        {
            Ok(workloads) => Vec::from_iter(workloads.iter().filter_map(Consumer::of)),
            Err(error) => return Self { consumers_not_checked: Some(error.message), ..Self::default() },
        };
        let servers = match servers(subject, target).await {
            Ok(servers) => servers,
            Err(error) => return Self { consumers_not_checked: Some(error.message), ..Self::default() },
        };
        let only_pods = consumers
            .iter()
            .filter_map(|it| interruption(subject, target, it, servers.contains(&it.to_string())))
            .collect();

        let generators = match subject.login_generators().await {
            Ok(generators) => generators,
            Err(error) => {
                return Self { only_pods, consumers_not_checked: Some(error.message), ..Self::default() };
            }
        };
        let engine = setup::template_engine();
        let logins = Vec::from_iter(generators.iter().filter_map(|generator| {
            LoginKeys::in_target(
                (object, target),
                generator.index,
                (&generator.kind, &generator.spec),
                &engine,
            )
        }));
        let found = login_keys::password_only_consumers(&logins, &consumers);

        Self {
            password_only: found.iter().map(PasswordOnly::warning).collect(),
            in_place: generators
                .iter()
                .find(|it| it.spec["engine"] == "postgresql" && it.spec["user"].is_string())
                .map(|it| it.index),
            has_following_server: cut_over_of_server(object, target, target).is_some(),
            only_pods,
            ..Self::default()
        }
    }

    /// Fails if the operator would withhold the first generated credential from `target`, because a consumer reads only
    /// the password and could not log in. The operator never does that in an emergency rotation.
    pub(super) fn require_no_hold(&self, subject: &Subject, target: &Secret) -> Result<(), Failure> {
        let is_rejected = subject.object.status.conditions.iter().any(|it| it.reason == REJECTED);
        if self.password_only.is_empty() || is_rejected || login_keys::has_issued_credential(target) {
            return Ok(());
        }
        Err(Failure::problem("the first delivery would wait, because a consumer could not log in with it")
            .next(self.lines().join("\n  ")))
    }

    /// Fails if the operator would not replace the only password of `target` now, because a holder would keep it.
    pub(super) async fn require_cut_over(&self, subject: &Subject, target: &Secret) -> Result<(), Failure> {
        let object = &subject.object;
        let in_place = self.in_place.and_then(|index| cut_over_of_generated(object, index, target));
        let Some(cut_over) = in_place.or_else(|| cut_over_of_server(object, target, target)) else {
            return Ok(());
        };

        let mut search = HolderSearch::new(subject.server.client.clone(), Arc::new(SystemClock::new()));
        if presence::is_isolated(&subject.api, &object.key.namespace, &subject.clock).await.unwrap_or(true) {
            search.trusted_namespaces = std::iter::empty().collect();
        }
        match search.obstacle(&cut_over).await {
            Some(holder) if holder.prevents_cut_over() => Err(Failure::problem(
                "the rotation would wait, because a new password ends the present one at once",
            )
            .next(holder.to_string())),
            // The plan names what cannot be searched.
            _ => Ok(()),
        }
    }

    /// Formats a line for each warning about a consumer, and one for what could not be checked.
    pub(crate) fn lines(&self) -> Vec<String> {
        let warnings = self.password_only.iter().chain(&self.only_pods).map(|it| it.message.clone());
        let gap = self
            .consumers_not_checked
            .iter()
            .map(|why| format!("Not checked: what the consumers read: {why}"));
        warnings.chain(gap).map(|line| printable(&line)).collect()
    }
}

/// The workloads that have to accept a new value before any client gets it, each as `KIND/NAME`.
async fn servers(subject: &Subject, target: &Secret) -> Result<Vec<String>, ApiError> {
    let Some(host) = coffer_operator::awaited_server(&subject.object, &target.data) else {
        return Ok(Vec::new());
    };
    let found = coffer_inventory::workload::service::server_workloads(
        &subject.server.client,
        &subject.object.key.namespace,
        &host,
    )
    .await?;
    Ok(found.iter().filter_map(Consumer::of).map(|it| it.to_string()).collect())
}

/// Warns if a rotation would restart `consumer`, and that is the server or stops its only pod before the next one starts.
fn interruption(
    subject: &Subject,
    target: &Secret,
    consumer: &Consumer,
    is_server: bool,
) -> Option<ConsumerWarning> {
    let secret = subject.object.target().name;
    let keys = Vec::from_iter(target.data.keys().map(String::as_str));
    let reads_secret = consumer.containers().any(|it| !it.keys_read(&secret, &keys).is_empty());
    if !(is_server || consumer.stops_before_restart()) || !reads_secret || consumer.ignores(&secret) {
        return None;
    }

    let workload = consumer.to_string();
    if is_server {
        return Some(ConsumerWarning::new(workload, coffer_setup::restart_warning(consumer)));
    }
    let ignore = coffer_setup::ignoring_arguments(&workload, consumer.ignored_secrets().as_deref(), &secret);
    let message = format!(
        "{workload} has one pod, which its restart takes down. To choose the time, set coffer.dev/restart-window on it. \
         If it is a database that needs the Secret only at its first start, run: {}",
        subject.kubectl(&ignore)
    );
    Some(ConsumerWarning::new(workload, message))
}
