//! The two operators: External Secrets as a process, and Coffer in this one.

use std::any::Any;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use coffer_operator::OperatorConfig;
use coffer_providers::contract::Ambient;
use coffer_runtime::clock::SystemClock;
use coffer_sim::peers::{Controller, Eso, KubeApiserver, Process, Release};
use coffer_sim::random::SeededRandom;
use kube::config::{KubeConfigOptions, Kubeconfig};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::{Sandbox, Scenario};

/// Keeps cloud credential chains away from metadata addresses.
const ENVIRONMENT: [(&str, &str); 2] =
    [("AWS_EC2_METADATA_DISABLED", "true"), ("GCE_METADATA_HOST", "127.0.0.1")];

/// One of the two operators that are compared.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Eso,
    Coffer,
}

impl Side {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Eso => "eso",
            Self::Coffer => "coffer",
        }
    }

    /// Runs the operator until the result is dropped.
    pub(super) fn start(
        self,
        scenario: &Scenario,
        server: &KubeApiserver,
        sandbox: &Sandbox,
    ) -> Box<dyn Any> {
        let variables = ENVIRONMENT.iter().chain(scenario.environment);
        let variables = variables.map(|&(name, value)| (name.to_owned(), value.to_owned())).collect();
        match self {
            Self::Eso => Box::new(external_secrets(variables, server.kubeconfig(), sandbox)),
            Self::Coffer => {
                let account = server.install(&Release::of(Controller::Operator));
                Box::new(coffer(variables, &account.kubeconfig))
            }
        }
    }
}

/// Starts External Secrets as a child process.
fn external_secrets(variables: BTreeMap<String, String>, kubeconfig: &Path, sandbox: &Sandbox) -> Process {
    let mut command = Eso::find().command();
    command.envs(variables).env("KUBECONFIG", kubeconfig);
    command.args(["--metrics-addr=0", "--client-qps=500", "--client-burst=1000"]);
    Process::start("external-secrets", &mut command, sandbox.ca_file.parent().unwrap())
}

/// Starts Coffer's operator on a runtime of its own, which ends it when dropped.
fn coffer(variables: BTreeMap<String, String>, kubeconfig: &Path) -> Runtime {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let runtime = Runtime::new().unwrap();
    let client = runtime.block_on(async {
        let file = Kubeconfig::read_from(kubeconfig).unwrap();
        kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default())
            .await
            .unwrap()
            .try_into()
            .unwrap()
    });

    let mut config = OperatorConfig::new(client, Arc::new(SystemClock::new()), SeededRandom::of_test());
    config.ambient = Some(Ambient::system(variables, config.clock.clone()));
    runtime.spawn(coffer_operator::run(config, CancellationToken::new()));
    runtime
}
