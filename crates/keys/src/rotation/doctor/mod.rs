//! Checks the preconditions of a rotation and of a pair.
//!
//! [`Site::read`] gathers facts and changes nothing. [`evaluate`] and [`evaluate_pair`] are pure.
//! A fact that could not be read makes its check [`Outcome::Unknown`], never [`Outcome::Passed`].

mod distribution;
mod escrow;
mod kubeadm;
mod pair;
mod rotation;
mod servers;
mod site;

use serde::Serialize;

pub use distribution::distribution_warning;
pub use site::Site;

use super::role::Role;

/// The precondition of key rotation or replication that a check of `coffer keys doctor` is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Subject {
    /// The API server responds, and is recent enough.
    Version,
    /// The user may set up rotation.
    Access,
    /// No distribution or cloud provider owns the encryption file.
    Distribution,
    /// Every server has `--encryption-provider-config`.
    Encryption,
    /// Every API server reloads its encryption file automatically.
    Reload,
    /// Every API server would see a replaced encryption file, which it does not if only the file is mounted.
    Mount,
    /// The KMS plugins of the API server work. It is checked only if there is one.
    #[serde(rename = "KMS")]
    Kms,
    /// The CRDs are installed.
    #[serde(rename = "CRDs")]
    Crds,
    /// The EtcdEncryptionConfig exists and is valid.
    Settings,
    /// The Secret with the root, from which keys are derived, is valid. It is not checked for random keys.
    Root,
    /// Every API server has a working `coffer keys agent`.
    Agents,
    /// A key manager (`coffer keys run`) is running.
    Manager,
    /// The manager can audit etcd.
    Audit,
    /// The manager's other conditions; one check for each unhealthy one.
    Conditions,
    /// The sites are two clusters.
    Clusters,
    /// Only the Standby has the marker ConfigMap, and each site's key manager runs with the matching role.
    Roles,
    /// The sites have the same root secret, from which both derive their keys.
    Roots,
    /// The sites have the same replication group and dimension, which are inputs of their key derivation.
    Group,
    /// The sites encrypt the same resources.
    Resources,
    /// A replicator writes to the Standby, and holds nothing back.
    Replicator,
    /// The Active sees which keys the Standby has loaded.
    StandbyReport,
    /// The Standby cannot run replicated Jobs and CronJobs.
    Fence,
    /// Backups stay readable without the nodes, because every key is escrowed, exported or derived.
    Backups,
}

/// The result of a check, from the best to the worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Outcome {
    /// The precondition holds.
    Passed,
    /// Rotation and replication work, with a limitation.
    Warning,
    /// The facts do not show whether the precondition holds.
    Unknown,
    /// The precondition does not hold.
    Failed,
}

/// One evaluated precondition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Check {
    /// The site of a pair; `None` for a single cluster, and for checks of both sites.
    pub site: Option<Role>,
    /// The precondition.
    pub subject: Subject,
    /// Whether the precondition holds.
    pub outcome: Outcome,
    /// What the check found.
    pub message: String,
    /// The next step, unless the check passed.
    pub fix: Option<String>,
}

/// The output of `coffer keys doctor`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Diagnosis {
    /// The worst outcome of the checks.
    pub outcome: Outcome,
    /// The checks, in the order in which to fix them.
    pub checks: Vec<Check>,
}

/// Evaluates the preconditions of a rotation.
pub fn evaluate(site: &Site) -> Diagnosis {
    Diagnosis::of(checks(site, None))
}

/// Evaluates the preconditions of key rotation on both sites, and those of replication between them.
pub fn evaluate_pair(active: &Site, standby: &Site) -> Diagnosis {
    let mut all = checks(active, Some(Role::Active));
    all.extend(checks(standby, Some(Role::Standby)));

    let mut shared = Vec::from(pair::checks(active, standby));
    if rotation::follows_kms(active) {
        shared.retain(|(subject, _)| !matches!(subject, Subject::Roots | Subject::Group));
    }
    all.extend(shared.into_iter().map(|(subject, finding)| check(None, subject, finding)));
    Diagnosis::of(all)
}

impl Diagnosis {
    fn of(checks: Vec<Check>) -> Self {
        Self { outcome: checks.iter().map(|check| check.outcome).max().unwrap_or(Outcome::Unknown), checks }
    }
}

fn checks(site: &Site, role: Option<Role>) -> Vec<Check> {
    let mut findings = vec![
        (Subject::Version, servers::version(site)),
        (Subject::Access, rotation::access(site, role.is_some())),
        (Subject::Distribution, distribution::check(&site.platform)),
        (Subject::Encryption, servers::encryption(site)),
        (Subject::Reload, servers::reload(site)),
        (Subject::Mount, servers::mount(site)),
    ];
    // These checks matter only if the agents write the file, which they do not with a KMS.
    if rotation::follows_kms(site) {
        findings.retain(|(subject, _)| {
            !matches!(subject, Subject::Distribution | Subject::Reload | Subject::Mount)
        });
    }
    findings.extend(servers::kms(site).map(|finding| (Subject::Kms, finding)));
    findings.extend(rotation::checks(site));
    findings.into_iter().map(|(subject, finding)| check(role, subject, finding)).collect()
}

/// The evidence that a check passed, or the reason for which it did not.
type Finding = Result<String, Concern>;

/// The result of a check that did not pass.
#[derive(Debug, Clone)]
struct Concern {
    outcome: Outcome,
    message: String,
    fix: String,
}

fn check(site: Option<Role>, subject: Subject, finding: Finding) -> Check {
    match finding {
        Ok(message) => Check { site, subject, outcome: Outcome::Passed, message, fix: None },
        Err(Concern { outcome, message, fix }) => Check { site, subject, outcome, message, fix: Some(fix) },
    }
}

fn failed(message: impl Into<String>, fix: impl Into<String>) -> Concern {
    Concern { outcome: Outcome::Failed, message: message.into(), fix: fix.into() }
}

fn warning(message: impl Into<String>, fix: impl Into<String>) -> Concern {
    Concern { outcome: Outcome::Warning, ..failed(message, fix) }
}

fn unknown(message: impl Into<String>, fix: impl Into<String>) -> Concern {
    Concern { outcome: Outcome::Unknown, ..failed(message, fix) }
}

/// Something that the doctor has read from the cluster or, if that failed, the unknown result for each check that needs
/// it.
type Fact<T> = Result<T, Concern>;

/// Borrows a fact. With `?`, a fact that could not be read makes the calling check unknown.
fn known<T>(fact: &Fact<T>) -> Result<&T, Concern> {
    fact.as_ref().map_err(Concern::clone)
}
