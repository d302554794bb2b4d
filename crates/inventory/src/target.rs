//! Resolves arguments in kubectl's spellings to the names of Secrets and ConfigMaps.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coffer_model::ObjectRef;
use coffer_model::json::string;
use coffer_runtime::api::{CONFIG_MAPS, PODS, Resource, SECRETS};
use kube::core::Status;
use kube::{Client, Error};
use serde_json::Value as Json;

use crate::input::{Input, InputKind, is_name};
use crate::object::Object;
use crate::pod::uses;
use crate::{external, kinds, list};

/// The accepted resources, with their short names.
const RESOURCES: [(Resource, &str); 11] = [
    (SECRETS, "secret"),
    (CONFIG_MAPS, "cm"),
    (kinds::ROLLOUTS, "ro"),
    (kinds::EXTERNAL_SECRETS, "es"),
    (PODS, "po"),
    (kinds::DEPLOYMENTS, "deploy"),
    (kinds::STATEFUL_SETS, "sts"),
    (kinds::DAEMON_SETS, "ds"),
    (kinds::REPLICA_SETS, "rs"),
    (kinds::JOBS, "job"),
    (kinds::CRON_JOBS, "cj"),
];

/// An object that a command line names, such as `deploy/web`: a Secret, a ConfigMap, or one that writes or uses
/// Secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    resource: Resource,
    name: String,
    namespace: Option<String>,
}

impl fmt::Display for Target {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.namespace.iter().try_for_each(|namespace| write!(formatter, "{namespace}:"))?;
        write!(formatter, "{}/{}", self.resource.kind.to_lowercase(), self.name)
    }
}

impl Target {
    /// The Secret or ConfigMap that the target names, or `None` if it is of another kind.
    pub fn input(&self) -> Option<Input> {
        let kind = InputKind::ALL.into_iter().find(|kind| *kind.resource() == self.resource)?;
        Some(Input::new(kind, &self.name))
    }

    /// The name, if it is an ExternalSecret.
    pub fn external_secret(&self) -> Option<&str> {
        (self.resource == kinds::EXTERNAL_SECRETS).then_some(&self.name)
    }

    /// Limits the target to `namespace`. A workload that a restart excludes otherwise matches in every namespace.
    #[must_use]
    pub fn within(self, namespace: &str) -> Self {
        Self { namespace: Some(namespace.to_owned()), ..self }
    }

    /// Whether the target names `workload`. A target without a namespace matches in all of them.
    pub fn is(&self, workload: &ObjectRef) -> bool {
        workload.kind == kinds::owner_kind(&self.resource)
            && workload.name == self.name
            && (self.namespace.is_none() || self.namespace == workload.namespace)
    }

    /// Whether it always stands for exactly one Secret.
    pub fn is_one_secret(&self) -> bool {
        [SECRETS, kinds::EXTERNAL_SECRETS].contains(&self.resource)
    }

    async fn read(&self, client: &Client, namespace: &str) -> Result<Object, Error> {
        list::get(client, &self.resource.path(namespace, &self.name, "")).await
    }

    /// The spec of a pod, or those of a workload's template and of what still runs from earlier templates.
    pub async fn pod_specs(&self, client: &Client, namespace: &str) -> Result<Vec<Json>, Error> {
        let object = self.read(client, namespace).await?;
        if self.resource == PODS {
            return Ok(vec![object.spec]);
        }
        let mut specs = vec![object.template()["spec"].clone()];
        let path = |resource: &Resource| format!("{}?{}", resource.path(namespace, "", ""), list::PAGED);

        // Add the templates of its active ReplicaSets or Jobs. `between` is that kind, if the workload has one between
        // itself and its pods. `is_own` notes for each listed name whether it belongs to this workload.
        let between = self.intermediate();
        let mut is_own = BTreeMap::new();
        if let Some(resource) = &between {
            let mut visit = |child: Object| {
                let is_child = child.controller().is_some_and(|owner| self.is(&owner));
                if is_child && child.spec["replicas"] != 0 && !child.has_finished() {
                    specs.push(child.template()["spec"].clone());
                }
                is_own.insert(child.metadata.name, is_child);
            };
            match list::each(client, &path(resource), &mut visit).await {
                Err(Error::Api(status)) if [403, 404].contains(&status.code) => {}
                listed => listed?,
            }
        }

        // Add the specs of its live pods. If a pod's ReplicaSet or Job is deleted or may not be listed, its name
        // decides whether it belongs to this workload.
        let is_child = |owner: &ObjectRef| {
            let is_named = || owner.name.rsplit_once('-').is_some_and(|(name, _)| name == self.name);
            between.is_some_and(|it| it.kind == owner.kind)
                && is_own.get(&owner.name).copied().unwrap_or_else(is_named)
        };
        let mut visit = |pod: Object| {
            if pod.controller().is_some_and(|owner| self.is(&owner) || is_child(&owner))
                && !matches!(string(&pod.status["phase"]), "Succeeded" | "Failed")
            {
                specs.push(pod.spec);
            }
        };
        match list::each(client, &path(&PODS), &mut visit).await {
            // If pods may not be listed, a template that uses a Secret is enough. The report on that Secret cannot list
            // pods either, and will say so.
            Err(Error::Api(status)) if status.code == 403 && !uses::of(&specs[0]).is_empty() => Ok(specs),
            Err(Error::Api(mut status)) => {
                status.message = format!("the Secrets of {self} are unknown: {}", status.message);
                Err(Error::Api(status))
            }
            listed => listed.map(|()| specs),
        }
    }

    /// The names of the Secrets that the target is, writes or uses. A workload has one group for each pod spec.
    pub async fn secret_groups(
        &self,
        client: &Client,
        namespace: &str,
    ) -> Result<Vec<BTreeSet<String>>, Error> {
        Ok(match self.resource {
            SECRETS => vec![[self.name.clone()].into()],
            CONFIG_MAPS => Vec::new(),
            kinds::EXTERNAL_SECRETS => {
                vec![[external::target_name(&self.read(client, namespace).await?)].into()]
            }
            _ => {
                let names = |spec: &Json| uses::of(spec).into_iter().map(|usage| usage.secret).collect();
                self.pod_specs(client, namespace).await?.iter().map(names).collect()
            }
        })
    }

    /// The kind through which the target controls its pods, such as a Deployment's ReplicaSets.
    fn intermediate(&self) -> Option<Resource> {
        match self.resource.kind {
            "Deployment" | "Rollout" => Some(kinds::REPLICA_SETS),
            "CronJob" => Some(kinds::JOBS),
            _ => None,
        }
    }
}

/// Parses `TYPE/NAME...`, `TYPE NAME...` or the names of Secrets.
///
/// # Errors
/// A message that quotes the invalid argument.
pub fn parse(arguments: &[String]) -> Result<Vec<Target>, String> {
    let shared = arguments.first().filter(|_| 1 < arguments.len()).and_then(|first| resource(first));
    let target = |argument: &str| {
        let (resource, name) = match (shared, argument.split_once('/')) {
            (None, Some((kind, name))) => (resource(kind)?, name),
            _ => (shared.unwrap_or(SECRETS), argument),
        };
        is_name(name).then(|| Target { resource, name: name.to_owned(), namespace: None })
    };
    let names = arguments.iter().skip(usize::from(shared.is_some()));
    names.map(|name| target(name).ok_or_else(|| format!("{name:?} does not name a Secret"))).collect()
}

/// Resolves a resource that is spelled `TYPE`, `TYPE.GROUP` or `TYPE.VERSION.GROUP`. The type can be in any case.
fn resource(spelling: &str) -> Option<Resource> {
    let (name, rest) = spelling.split_once('.').unwrap_or((spelling, ""));
    let group = rest.strip_prefix("v1").map_or(rest, |rest| rest.trim_start_matches('.'));
    let found = RESOURCES.iter().find(|(resource, short)| {
        [resource.kind, resource.plural, short].iter().any(|known| known.eq_ignore_ascii_case(name))
            && (group.is_empty() || group == resource.group)
    });
    found.map(|(resource, _)| *resource)
}

/// The sorted names of the Secrets that `targets` are, write or use.
///
/// # Errors
/// If a target is a ConfigMap, an object other than a Secret cannot be read, or
/// a workload's pods cannot be listed.
pub async fn secrets(client: &Client, namespace: &str, targets: &[Target]) -> Result<Vec<String>, Error> {
    let mut names = BTreeSet::new();
    for target in targets {
        if target.resource == CONFIG_MAPS {
            let message = format!("{target} is not a Secret, and neither writes nor uses one");
            return Err(Error::Api(Status::failure(&message, "BadRequest").with_code(400).boxed()));
        }
        names.extend(target.secret_groups(client, namespace).await?.into_iter().flatten());
    }
    Ok(names.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubectl_spellings_are_accepted() {
        for (line, expected) in [
            ("db", "Secret/db"),
            ("secret", "Secret/secret"),
            ("Secret/a secrets/b secrets.v1./c", "Secret/a Secret/b Secret/c"),
            ("secret a b", "Secret/a Secret/b"),
            ("a b", "Secret/a Secret/b"),
            ("es/a externalsecret.external-secrets.io/b", "ExternalSecret/a ExternalSecret/b"),
            ("po a", "Pod/a"),
            ("deployments.v1.apps/a cj/b", "Deployment/a CronJob/b"),
            ("cm/a rollout.argoproj.io/b", "ConfigMap/a Rollout/b"),
            ("secrets.example.com/a", ""),
            ("secret secret/a", ""),
            ("secret/", ""),
            ("secret/..", ""),
            ("secret/a?b", ""),
        ] {
            let targets = parse(&line.split(' ').map(str::to_owned).collect::<Vec<_>>()).unwrap_or_default();
            let found: Vec<_> =
                targets.iter().map(|it| format!("{}/{}", it.resource.kind, it.name)).collect();
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }
}
