//! `coffer config check FILE…`.

pub(crate) mod flags;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use coffer_config::check::Checker;
use coffer_runtime::client::webhook::{Endpoint, Users};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::random::SystemRandom;
use coffer_types::SecretBytes;

use self::flags::ConfigSubcommand;
use crate::config_files::{read, stat};
use crate::exit::{Exit, Failure};
use crate::flags::feature_gates::FeatureGates;
use crate::print::{put, say};

/// Prints the findings about each file. Exits with 1 if one is invalid, and with 3 if one is unreadable.
pub(crate) fn run(command: &ConfigSubcommand) -> Result<Exit, Failure> {
    let ConfigSubcommand::Check { files, feature_gates, warnings_as_errors } = command;
    let kms_v1 = FeatureGates::parse(feature_gates)?.kms_v1;
    let checker = Checker {
        read: &read,
        stat: &stat,
        authorizer_kubeconfig: &authorizer_kubeconfig,
        admission_kubeconfig: &|path| Users::load(path, BTreeMap::new()).map(drop),
        random: Arc::new(SystemRandom::new()),
        kms_v1,
    };

    let mut exit = Exit::Done;
    for file in files {
        let findings = match read(file) {
            Ok(bytes) => checker.check(file, SecretBytes::new(bytes).expose()),
            Err(error) => {
                say(&format!(
                    "{}: cannot read it: {error}\n  check the name and its permissions",
                    file.display()
                ));
                exit = Exit::Unreachable;
                continue;
            }
        };
        findings.iter().for_each(|finding| say(&finding.to_string()));
        if !findings.iter().any(|finding| finding.is_error || *warnings_as_errors) {
            put(&format!("{}: ok\n", file.display()))?;
        } else if exit == Exit::Done {
            exit = Exit::Problem;
        }
    }
    Ok(exit)
}

fn authorizer_kubeconfig(path: &Path) -> Result<(), String> {
    let checked = Endpoint::check(path, Arc::new(SystemClock::new()));
    tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(checked))
}
