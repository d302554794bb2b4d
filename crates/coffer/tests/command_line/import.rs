//! `coffer import` against a running server. The crate `coffer-dotenv` tests the format.

use std::process::Command;

use coffer_sim::peers::{Coffer, Output, run};
use k8s_openapi::api::core::v1::Secret;
use kube::api::PostParams;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Api, Client, Config};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

/// A server, and a client that checks what the command has written. Every value contains "hidden".
pub(crate) struct Cluster {
    server: Coffer,
    secrets: Api<Secret>,
    runtime: Runtime,
}

fn program() -> Command {
    super::fixture::coffer(&std::env::temp_dir())
}

impl Cluster {
    pub(crate) fn start() -> Self {
        let server = Coffer::up(program, &[]);
        let runtime = Runtime::new().expect("a runtime");
        let file = Kubeconfig::read_from(server.kubeconfig()).expect("a kubeconfig");
        let client = runtime.block_on(async {
            let config = Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
            Client::try_from(config.expect("a configuration")).expect("a client")
        });
        Self { server, secrets: Api::default_namespaced(client), runtime }
    }

    /// The program, connected to this server.
    pub(crate) fn command(&self) -> Command {
        let mut command = super::fixture::coffer(self.server.directory());
        command.env("KUBECONFIG", self.server.kubeconfig());
        command
    }

    fn import(&self, content: impl AsRef<[u8]>, arguments: &str) -> Output {
        std::fs::write(self.server.directory().join(".env"), content).expect("written");
        let output = run(self.command().arg("import").args(arguments.split(' ')));
        let printed = format!("{}{}", output.stdout, output.stderr);
        assert!(!printed.contains("hidden"), "a value was printed");
        output
    }

    /// Creates a Secret with the key `A` as the tool `helm`.
    fn create(&self, mut secret: Value) {
        secret["stringData"] = json!({"A": "hidden-helm"});
        self.create_as("helm", secret);
    }

    pub(crate) fn create_as(&self, manager: &str, secret: Value) {
        let secret = serde_json::from_value(secret).expect("a Secret");
        let parameters = PostParams { field_manager: Some(manager.to_owned()), ..PostParams::default() };
        self.runtime.block_on(self.secrets.create(&parameters, &secret)).expect("created");
    }

    /// The stored keys as `KEY=VALUE`. It is empty if the Secret does not exist.
    fn stored(&self, name: &str) -> Vec<String> {
        let secret = self.runtime.block_on(self.secrets.get_opt(name)).expect("a response");
        let data = secret.and_then(|secret| secret.data).unwrap_or_default();
        data.iter().map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(&value.0))).collect()
    }
}

const COPIED: &str = "secret/app.replaced has the earlier values";

#[track_caller]
fn assert_prints(output: &Output, lines: &[&str]) {
    assert_eq!(
        (output.code, Vec::from_iter(output.stdout.lines())),
        (0, lines.to_vec()),
        "{}",
        output.stderr
    );
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, message: &str) {
    assert!(output.code == code && output.stderr.contains(message), "{}: {}", output.code, output.stderr);
}

#[test]
fn an_import_creates_updates_and_prunes_and_names_each_key() {
    let cluster = Cluster::start();

    let first = "\u{feff}export A=\"hidden 1\" # comment\r\nB='hidden$x'\r\nC=hidden\r\nEMPTY=\r\n";
    let added = "  added: A, B, C, EMPTY";
    let preview = cluster.import(first, "secret/app --dry-run");
    assert_prints(&preview, &["secret/app created in namespace default (dry run)", added]);
    assert!(cluster.stored("app").is_empty());
    let misplaced = cluster.import(first, "secret/app --dry-run -n absent");
    assert!(misplaced.code == 1 && misplaced.stderr.contains("create the namespace"), "{}", misplaced.stderr);
    assert_prints(&cluster.import(first, "secret/app"), &["secret/app created in namespace default", added]);
    assert_eq!(cluster.stored("app"), ["A=hidden 1", "B=hidden$x", "C=hidden", "EMPTY="]);

    // PowerShell's redirection writes UTF-16.
    let utf16 = Vec::from_iter(first.encode_utf16().flat_map(u16::to_le_bytes));
    let unchanged = ["secret/app unchanged in namespace default", "  unchanged: 4 keys"];
    assert_prints(&cluster.import(utf16, "secret/app"), &unchanged);

    let second = "A=hidden-0\nC=hidden\nD=\nA=hidden-2\n";
    let updated = "secret/app updated in namespace default";
    let kept = "  kept, but no longer in the file (--prune removes them): B, EMPTY";
    let output = cluster.import(second, "secret/app");
    assert_prints(&output, &[updated, "  added: D", "  changed: A", kept, "  unchanged: 1 key", COPIED]);
    assert!(output.stderr.contains("warning: .env, line 4: this value replaces that of line 1"));
    assert_eq!(cluster.stored("app"), ["A=hidden-2", "B=hidden$x", "C=hidden", "D=", "EMPTY="]);

    assert_fails(&cluster.import("# nothing\n", "secret/app --prune"), 1, ".env has no variables");
    let pruned = cluster.import(second, "secret/app --prune");
    assert_prints(&pruned, &[updated, "  removed: B, EMPTY", "  unchanged: 3 keys", COPIED]);
    assert_eq!(cluster.stored("app"), ["A=hidden-2", "C=hidden", "D="]);
}

#[test]
fn the_values_of_another_tool_are_replaced_only_on_request_and_never_pruned() {
    let cluster = Cluster::start();
    cluster.create(json!({"metadata": {"name": "app"}}));
    let updated = "secret/app updated in namespace default";

    let merged = cluster.import("B=hidden", "secret/app --prune --overwrite");
    assert_prints(&merged, &[updated, "  added: B", "  kept, from helm: A"]);
    assert_fails(&cluster.import("A=hidden\nB=hidden-2", "secret/app"), 1, "A (from helm)");
    assert_eq!(cluster.stored("app"), ["A=hidden-helm", "B=hidden"]);

    let overwritten = cluster.import("A=hidden\nB=hidden", "secret/app --overwrite");
    assert_prints(&overwritten, &[updated, "  overwritten, from helm: A", "  unchanged: 1 key", COPIED]);
    assert_prints(
        &cluster.import("A=hidden-3\nB=hidden-3", "secret/app"),
        &[updated, "  changed: A, B", COPIED],
    );
    assert_eq!(cluster.stored("app"), ["A=hidden-3", "B=hidden-3"]);
}

#[test]
fn a_failed_import_says_why_and_writes_nothing() {
    let cluster = Cluster::start();
    let owner =
        json!({"apiVersion": "example.com/v1", "kind": "Vault", "name": "v", "uid": "1", "controller": true});
    let hash = json!({"reconcile.external-secrets.io/data-hash": "1"});
    cluster.create(json!({"metadata": {"name": "owned", "ownerReferences": [owner]}}));
    cluster.create(json!({"metadata": {"name": "synced", "annotations": hash}}));
    cluster.create(json!({"metadata": {"name": "frozen"}, "immutable": true}));

    let valid = "B=hidden";
    for (content, arguments, code, message) in [
        ("A=hidden\nB=$hidden\n", "secret/app", 1, "\n  line 2: Compose expands this $"),
        (&"hidden\n".repeat(25), "secret/app", 1, "\n  and 5 more"),
        (&format!("A={}", "hidden".repeat(200_000)), "secret/app", 1, "rejected the Secret"),
        (&"hidden".repeat(400_000), "secret/app", 1, "larger than 2 MiB"),
        (valid, "secret/app -f absent", 3, "cannot read absent"),
        (valid, "production.env", 2, "select the file with -f"),
        (valid, "secret/app -n absent", 1, "create the namespace"),
        (valid, "secret/app --as nobody", 3, "ask an administrator"),
        (valid, "secret/owned", 1, "is managed by Vault v"),
        (valid, "secret/synced", 1, "is managed by an ExternalSecret"),
        (valid, "secret/frozen --overwrite", 1, "is immutable"),
    ] {
        assert_fails(&cluster.import(content, arguments), code, message);
    }

    assert!(cluster.stored("app").is_empty());
    for name in ["owned", "synced", "frozen"] {
        assert_eq!(cluster.stored(name), ["A=hidden-helm"]);
    }
}

#[test]
fn a_value_is_emptied_only_with_overwrite() {
    let cluster = Cluster::start();
    assert_eq!(cluster.import("P=hidden\nEMPTY=\n", "secret/app").code, 0);

    let template = "P=\nEMPTY=\nNEW=\n";
    assert_fails(
        &cluster.import(template, "secret/app"),
        1,
        "differs from the file in P (empty in the file)",
    );
    assert_eq!(cluster.stored("app"), ["EMPTY=", "P=hidden"]);

    let lines = [
        "secret/app updated in namespace default",
        "  added: NEW",
        "  emptied: P",
        "  unchanged: 1 key",
        COPIED,
    ];
    assert_prints(&cluster.import(template, "secret/app --overwrite"), &lines);
}

#[test]
fn a_replaced_or_pruned_value_is_copied_first() {
    let cluster = Cluster::start();
    for (content, arguments) in [("P=hidden-real", "secret/app"), ("P=hidden-real\nB=hidden", "secret/app")] {
        assert_eq!(cluster.import(content, arguments).code, 0);
    }
    let preview = cluster.import("P=hidden-example", "secret/app --dry-run");
    assert!(preview.stdout.ends_with("secret/app.replaced would get the earlier values\n"));
    assert!(cluster.stored("app.replaced").is_empty());

    for arguments in ["secret/app", "secret/app --prune"] {
        assert_eq!(cluster.import("P=hidden-example", arguments).code, 0);
    }
    assert_eq!(cluster.stored("app.replaced.1"), ["B=hidden", "P=hidden-real"]);
    assert_eq!(cluster.stored("app.replaced"), ["B=hidden", "P=hidden-example"]);
}

#[test]
fn nothing_is_replaced_while_its_copy_cannot_be_written() {
    let cluster = Cluster::start();
    cluster.create(json!({"metadata": {"name": "app.replaced"}}));
    assert_eq!(cluster.import("P=hidden", "secret/app").code, 0);
    assert_fails(&cluster.import("P=hidden-2", "secret/app --overwrite"), 1, "was not made by Coffer");
    assert_eq!([cluster.stored("app"), cluster.stored("app.replaced")], [["P=hidden"], ["A=hidden-helm"]]);
}

#[test]
fn the_first_copy_and_the_latest_24_stay_without_an_operator() {
    let cluster = Cluster::start();
    for number in 0..=27 {
        assert_eq!(cluster.import(format!("P=hidden-{number}"), "secret/app").code, 0);
    }
    let mut kept = cluster.stored("app.replaced");
    kept.extend((1..30).flat_map(|number| cluster.stored(&format!("app.replaced.{number}"))));
    let mut expected = Vec::from_iter((3..27).chain([0]).map(|number| format!("P=hidden-{number}")));
    kept.sort();
    expected.sort();
    assert_eq!(kept, expected);
}
