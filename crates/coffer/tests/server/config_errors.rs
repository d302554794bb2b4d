//! Every validation error of the admission, tracing and egress kinds, compared with kube-apiserver's.

use std::collections::BTreeMap;
use std::process::Command;

use coffer_sim::peers::{Etcd, Output, Pki, free_port, program, run};
use serde::Deserialize;

use crate::admission_config::from_yaml;
use crate::quiet;
use crate::upstream::{STALE, recorded};

/// Invalid files of one kind.
#[derive(Deserialize)]
struct Kind {
    header: String,
    /// The flag or the admission plugin that reads the file.
    reader: String,
    /// Pairs of a file's content after the header, and its errors as `LINE:COLUMN: message`. Text between « and » is
    /// expected only from `config check`.
    cases: Vec<(String, Vec<String>)>,
}

#[test]
fn invalid_files_get_the_errors_of_kube_apiserver_with_their_positions() {
    let kinds: Vec<Kind> =
        serde_json::from_value(from_yaml(include_str!("config_errors.yaml"))["kinds"].take()).expect("kinds");
    let cases = Vec::from_iter(kinds.iter().flat_map(|kind| {
        kind.cases
            .iter()
            .map(move |(body, errors)| (&kind.reader, format!("{}\n{body}\n", kind.header), errors))
    }));

    let etcd = Etcd::start();
    let pki = Pki::create(&etcd.directory().join("pki"));
    let upstream: BTreeMap<String, String> = recorded("config-errors", || {
        let messages = cases.iter().map(|(reader, file, _)| {
            let output = start(&mut Command::new(program("kube-apiserver")), &etcd, &pki, reader, file);
            let message = output.stderr.rsplit_once("\"command failed\" err=").expect(&output.stderr).1;
            (file.clone(), serde_json::from_str(message).unwrap_or_else(|_| message.to_owned()))
        });
        messages.collect()
    });

    let mut wrong = Vec::new();
    for (reader, file, errors) in cases {
        let server = start(quiet().arg("apiserver"), &etcd, &pki, reader, &file);
        let check = run(quiet().args(["config", "check", "file"]).current_dir(etcd.directory()));
        let expected =
            String::from_iter(errors.iter().map(|error| format!("file:{}\n", error.replace(['«', '»'], ""))));
        if (server.code, check.code, &check.stderr) != (1, 1, &expected) {
            wrong.push(format!("{file}expected {expected}actual   {}", check.stderr));
        }

        for output in [upstream.get(&file).expect(STALE), &server.stderr] {
            let messages = errors.iter().map(|error| error.split_once(": ").expect("a position").1);
            if !messages
                .flat_map(|message| message.split(['«', '»']).step_by(2))
                .all(|part| output.contains(part))
            {
                wrong.push(format!("{file}expected {expected}at start {output}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

/// Writes `file` and starts a server that must reject it.
fn start(server: &mut Command, etcd: &Etcd, pki: &Pki, reader: &str, file: &str) -> Output {
    let write = |name, content: &str| std::fs::write(etcd.directory().join(name), content).expect("written");
    write("file", file);
    if reader.starts_with("--") {
        server.args([reader, "file"]);
    } else {
        let header = "apiVersion: apiserver.k8s.io/v1alpha1\nkind: AdmissionConfiguration";
        write("admission", &format!("{header}\nplugins: [{{name: {reader}, path: file}}]"));
        server.args(["--admission-control-config-file=admission", "--enable-admission-plugins", reader]);
    }

    server.args([
        "--bind-address=127.0.0.1",
        "--advertise-address=127.0.0.1",
        "--endpoint-reconciler-type=none",
    ]);
    server.args(["--etcd-servers", etcd.url(), "--secure-port", &free_port().to_string()]);
    run(server.args(pki.server_flags()).current_dir(etcd.directory()))
}
