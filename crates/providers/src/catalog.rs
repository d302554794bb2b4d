//! Every store and generator: whether this build has it, and how it was verified.
//!
//! `coffer providers` and the "Tested against" text of the pages in `docs/providers` come from here.

use serde::Serialize;

use crate::registry;

/// A store or generator in the catalog: its name, its operations, the most realistic server that it was tested against,
/// and the details of those tests.
type Row = (&'static str, &'static [Operation], Witness, &'static str);

const ALL: &[Operation] = &[Operation::Read, Operation::Find, Operation::Push];
const READ: &[Operation] = &[Operation::Read];
const READ_FIND: &[Operation] = &[Operation::Read, Operation::Find];
const READ_PUSH: &[Operation] = &[Operation::Read, Operation::Push];
const GENERATE: &[Operation] = &[Operation::Generate];

#[rustfmt::skip]
const STORES: &[Row] = &[
    ("akeyless", ALL, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for AWS, Azure, Google Cloud and ServiceAccount logins and for \
        paging."),
    ("aws", ALL, Witness::Emulator,
        "moto 5.2.5 with signature and policy checks, and compared with ESO 0.16.2 on moto; mocks for certificate \
        export and the operator's own credentials."),
    ("azurekv", ALL, Witness::Mock,
        "a mock that verifies credentials, and compared with ESO 0.16.2 on that mock (without managed identity and \
        `useAzureSDK`)."),
    ("barbican", READ_FIND, Witness::RealServer,
        "Barbican 23 with Keystone 30; region selection and token renewal only against a mock."),
    ("beyondtrust", READ_PUSH, Witness::Mock,
        "a mock, shared with ESO 0.16.2 for both logins and managed accounts, and with BeyondTrust's Go SDK \
        1.3.0 for Secrets Safe reads and pushes; client certificates are untested."),
    ("beyondtrustworkloadcredentials", READ_FIND, Witness::Mock,
        "only a mock written from the source of ESO 2.9; no other client has used it."),
    ("bitwardensecretsmanager", ALL, Witness::Mock, "a mock of the SDK server, shared with ESO 0.16.2."),
    ("chef", READ, Witness::Emulator,
        "goiardi 0.11.10, and a mock shared with ESO 0.16.2; not Chef Infra Server."),
    ("cloudrusm", READ_FIND, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for `find.path`."),
    ("conjur", ALL, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for pushes and for certificate and ServiceAccount logins."),
    ("crd", READ_FIND, Witness::RealServer,
        "kube-apiserver 1.37.2 with a ServiceAccount token; the other credentials through the `kubernetes` \
        provider, which shares their code."),
    ("delinea", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("doppler", ALL, Witness::Mock, "a mock, shared with ESO 0.16.2 except for OIDC and single-secret requests."),
    ("dvls", READ_PUSH, Witness::Mock,
        "a mock that receives the same requests from Devolutions' Go SDK 0.19.1."),
    ("fake", ALL, Witness::Local, "the behaviour suite; no server is involved."),
    ("fortanix", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("gcpsm", ALL, Witness::Emulator,
        "drongo 0.8.0 for reads and pushes; a mock for logins, filters, paging and regional secrets."),
    ("github", &[Operation::Push], Witness::Mock,
        "a mock that verifies signatures and decrypts values, shared with ESO 0.16.2 except for Dependabot."),
    ("gitlab", READ_FIND, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("ibm", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for `containerAuth` and custom credentials."),
    ("infisical", ALL, Witness::Mock,
        "a mock, shared with ESO 0.16.2 (reads, universal auth) and Infisical's Python SDK 1.0.18 (writes; \
        universal, LDAP and AWS auth); the other logins only against the mock."),
    ("keepersecurity", ALL, Witness::Mock,
        "a mock with a test server key, checked with Keeper's Python SDK 17.3.0."),
    ("kubernetes", ALL, Witness::RealServer, "real kube-apiserver."),
    ("nebiusmysterybox", READ, Witness::Mock,
        "a mock, checked with Nebius's Python SDK 0.6.29 except for `tokenSecretRef` and `workloadIdentity`."),
    ("ngrok", &[Operation::Push], Witness::Mock,
        "a mock, shared with ngrok's Python SDK 0.19.0."),
    ("onboardbase", READ_FIND, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("onepassword", ALL, Witness::Mock, "a mock of the Connect server, shared with ESO 0.16.2."),
    ("onepasswordSDK", ALL, Witness::Mock,
        "1Password's real core on a mock of the service that verifies the login and signatures, shared with the \
        Go SDK 0.4.1; files and Environments had only a mock of the core."),
    ("openBao", READ_FIND, Witness::RealServer, "real OpenBao."),
    ("oracle", ALL, Witness::Mock,
        "a mock that verifies signatures, shared with ESO 0.16.2 for user and instance principals (workload \
        identity had only the mock)."),
    ("ovh", ALL, Witness::Mock,
        "a mock, shared with okms-sdk-go 0.5.1 for token authentication (client certificates had only the \
        mock and a local TLS server)."),
    ("passbolt", READ_FIND, Witness::Mock,
        "a mock whose keys and login challenge were made with GnuPG 2.2, shared with ESO 0.16.2 except for v5 \
        metadata."),
    ("passworddepot", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("previder", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for store validation."),
    ("pulumi", READ_PUSH, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for OIDC and the read of the definition before a push."),
    ("scaleway", ALL, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("secretserver", READ_PUSH, Witness::Mock,
        "a mock, shared with ESO 0.16.2 for password and platform logins and reads by ID or name, and with \
        Delinea's Go SDK 3.0.2 for tokens, paths, pushes and deletions."),
    ("senhasegura", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("vault", ALL, Witness::RealServer,
        "real OpenBao in CI, and real Vault with `cargo xtask conformance vault` (`ldap` with OpenLDAP, `iam` with \
        moto). The `gcp` login and Enterprise consistency headers have request checks only."),
    ("volcengine", READ, Witness::Mock,
        "a mock that verifies signatures, shared with volcenginesdk-kms 5.0.54 for access keys and OIDC."),
    ("webhook", READ_PUSH, Witness::Mock,
        "a mock that verifies NTLMv2 in place of a Windows server, shared with ESO 0.16.2."),
    ("yandexcertificatemanager", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for `version`, `byName` and the instance's service account."),
    ("yandexlockbox", READ, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for `byName` and the instance's service account."),
];

#[rustfmt::skip]
const GENERATORS: &[Row] = &[
    ("AccessKey", GENERATE, Witness::RealServer, "SeaweedFS 4.18, and moto 5.2.5 in place of AWS."),
    ("ACRAccessToken", GENERATE, Witness::Mock,
        "a mock, shared with ESO 0.16.2 except for the instance metadata service and the operator's own \
        workload identity."),
    ("BeyondtrustWorkloadCredentialsDynamicSecret", GENERATE, Witness::Mock,
        "only a mock written from the source of ESO 2.9; no other client has used it."),
    ("CloudsmithAccessToken", GENERATE, Witness::Mock,
        "a mock, to which cloudsmith-cli 1.30.0 sends the same request."),
    ("DatabaseLogin", GENERATE, Witness::RealServer, "PostgreSQL 15 and 18, MariaDB 10.11 and MySQL 8.4."),
    ("ECRAuthorizationToken", GENERATE, Witness::Emulator,
        "moto 5.2.5 with signature checks; a fixed response for ECR Public."),
    ("Fake", GENERATE, Witness::Local, "the operator's own tests."),
    ("GCRAccessToken", GENERATE, Witness::Mock,
        "a mock, shared with ESO 0.16.2 for keys and Workload Identity (federation and default credentials \
        had only the mock)."),
    ("GithubAccessToken", GENERATE, Witness::Mock,
        "a mock, shared with ESO 0.16.2."),
    ("GitlabDeployToken", GENERATE, Witness::Mock,
        "a mock, to which python-gitlab 9.0.1 sends the same requests."),
    ("Grafana", GENERATE, Witness::Mock,
        "a mock, with ESO 0.16.2 as a second client (except for `secondsToLive`, paging and deletion)."),
    ("HttpCredential", GENERATE, Witness::RealServer, "Gitea, Meilisearch, OpenBao and RabbitMQ."),
    ("MFA", GENERATE, Witness::Local, "the vectors of RFC 6238 and of ESO."),
    ("Password", GENERATE, Witness::Local, "checks of composition, distribution and encoding; no external program."),
    ("QuayAccessToken", GENERATE, Witness::Mock,
        "a mock, with ESO 0.16.2 as a second client."),
    ("SSHKey", GENERATE, Witness::Local,
        "OpenSSH's `ssh-keygen`, which reads each key type, signs with it and verifies."),
    ("STSSessionToken", GENERATE, Witness::Emulator, "moto 5.2.5 with signature checks."),
    ("UUID", GENERATE, Witness::Local, "a check of the format; no external program."),
    ("VaultDynamicSecret", GENERATE, Witness::RealServer,
        "the token and KV endpoints of real OpenBao in CI, and of real Vault with `cargo xtask conformance vault`."),
    ("Webhook", GENERATE, Witness::Mock, "a mock, shared with ESO 0.16.2."),
];

/// The description of a store or generator, as `coffer providers` lists it.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The key in `spec.provider`, or the kind of the generator.
    pub name: &'static str,
    /// Whether this build has it.
    pub status: Status,
    /// What a store reports in `status.capabilities`. As in ESO, `doppler` reports `ReadOnly` and can push.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capabilities: Option<&'static str>,
    /// The operations that it supports.
    pub operations: &'static [Operation],
    /// The most realistic kind of server that it was tested against.
    pub witness: Witness,
    /// The details of its tests, in Markdown.
    pub tested_against: String,
}

/// Whether a build has a store or generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Status {
    /// This build includes the store or generator.
    Available,
    /// This build lacks the store or generator, because its Cargo feature is off.
    NotBuilt,
}

/// Something that a store or generator can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Reading a secret, for an ExternalSecret's `data` and `dataFrom.extract`.
    Read,
    /// Searching for secrets, for an ExternalSecret's `dataFrom.find`.
    Find,
    /// Writing a secret, for a PushSecret.
    Push,
    /// Creating values, for an ExternalSecret's `generatorRef`.
    Generate,
}

impl Operation {
    /// Returns the operation's name as it appears in JSON output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Find => "find",
            Self::Push => "push",
            Self::Generate => "generate",
        }
    }
}

/// What an implementation was tested against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Witness {
    /// It was tested against the real server.
    RealServer,
    /// It was tested against another project's imitation of the service.
    Emulator,
    /// It was tested against this project's imitation of the service, which can share a misunderstanding with the
    /// client.
    Mock,
    /// It uses no service, so its tests need no server.
    Local,
}

impl Witness {
    /// Returns a short description for a table's cell.
    pub fn summary(self) -> &'static str {
        match self {
            Self::RealServer => "the real server",
            Self::Emulator => "an emulator; never run against the real service",
            Self::Mock => "a mock; never run against the real service",
            Self::Local => "local tests; it uses no service",
        }
    }
}

/// All stores, sorted by key.
pub fn stores() -> Vec<Entry> {
    let built = crate::all();
    let entries = STORES.iter().map(|row| {
        let provider = built.iter().find(|provider| provider.key() == row.0);
        let capabilities = provider.map(|provider| provider.capabilities().as_str());
        Entry { capabilities, ..entry(row, provider.is_some()) }
    });
    entries.collect()
}

/// All generators, sorted by kind.
pub fn generators() -> Vec<Entry> {
    GENERATORS.iter().map(|row| entry(row, registry::generator(row.0).is_some())).collect()
}

/// Returns the error message for the store `name`, whose provider `key` is not registered. It starts with ESO's
/// message.
pub fn unregistered(key: &str, name: &str) -> String {
    let hint = feature(key).filter(|_| crate::registry::store(key).is_none());
    let hint = hint.map(|it| {
        format!("; this build of Coffer lacks it, so use one with the feature {it} or all-providers")
    });
    format!(
        "failed to find registered store backend for type: {key}, name: {name}{}",
        hint.unwrap_or_default()
    )
}

/// The Cargo feature that builds the store `key`, if Coffer implements it.
pub fn feature(key: &str) -> Option<String> {
    let name = if key == "bitwardensecretsmanager" { "bitwarden".to_owned() } else { key.to_lowercase() };
    STORES.iter().any(|row| row.0 == key).then_some(name)
}

fn entry(&(name, operations, witness, details): &Row, built: bool) -> Entry {
    let status = if built { Status::Available } else { Status::NotBuilt };
    let tested_against = match witness {
        Witness::Emulator | Witness::Mock => format!("{details} Never run against the real service."),
        Witness::RealServer | Witness::Local => details.to_owned(),
    };
    Entry { name, status, capabilities: None, operations, witness, tested_against }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_names_a_feature_that_exists() {
        for (key, ..) in STORES {
            assert!(
                include_str!("../Cargo.toml").contains(&format!("\n{} = [", feature(key).unwrap())),
                "{key}"
            );
        }
    }
}
