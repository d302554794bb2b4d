//! Whether the operator may list the pods, workloads and processes that have a credential, without which it revokes none.
//!
//! An operator announces that in its Lease. For one without a Lease, the authorizer is queried about its ServiceAccount.

use coffer_operator::access::{self, User};
use coffer_runtime::api::{Api, ApiError};
use kube::Client;

use crate::operator::{OperatorDeployment, Operators};
use crate::report::{Finding, Part, Severity};

/// The remedy for a missing permission.
pub const GRANT_LISTS: &str =
    "grant list on pods, workloads and leases, as the chart and deploy/manifests of this release do";

/// The kinds that one operator may not list.
pub(super) struct Review {
    /// Names the operator, as the subject of a sentence.
    pub(super) operator: String,
    pub(super) denied: Result<Vec<String>, ApiError>,
}

impl Review {
    /// Describes the missing permissions, or why they are unknown. `None` if the operator has all.
    pub(super) fn finding(&self) -> Option<Finding> {
        let Self { operator, denied } = self;
        match denied {
            Ok(denied) if denied.is_empty() => None,
            Ok(denied) => {
                let kinds = denied.join(", ");
                let message = format!("{operator} may not list {kinds}, so replaced credentials stay valid");
                Some(Finding::new(Part::Operator, Severity::Error, message).remedy(GRANT_LISTS))
            }
            Err(error) => {
                Some(Finding::unreadable(Part::Operator, &format!("the permissions of {operator}"), error))
            }
        }
    }
}

impl Operators {
    /// Reviews each operator of Coffer that has a Lease with the result, or no Lease. An earlier release, which
    /// announces no result, needs no such permission.
    pub(super) async fn reviews(&self, client: &Client) -> Vec<Review> {
        let mut reviews = self.announced_reviews("");
        for deployment in self.running().filter(|it| it.is_coffer && self.lease_of(it).is_none()) {
            reviews.push(review(client, deployment).await);
        }
        reviews
    }

    /// Describes what this release would lack in `namespace`, or with "" anywhere, in place of the installed operators.
    ///
    /// Those that do not announce it are reviewed only if there are credentials to revoke, because their roles usually
    /// change with the switch. If no operator is found, the caller stands for it.
    pub async fn missing_permissions(
        &self,
        client: &Client,
        namespace: &str,
        has_credentials: bool,
    ) -> Vec<String> {
        let mut reviews = self.announced_reviews(namespace);
        if has_credentials {
            let is_silent = |it: &&OperatorDeployment| {
                self.lease_of(it).and_then(|it| it.scope.as_ref()).is_none_or(|it| it.denied_lists.is_none())
            };
            for deployment in
                self.running().filter(is_silent).filter(|it| overlap(&it.only_namespace, namespace))
            {
                reviews.push(review(client, deployment).await);
            }
            if reviews.is_empty() {
                let denied = access::denied_lists(&Api::new(client.clone()), User::Caller, namespace).await;
                reviews.push(Review { operator: "the user of this plan".to_owned(), denied });
            }
        }
        reviews.iter().filter_map(Review::finding).map(|it| it.message).collect()
    }

    fn announced_reviews(&self, namespace: &str) -> Vec<Review> {
        let leases = self.leases.iter().flatten();
        let reviews = leases.filter_map(|lease| {
            let scope = lease.scope.as_ref()?;
            let denied = Ok(scope.denied_lists.clone()?);
            overlap(scope.only_namespace.as_deref().unwrap_or_default(), namespace)
                .then(|| Review { operator: format!("the operator with the Lease {}", lease.key), denied })
        });
        reviews.collect()
    }
}

/// Whether two scopes have a namespace in common. Each is one namespace, or "" for all.
fn overlap(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

async fn review(client: &Client, deployment: &OperatorDeployment) -> Review {
    let OperatorDeployment { account, only_namespace, .. } = deployment;
    let denied =
        access::denied_lists(&Api::new(client.clone()), User::Account(account), only_namespace).await;
    Review { operator: format!("the operator's ServiceAccount {account}"), denied }
}
