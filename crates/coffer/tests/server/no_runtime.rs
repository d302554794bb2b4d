//! `coffer up` without a container runtime.

use coffer_sim::peers::{Coffer, until};

use crate::quiet;

#[test]
fn exec_and_logs_name_the_flag() {
    let server = Coffer::up(quiet, &[]);
    let kubectl = server.kubectl();
    until("the pod", || (kubectl.run(&["run", "app", "--image=none"]).code == 0).then_some(()));
    for arguments in [&["exec", "app", "--", "true"][..], &["logs", "app"]] {
        let ran = kubectl.run(arguments);
        assert!(ran.code == 1 && ran.stderr.contains("--container-runtime-endpoint"), "{ran:?}");
    }
}
