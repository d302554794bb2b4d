//! The check for denied requests, on which every test of a controller relies. A check that saw nothing would let all
//! of them pass.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use coffer_sim::pages;
use coffer_sim::peers::{
    ApiserverOptions, Coffer, Controller, Etcd, Kubectl, Output, Pki, Release, Roles, run, until,
};

/// Checks the audit log with the script that xtask runs at the end of a suite.
fn check_in_python(roles: &Roles) -> Output {
    let directory = tempfile::tempdir().expect("a directory");
    let log = String::from_iter(roles.audit_events().iter().map(|event| format!("{event}\n")));
    std::fs::write(directory.path().join("audit.log"), log).expect("written");
    run(Command::new("python3").arg(pages::path("peers/roles/roles.py")).arg(directory.path()))
}

#[test]
fn a_denied_request_fails_a_test_that_does_not_expect_it() {
    let etcd = Etcd::start();
    let pki = Pki::create(&etcd.directory().join("pki"));
    let roles = Roles::default();
    let options = ApiserverOptions { more: &roles.server_flags(), ..ApiserverOptions::default() };
    let server = Coffer::apiserver(crate::quiet, &etcd, &pki, &options);
    let account = roles.install(&server.kubectl(), &Release::of(Controller::Monitor));
    let monitor = Kubectl::new(&account.kubeconfig);

    monitor.ok(&["get", "--raw", "/api/v1/secrets"]);
    roles.assert_none_denied();
    assert_eq!(check_in_python(&roles).code, 0);

    for path in ["/api/v1/services", "/api/v1/configmaps?limit=1"] {
        assert_eq!(monitor.run(&["get", "--raw", path]).code, 1);
    }
    until("the audit log", || {
        roles.audit_events().iter().find(|it| it["objectRef"]["resource"] == "configmaps").cloned()
    });
    let python = check_in_python(&roles);
    assert!(python.code == 1 && python.stderr.contains("may not list /api/v1/configmaps "), "{python:?}");

    roles.expect_denied(|denial| denial.path == "/api/v1/services");
    let failure = catch_unwind(AssertUnwindSafe(|| drop(roles))).expect_err("a failure");
    let expected = format!("unexpected denial: {} may not list /api/v1/configmaps", account.user);
    assert_eq!(failure.downcast_ref::<String>(), Some(&expected));
}
