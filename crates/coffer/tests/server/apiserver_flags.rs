//! The table of kube-apiserver's flags, checked against both programs.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use coffer_admission::selection::{self, Selection};
use coffer_server::flags::{self, Treatment};
use coffer_server::serve::options::tls_provider;
use coffer_sim::pages;
use coffer_sim::peers::{ApiserverOptions, Coffer, Etcd, Pki, program, run};
use regex::Regex;

use crate::quiet;

/// Returns the flags of a help page, and whether each is a boolean.
fn listed(help: &str) -> BTreeMap<&str, bool> {
    let pattern = Regex::new(r"(?m)^ {2,6}(?:-\w, )?--([\w-]+)( \S)?").expect("a pattern");
    pattern
        .captures_iter(help)
        .map(|flag| (flag.get(1).expect("a name").as_str(), flag.get(2).is_none()))
        .collect()
}

#[test]
fn the_table_has_every_flag_plugin_and_cipher_suite_of_kube_apiserver() {
    let kube_apiserver = || Command::new(program("kube-apiserver"));
    let help = run(kube_apiserver().arg("--help")).stdout;
    let own_help = run(quiet().args(["apiserver", "-h"])).stdout;
    let mut theirs = listed(&help);
    let ours = listed(&own_help);
    let mut hidden = Vec::new();

    for flag in flags::all() {
        let is_honoured = matches!(flag.treatment, Treatment::Honoured(_));
        assert_eq!(ours.contains_key(flag.name), is_honoured, "{flag:?}");
        match theirs.remove(flag.name) {
            Some(is_bool) => assert!(is_honoured || is_bool == flag.is_bool, "{flag:?}"),
            None => hidden.push(format!("--{}=0", flag.name)),
        }
    }
    assert!(theirs.is_empty(), "not in the table: {theirs:?}");
    assert_eq!((hidden.len(), run(kube_apiserver().args(&hidden).arg("--help")).code), (5, 0), "{hidden:?}");

    let names_after = |marker: &str| {
        let list = help.split_once(marker).expect(marker).1.split(['.', ')']).next().expect("a list");
        BTreeSet::from_iter(list.split(", "))
    };
    assert_eq!(selection::all(), names_after("Comma-delimited list of admission plugins: "));
    let mut defaults = selection::all();
    defaults.retain(|name| Selection::default().contains(name) && *name != "NodeRestriction");
    assert_eq!(defaults, names_after("in addition to default enabled ones ("));
    for suite in &names_after("Preferred values: ") | &names_after("Insecure values: ") {
        tls_provider(true, &[suite.to_owned()], &[]).expect(suite);
    }
}

#[test]
fn every_harmless_flag_is_logged_as_ignored() {
    let etcd = Etcd::start();
    let tracing = etcd.directory().join("tracing.yaml");
    std::fs::write(&tracing, "apiVersion: apiserver.config.k8s.io/v1\nkind: TracingConfiguration")
        .expect("written");
    let mut more = Vec::from_iter(flags::all().filter_map(|flag| match flag.treatment {
        _ if flag.name == "tracing-config-file" => Some(format!("--{}={}", flag.name, tracing.display())),
        Treatment::Ignored(_) => Some(format!("--{}=0", flag.name)),
        Treatment::Only(values, _) => Some(format!("--{}={}", flag.name, values[0])),
        _ => None,
    }));
    more.extend(["--feature-gates=WatchList=true,kube:KMSv1=True", "--audit-log-path=-"].map(str::to_owned));

    let admission = etcd.directory().join("admission.yaml");
    let misspelt =
        "apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: [{name: PodSecurty}]";
    std::fs::write(&admission, misspelt).expect("written");
    more.push(format!("--admission-control-config-file={}", admission.display()));

    let ignored = more.len();
    more.push("--controllers=-namespace".to_owned());
    let options = ApiserverOptions { more: &more, ..ApiserverOptions::default() };
    let log = Coffer::apiserver(quiet, &etcd, &Pki::create(&etcd.directory().join("pki")), &options).log();
    assert_eq!(log.matches(" is ignored: ").count(), ignored, "{log}");
    assert!(log.contains("--controllers only omits names"), "{log}");
    assert!(selection::MISSING_DEFAULT.iter().all(|plugin| log.contains(plugin)), "{log}");
}

#[test]
fn all_rejected_flags_are_reported_at_once() {
    let directory = tempfile::tempdir().expect("a directory");
    let egress = "apiVersion: apiserver.k8s.io/v1beta1\nkind: EgressSelectorConfiguration\n\
        egressSelections: [{name: cluster, connection: {proxyProtocol: GRPC, transport: {uds: {udsName: proxy}}}}]";
    std::fs::write(directory.path().join("egress"), egress).expect("written");
    let mut rejected = vec![
        ("egress-selector-config-file", "egress"),
        ("feature-gates", "WatchList=false"),
        ("enable-admission-plugins", "ImagePolicyWebhook"),
        ("disable-admission-plugins", "PodSecurityPolicy"),
        ("tls-cipher-suites", "ROT13"),
        ("controllers", "*,-deployment"),
        ("audit-policy-file", "policy"),
        ("endpoint-reconciler-type", "master-count"),
    ];
    let unsafe_flags =
        flags::all().filter(|flag| matches!(flag.treatment, Treatment::Only(..) | Treatment::Rejected(_)));
    rejected
        .extend(unsafe_flags.map(|flag| (flag.name, if flag.is_bool { "false" } else { "api/all=false" })));

    let mut server = quiet();
    server.arg("apiserver").args(Pki::create(directory.path()).server_flags()).current_dir(directory.path());
    let output = run(server.args(rejected.iter().map(|(name, value)| format!("--{name}={value}"))));
    assert_eq!((output.code, output.stderr.matches("coffer: ").count()), (2, rejected.len()), "{output:?}");
    assert!(rejected.iter().all(|(name, _)| output.stderr.contains(name)), "{output:?}");
}

#[test]
fn the_reference_of_flags_is_current() {
    let mut page = "# kube-apiserver's flags\n\n\
        Every flag of kube-apiserver 1.37 and its effect in [`coffer apiserver`](../server/apiserver.md).\n\
        This page is generated from `crates/server/src/flags/table.rs`.\n\n\
        | Flag | Effect | Topic or reason |\n|---|---|---|\n"
        .to_owned();
    for (name, treatment) in BTreeMap::from_iter(flags::all().map(|flag| (flag.name, flag.treatment))) {
        let cells = match treatment {
            Treatment::Honoured(note) => format!("honoured | {note}"),
            Treatment::Ignored(reason) => format!("ignored | {reason}"),
            Treatment::Only(values, reason) => {
                format!("rejected unless `{}` | {reason}", values.join("` or `"))
            }
            Treatment::Rejected(reason) => format!("rejected | {reason}"),
        };
        page += &format!("| `--{name}` | {cells} |\n");
    }
    pages::assert_current("docs/reference/apiserver-flags.md", &page);
}
