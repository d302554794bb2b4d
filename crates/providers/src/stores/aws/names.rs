//! From remote keys to names and addresses.

use super::spec::{Spec, StoreService};
use crate::contract::{Address, ProviderContext};
use crate::stores::location::{backend, fingerprint};

/// Turns a store's remote keys into AWS names, by its prefix, and into the addresses of pushes, by its region and
/// account.
pub(super) struct Names {
    prefix: String,
    backend: String,
    /// The account of the last assumed role, or "" if the login assumes none.
    account: String,
}

impl Names {
    pub(super) fn new(spec: &Spec, context: &ProviderContext) -> Self {
        let kind = match spec.service {
            StoreService::SecretsManager => "aws-secretsmanager",
            StoreService::ParameterStore => "aws-parameterstore",
            StoreService::CertificateManager => "aws-certificatemanager",
        };
        let defaults =
            ["AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().filter_map(|name| context.variable(name));
        let region = [spec.region.as_str()].into_iter().chain(defaults).find(|region| !region.is_empty());
        let role = spec.additional_roles.iter().chain([&spec.role]).rfind(|role| !role.is_empty());
        Self {
            prefix: spec.prefix.clone(),
            backend: backend(kind, "", &[("region", region.unwrap_or_default())]),
            account: role.and_then(|arn| account(arn)).unwrap_or_default().to_owned(),
        }
    }

    /// Takes the AWS account from `role`, the ARN of the role that the login has assumed last, unless a role in the
    /// store's spec has already given the account. The account is part of the address of a pushed value, where it tells
    /// apart secrets of the same name in different accounts.
    pub(super) fn in_account_of(self, role: Option<&str>) -> Self {
        match role.and_then(account) {
            Some(account) if self.account.is_empty() => Self { account: account.to_owned(), ..self },
            _ => self,
        }
    }

    /// The name that AWS knows for a remote key.
    pub(super) fn of(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    pub(super) fn address(&self, name: &str, part: String) -> Address {
        Address { account: self.account.clone(), ..Address::new(&self.backend, name, part) }
    }
}

/// The account in an ARN.
pub(super) fn account(arn: &str) -> Option<&str> {
    arn.strip_prefix("arn:")?.split(':').nth(3)
}

/// Returns a short digest of the fields that tell an AWS resource from an earlier one of the same name. An ARN can be
/// too long to record.
pub(super) fn identity(members: &[&serde_json::Value]) -> String {
    fingerprint(serde_json::json!(members).to_string().as_bytes())
}
