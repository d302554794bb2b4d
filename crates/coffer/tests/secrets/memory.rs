//! The operator's memory in a cluster with many Secrets that it does not manage.

use coffer_sim::peers::{
    ApiserverOptions, Controller, Etcd, KubeApiserver, Process, Release, client, install_crds,
};

use crate::quiet;

/// The current and the peak resident memory of a process, in KiB.
pub(crate) fn memory(process: &Process) -> [u64; 2] {
    status(process, ["VmRSS:", "VmHWM:"])
}

/// The peak resident memory of a process without the pages of its executable and libraries, in KiB. The result is too
/// low by any such pages that were loaded after the peak.
pub(crate) fn peak_of_data(process: &Process) -> u64 {
    let [peak, files] = status(process, ["VmHWM:", "RssFile:"]);
    peak - files
}

fn status(process: &Process, fields: [&str; 2]) -> [u64; 2] {
    let text = std::fs::read_to_string(format!("/proc/{}/status", process.id())).expect("it runs");
    fields.map(|field| {
        let line = text.lines().find_map(|line| line.strip_prefix(field)).expect(field);
        line.trim().trim_end_matches(" kB").parse().expect("a number")
    })
}

fn create(secret: String) -> http::Request<Vec<u8>> {
    http::Request::post("/api/v1/namespaces/default/secrets")
        .header("content-type", "application/json")
        .body(secret.into_bytes())
        .expect("a request")
}

/// operator/controllers checks what the operator requests and keeps of other Secrets.
mod long {
    use super::*;

    /// Unrelated Secrets must cost the operator almost no memory, whether they are created while it runs or already exist
    /// when it starts.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn unrelated_secrets_of_150_megabytes_cost_the_operator_less_than_10() {
        const COUNT: usize = 1000;
        const SIZE: usize = 150 * 1000;
        /// The limit on the growth of memory, in KiB.
        const MAX_GROWTH: u64 = 10 * 1024;
        let (server, _etcd) = tokio::task::spawn_blocking(|| {
            let etcd = Etcd::start();
            let server = KubeApiserver::start_with_roles(&etcd, &ApiserverOptions::default());
            install_crds(&server.kubectl());
            (server, etcd)
        })
        .await
        .expect("kube-apiserver");

        let directory = tempfile::tempdir().expect("a directory");
        let account = server.install(&Release::of(Controller::Operator));
        let start = |name: &str| {
            let kubeconfig = format!("--kubeconfig={}", account.kubeconfig.display());
            let mut command = quiet();
            command.args(["operator", "--metrics-addr=0", "--live-addr=0", &kubeconfig]);
            let mut process = Process::start(name, &mut command, directory.path());
            let log = directory.path().join(format!("{name}.log"));
            process.wait_until(|| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(" serves ")));
            process
        };
        let running = start("running");
        let before = memory(&running);

        let client = client(server.kubeconfig()).await;
        // The value is zeros in base64, since only its size matters.
        let value = "A".repeat(SIZE / 3 * 4);
        for start in (0..COUNT).step_by(8) {
            let creates = (start..COUNT.min(start + 8)).map(|index| {
                // Formatting the JSON directly is much faster than building a thousand large values.
                let secret = format!(r#"{{"metadata":{{"name":"s-{index}"}},"data":{{"k":"{value}"}}}}"#);
                let client = client.clone();
                async move { client.request_text(create(secret)).await }
            });
            for created in futures::future::join_all(creates).await {
                created.expect("created");
            }
        }

        let fresh = start("fresh");
        for (which, process) in [("that saw them come", &running), ("that found them", &fresh)] {
            let after = memory(process);
            for (what, before, after) in [("now", before[0], after[0]), ("at most", before[1], after[1])] {
                let grown = after.saturating_sub(before);
                assert!(
                    grown < MAX_GROWTH,
                    "the operator {which} holds {grown} KiB more {what}: {before}, {after}"
                );
            }
        }
    }
}
