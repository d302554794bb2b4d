//! The flags of `coffer keys`.

pub(crate) mod rotation;

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// `coffer keys`.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeysCommand {
    #[command(subcommand)]
    pub(crate) command: KeysSubcommand,
}

/// What to do with keys.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum KeysSubcommand {
    /// Set up automatic rotation, or change its settings
    ///
    /// Installs the CRDs and creates or updates the EtcdEncryptionConfig. Omitted
    /// flags keep their values. An Active cluster starts its first rotation at once.
    Init(rotation::Init),
    /// Run the key manager, which decides each step of a rotation
    ///
    /// Replicas elect a leader. Each exits with code 3 after the cluster has changed
    /// between Active and Standby. It reads etcd to prove that a key is unused.
    Run(rotation::Run),
    /// Escrow and maintain the EncryptionConfiguration of one control-plane node
    Agent(rotation::Agent),
    /// Show the keys, the nodes and the progress of a rotation
    ///
    /// Exits with 1 if there is a problem, and with 4 if the state is unknown.
    Status(rotation::Wait),
    /// Show what the next rotation would do, or what init would change
    Plan,
    /// Start a rotation; coffer up needs no other setup
    Rotate(rotation::Rotate),
    /// Let the pending derived key become the write key
    Approve(rotation::Approve),
    /// Make an earlier key the write key again, and re-encrypt with it
    Rollback(rotation::Rollback),
    /// Stop rotating, migrating and pruning
    Pause(rotation::Pause),
    /// Continue after a pause
    Resume(rotation::Pause),
    /// List the steps of recent rotations
    History,
    /// Check the preconditions of a rotation or a pair; changes nothing
    ///
    /// Exits with 1 if a check fails, and with 4 if a result is unknown.
    Doctor(rotation::Doctor),
    /// Write every key that a backup may need to one file
    ///
    /// Run it on a control-plane node. The file is written even if it is incomplete:
    /// the exit code is then 1 if a key is missing, and 4 if one may be.
    Export(rotation::Export),
    /// Rebuild the EncryptionConfiguration of a backup; needs no cluster
    ///
    /// Exits with 1 if a value does not decrypt, and with 4 if the only such values need a KMS plugin.
    Recover(rotation::Recover),
    /// Manage the root from which both sites of a pair derive their keys
    #[command(subcommand)]
    Root(rotation::Root),
    /// Derive one key from a root secret and a seed bundle; needs no cluster
    ///
    /// Prints the key in base64, the form that an EncryptionConfiguration uses.
    /// The check value reveals nothing about the key and is safe to share: equal
    /// values on two clusters mean equal keys.
    Derive(Derive),
    /// Re-encrypt stored objects with the current write key
    ///
    /// Sends an empty patch for each object, which makes the server rewrite stale
    /// data. Values are never fetched. Run it after every API server has
    /// loaded the configuration that lists the new key first.
    Migrate(Migrate),
}

/// `coffer keys migrate`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Migrate {
    /// Resources to rewrite: secrets, deployments.apps, '*.apps', '*.*'; defaults to Secrets and every resource that key rotation or a Coffer server encrypts
    #[arg(value_name = "RESOURCE")]
    pub(crate) resources: Vec<String>,

    /// Maximum rewrites per second
    #[arg(long, value_name = "N", default_value = "20")]
    pub(crate) rate: std::num::NonZeroU32,

    /// Save progress to this file and resume from it; it is removed on completion
    #[arg(long, value_name = "FILE")]
    pub(crate) checkpoint: Option<PathBuf>,

    /// Migrate although the Standby has not read a value under the current key of the KMS
    #[arg(long)]
    pub(crate) ignore_standby: bool,

    /// Send server-side dry-run requests; nothing is written
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// `coffer keys derive`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Derive {
    /// File with the root secret: 32 bytes
    #[arg(long, value_name = "FILE")]
    pub(crate) root_file: PathBuf,

    /// Seed of the bundle: 64 hexadecimal digits
    #[arg(long, value_name = "HEX")]
    pub(crate) seed: String,

    /// Replication group ID
    #[arg(long, value_name = "GROUP")]
    pub(crate) group: String,

    /// Dimension: the lineage of keys inside the group
    #[arg(long, value_name = "DIMENSION", default_value = "default")]
    pub(crate) dimension: String,

    /// Revision, from 0 to 18446744073709551615
    #[arg(long, value_name = "N")]
    pub(crate) revision: u64,

    /// hkdf-sha512-v1 or hkdf-sha256-v1
    #[arg(long, value_name = "ALGORITHM", default_value = "hkdf-sha512-v1")]
    pub(crate) algorithm: String,

    /// Byte encoding of the inputs, as LENGTH-REVISION-SEED, chosen from
    /// uint16be|uint16le, u64be|u64le|decimal|varint, raw|hexascii
    #[arg(long, value_name = "PROFILE", default_value = coffer_crypto::derive::DEFAULT_PROFILE)]
    pub(crate) profile: String,

    /// Print the check value instead of the key
    #[arg(long)]
    pub(crate) check_only: bool,
}
