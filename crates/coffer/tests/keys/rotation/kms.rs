//! A manager that follows a KMS. `cargo xtask conformance keys` runs these tests on kube-apiserver.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use coffer_sim::pages;
use coffer_sim::peers::{OpenBao, Process, chart, program, request, until};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::cluster::{Cluster, SECRETS};
use super::is_full;
use crate::quiet;

const INIT: &str = "init --follow-kms --prune-delay=2s --rate=1000";
const OLD_SECRETS: usize = 10;
const TRANSIT_KEY: &str = "/v1/transit/keys/kubernetes";

/// The KMS plugin of one server.
struct Plugin {
    process: Process,
    command: Command,
    directory: TempDir,
}

impl Plugin {
    /// The plugin of `peers/go/kms`, which is built on upstream's library. The first of its keys encrypts.
    fn independent(keys: &str) -> Self {
        Self::start(keys, |socket, file| {
            let mut command = Command::new(program("kms"));
            command.arg(socket).arg(file);
            command
        })
    }

    /// Coffer's plugin, which uses OpenBao's transit engine.
    fn transit(bao: &OpenBao, token: &str) -> Self {
        Self::start(token, |socket, file| {
            let mut command = quiet();
            command.args(["kms-plugin", "--transit-key=kubernetes", "--transit-address", bao.url()]);
            command.arg("--transit-token-file").arg(file).arg(format!("--listen=unix://{}", address(socket)));
            command
        })
    }

    /// Writes `content` to a private file, and starts the plugin. `command` receives the paths of the socket and of
    /// that file.
    fn start(content: &str, command: impl FnOnce(&Path, &Path) -> Command) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let socket = directory.path().join("kms.sock");
        let file = write_private(directory.path(), content);
        let mut command = command(&socket, &file);
        let process = Process::start("plugin", &mut command, directory.path());
        until("the plugin", || (socket.exists() || process.log().contains("plugin serves")).then_some(()));
        Self { process, command, directory }
    }

    fn restart(&mut self) {
        self.process = Process::start("plugin", &mut self.command, self.directory.path());
    }

    fn set_keys(&self, keys: &str) {
        write_private(self.directory.path(), keys);
    }

    /// The encryption file of a server that uses this plugin.
    fn configuration(&self) -> String {
        let socket = self.directory.path().join("kms.sock");
        let address = if socket.exists() { socket.display().to_string() } else { address(&socket) };
        format!(
            "# The administrator's file.\napiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\n\
             resources:\n- resources: [secrets]\n  \
             providers: [{{kms: {{apiVersion: v2, name: shared, timeout: 20s, endpoint: 'unix://{address}'}}}}]\n"
        )
    }
}

/// An abstract socket with a unique name, because kube-apiserver 1.30 cannot call Coffer's plugin on a file.
fn address(socket: &Path) -> String {
    format!("/@{}", socket.display().to_string().replace(['/', '.'], ""))
}

/// Replaces the plugin's file in one step, because the plugin may read it at any moment.
fn write_private(directory: &Path, content: &str) -> PathBuf {
    let unfinished = directory.join("file.new");
    std::fs::write(&unfinished, content).expect("written");
    std::fs::set_permissions(&unfinished, std::fs::Permissions::from_mode(0o600)).expect("a private file");
    std::fs::rename(unfinished, directory.join("file")).expect("renamed");
    directory.join("file")
}

/// Starts a server and an agent for each plugin, and one manager.
fn start(plugins: &[&Plugin]) -> Cluster {
    let files: Vec<String> = plugins.iter().map(|plugin| plugin.configuration()).collect();
    if !is_full() {
        return Cluster::with_files(&files, 0);
    }

    // Before 1.34, kube-apiserver proves that it has a file only by loading it seconds after its last change. The first
    // start is too soon for that, and these agents may not force a reload.
    let mut cluster = Cluster::with_files(&files, files.len());
    cluster.restart_servers();
    cluster
}

/// Starts OpenBao with a transit key, and the token `plugin` that has the shipped policy.
fn start_transit() -> OpenBao {
    let bao = OpenBao::start();
    bao.call("POST", "/v1/sys/mounts/transit", &json!({"type": "transit"}));
    bao.call("POST", TRANSIT_KEY, &json!({}));
    let policy = std::fs::read_to_string(pages::path("deploy/kms/policy.hcl")).expect("the policy");
    bao.call("PUT", "/v1/sys/policies/acl/kms", &json!({"policy": policy}));
    bao.call("POST", "/v1/auth/token/create", &json!({"id": "plugin", "policies": ["kms"]}));
    bao
}

fn fill(cluster: &Cluster, collection: &str) {
    for index in 0..OLD_SECRETS {
        cluster.create(collection, &format!("old-{index}"));
    }
}

/// Waits until the manager reports a key ID that contains `name` as unneeded, and returns what `keys status` prints.
fn await_unneeded(cluster: &Cluster, name: &str) -> String {
    cluster.status("an unneeded key ID", |status| {
        let mut keys = status["kms"]["keys"].as_array().into_iter().flatten();
        let is_unneeded =
            keys.any(|key| key["usage"] == "Unneeded" && key["keyId"].to_string().contains(name));
        is_unneeded && status["phase"] == "Idle"
    });
    cluster.keys("status --wait", 0)
}

/// Counts the Secrets in etcd whose envelope contains this key ID.
fn stored_under(cluster: &Cluster, key_id: &str) -> usize {
    let stored = cluster.etcd.ctl(&["get", "--prefix", "/registry/secrets/"]);
    let stored = String::from_utf8_lossy(&stored);
    stored.split("k8s:enc:kms:v2:shared:").filter(|value| value.contains(key_id)).count()
}

/// Runs `work` while both servers create Secrets. Returns how many they have created.
fn under_writes(cluster: &Cluster, work: impl FnOnce() + Send) -> usize {
    std::thread::scope(|scope| {
        let worker = scope.spawn(work);
        let mut written = 0;
        while !worker.is_finished() {
            cluster.create_through(written % 2, SECRETS, &format!("new-{written}"));
            written += 1;
            std::thread::sleep(Duration::from_millis(500));
        }
        worker.join().expect("finished work");
        written
    })
}

/// Restarts the servers, and asserts that each lists `count` Secrets. Only a new server shows what the KMS can still
/// decrypt, because a running one caches its data keys.
fn assert_readable_after_restart(cluster: &mut Cluster, count: usize) {
    let audit = cluster.coffer(&format!("audit --etcd-servers={} --config=n0.conf", cluster.etcd.url()));
    assert!(audit.code == 0 && audit.stdout.contains("Clean"), "{}{}", audit.stdout, audit.stderr);

    cluster.restart_servers();
    for server in 0..cluster.agents.len() {
        let list = cluster.send(server, "GET", SECRETS, &Value::Null).expect("a list");
        assert_eq!(list["items"].as_array().map(Vec::len), Some(count));
    }
}

/// Returns the server's samples with the time of its last `Status` call to the plugin. There is one for each key ID.
fn last_poll(cluster: &Cluster, server: usize) -> Vec<String> {
    let metrics = cluster.text(server, "/metrics");
    metrics.lines().filter(|line| line.contains("key_id_hash_status_last")).map(String::from).collect()
}

#[test]
fn a_new_key_id_is_migrated_and_the_file_stays_as_it_is() {
    let plugin = Plugin::independent("key-one");
    let mut cluster = start(&[&plugin]);
    fill(&cluster, SECRETS);

    cluster.keys("init --no-escrow", 0);
    assert!(cluster.condition("KMSInUse")["message"].to_string().contains("--follow-kms"));
    assert!(cluster.keys(INIT, 0).contains("Leave the KMS and each node's encryption file as they are."));
    assert!(cluster.keys("status --wait", 0).contains("key-one"));
    assert!(cluster.keys("rotate", 1).contains("rotate the key in the KMS"));

    // A restart is quicker than the server's next call of its plugin.
    plugin.set_keys("key-two key-one");
    cluster.restart_servers();
    let shown = await_unneeded(&cluster, "key-one");
    assert!(shown.contains("No live value needs key-one. Earlier backups of etcd may."), "{shown}");
    assert_eq!([stored_under(&cluster, "key-one"), stored_under(&cluster, "key-two")], [0, OLD_SECRETS]);
    assert!(cluster.keys("history", 0).contains("key-two"));
    assert_eq!(std::fs::read_to_string(cluster.path("n0.conf")).expect("a file"), plugin.configuration());
}

/// Waits until the manager exports this sample.
fn await_metric(cluster: &Cluster, sample: &str) {
    let log = cluster.managers[0].log();
    let url = log.rsplit("metrics at ").next().and_then(|rest| rest.lines().next()).expect("an address");
    until(sample, || {
        request(url, "GET", "/metrics", &[], "").filter(|response| response.body.contains(sample))
    });
}

/// The flags with which an administrator selects both sites.
fn sites(active: &Cluster, standby: &Cluster) -> String {
    format!(
        "--assume-same-keys --source-etcd-servers={} --target-etcd-servers={} --source-kubeconfig={}",
        active.etcd.url(),
        standby.etcd.url(),
        active.path("admin0").display()
    )
}

/// Pairs the sites, and returns the replicator and its command. It has the chart's arguments for only the required
/// values, and only the documented permissions.
fn pair(active: &Cluster, standby: &Cluster) -> (Process, String) {
    let roles = std::fs::read_to_string(pages::path("deploy/sync/rbac.yaml")).expect("the roles");
    for site in [active, standby] {
        site.kubectl().apply(&roles);
    }
    let objects = chart::render(&format!(
        "--set=sync.create=true,sync.source.servers={{{}}},sync.target.servers={{{}}} \
         --set=sync.extraArgs.assume-same-keys=true,sync.sourceKubeconfigSecretName=active",
        active.etcd.url(),
        standby.etcd.url()
    ));
    let mut arguments = chart::arguments(chart::find(&objects, "Deployment", "coffer-sync"));
    arguments.retain(|argument| !argument.starts_with("--listen"));
    let source = active.path("coffer-sync0").display().to_string();
    let run =
        arguments.join(" ").replace("/etc/coffer/source/kubeconfig", &source) + " --kubeconfig=coffer-sync0";

    let mut pairing = standby.start_command("pair", &format!("sync pair {}", sites(active, standby)));
    until("the marker", || {
        (pairing.log().contains("coffer sync run") || pairing.ended().is_some()).then_some(())
    });
    let replicator = standby.start_command("replicator", &run);
    assert_eq!(pairing.wait(), 0, "{}", pairing.log());
    (replicator, run)
}

/// CI follows one new key ID on a real server. The unit tests of keys have the rules for two servers and a pair.
mod long {
    use super::*;

    #[test]
    fn a_sealed_kms_fails_every_view_and_no_secret_is_blamed() {
        let bao = start_transit();
        let mut plugin = Plugin::transit(&bao, "plugin");
        let mut cluster = start(&[&plugin]);
        fill(&cluster, SECRETS);
        cluster.keys(INIT, 0);
        cluster.keys("status --wait", 0);
        assert!(cluster.keys("doctor", 0).contains("Passed   KMS"));
        await_metric(&cluster, r#"coffer_keys_health{health="Healthy"} 1"#);

        plugin.process.kill();
        await_metric(&cluster, r#"coffer_keys_health{health="Failed"} 1"#);
        await_metric(&cluster, r#"coffer_keys_condition{type="KMSHealthy",reason="KMSUnavailable"} 0"#);
        assert!(cluster.keys("status", 1).contains("the KMS does not work on n0"));

        // A new server has no cached data key.
        if let Some(server) = cluster.servers.first_mut() {
            server.restart();
            let (code, message) =
                cluster.send(0, "GET", &format!("{SECRETS}/old-0"), &Value::Null).expect_err("no key");
            assert!(code == 500 && message.contains("KMS") && !message.contains("delete"), "{message}");
        }
        plugin.restart();
        until("the recovery", || (cluster.coffer("keys status").code == 0).then_some(()));
        assert_eq!(cluster.get(SECRETS)["items"].as_array().map(Vec::len), Some(OLD_SECRETS));

        // Without the manager and the agent, the stored status stays healthy.
        cluster.agents.clear();
        cluster.kill_managers();
        assert_eq!(bao.call("PUT", "/v1/sys/seal", &json!({})).status, 204);
        until("the status", || (cluster.coffer("keys status").code == 1).then_some(()));
        assert!(cluster.keys("status", 1).contains("KMSUnavailable"));
        assert!(cluster.keys("doctor", 1).contains("Failed   KMS"));
        if !is_full() {
            let audit = cluster.coffer("audit --api-server");
            assert!(audit.code == 3 && audit.stderr.contains("sealed"), "{audit:?}");
        }
    }

    #[test]
    fn a_standby_that_lacks_the_new_key_stops_the_migration_before_its_first_write() {
        const SHOP: &str = "/api/v1/namespaces/shop/secrets";
        let [active_plugin, standby_plugin] =
            [Plugin::independent("key-one"), Plugin::independent("key-one")];
        let active = start(&[&active_plugin]);
        let mut standby = start(&[&standby_plugin]);
        active
            .send(0, "POST", "/api/v1/namespaces", &json!({"metadata": {"name": "shop"}}))
            .expect("created");
        fill(&active, SHOP);
        active.create(SECRETS, "in-default");
        standby.create(super::super::SYSTEM_SECRETS, "local");
        standby.kill_managers();

        let (mut replicator, run) = pair(&active, &standby);
        standby.managers.push(standby.manager(""));
        for site in [&active, &standby] {
            site.keys(INIT, 0);
        }

        active.status("the Standby's report", |status| status["kms"]["keys"][0]["onStandby"] == true);

        // A client writes under the new key before the manager has noticed it.
        active_plugin.set_keys("key-two key-one");
        let mut count = 0;
        until("a write under the new key", || {
            count += 1;
            let change = json!({"stringData": {"count": count.to_string()}});
            active.send(0, "PATCH", &format!("{SHOP}/old-0"), &change).expect("changed");
            let stored = active.etcd.value("/registry/secrets/shop/old-0");
            String::from_utf8_lossy(&stored).contains("key-two").then_some(())
        });

        active.status("the hold", |status| status["message"].to_string().contains("nothing is migrated"));
        assert!(active.keys("status", 1).contains("StandbyNotReady"));
        assert!(active.keys("migrate", 1).contains("nothing was migrated"));
        assert_eq!([stored_under(&active, "key-one"), stored_under(&active, "key-two")], [OLD_SECRETS, 2]);
        standby.condition("SecretsUnreadable");
        assert!(standby.keys("status", 1).contains("KMS"));

        // The Standby keeps the value that it can read, also when another replicator takes over.
        for name in ["second", "third"] {
            until("the held value", || replicator.log().contains("holding back").then_some(()));
            assert_eq!(standby.get(SHOP)["items"].as_array().map(Vec::len), Some(OLD_SECRETS));
            standby.get(&format!("{SECRETS}/in-default"));
            replicator.terminate();
            replicator.wait();
            replicator = standby.start_command(name, &run);
        }
        assert!(
            standby.coffer("sync explain /registry/secrets/coffer/db").stdout.contains("is not replicated")
        );
        let failover = format!("sync failover {}", sites(&active, &standby));
        let refused = standby.coffer(&failover);
        assert!(refused.code == 1 && refused.stderr.contains("key-two"), "{refused:?}");

        standby_plugin.set_keys("key-two key-one");
        let shown = await_unneeded(&active, "key-one");
        assert!(shown.contains("No live value on either site needs key-one."), "{shown}");
        assert_eq!([stored_under(&active, "key-one"), stored_under(&standby, "key-one")], [0, 0]);

        assert_eq!(
            standby.get(&format!("{SHOP}/old-0"))["data"],
            active.get(&format!("{SHOP}/old-0"))["data"]
        );

        active.keys("migrate", 0);

        // A manager exits when its site's role changes.
        let mut promotion = standby.start_command("failover", &failover);
        until("the promotion", || standby.managers[0].ended().or(promotion.ended()));
        standby.kill_managers();
        standby.managers.push(standby.manager(""));
        assert_eq!(promotion.wait(), 0, "{}", promotion.log());

        drop(replicator);
        standby_plugin.set_keys("key-two");
        standby.restart_servers();
        let all = standby.get("/api/v1/secrets");
        assert_eq!(all["items"].as_array().map(Vec::len), Some(OLD_SECRETS + 3));
    }

    #[test]
    fn a_standby_is_not_promoted_while_the_plugin_of_another_of_its_servers_is_down() {
        let [shared, mut second] = [Plugin::independent("key-one"), Plugin::independent("key-one")];
        let active = start(&[&shared]);
        let mut standby = start(&[&shared, &second]);
        active.create(SECRETS, "db");
        standby.kill_managers();
        let _replicator = pair(&active, &standby);
        standby.managers.push(standby.manager(""));
        standby.keys(INIT, 0);

        second.process.kill();
        standby.condition("KMSUnavailable");
        let refused = standby.coffer(&format!("sync failover {}", sites(&active, &standby)));
        assert!(refused.code == 1 && refused.stderr.contains("KMS does not work"), "{refused:?}");
    }

    #[test]
    fn two_servers_follow_an_independent_plugin_a_minute_apart() {
        let plugins = [Plugin::independent("key-one"), Plugin::independent("key-one")];
        let mut cluster = start(&[&plugins[0], &plugins[1]]);
        fill(&cluster, SECRETS);
        cluster.keys(INIT, 0);
        cluster.keys("status --wait", 0);

        let written = under_writes(&cluster, || {
            plugins[1].set_keys("key-one key-two");
            plugins[0].set_keys("key-two key-one");
            cluster.status("the first server", |status| status["phase"] == "Promoting");
            std::thread::sleep(Duration::from_secs(60));
            let old = cluster.etcd.value("/registry/secrets/default/old-0");
            assert!(String::from_utf8_lossy(&old).contains("key-one"), "the migration has begun too early");

            plugins[1].set_keys("key-two key-one");
            await_unneeded(&cluster, "key-one");
        });

        assert_eq!(stored_under(&cluster, "key-one"), 0);
        plugins.iter().for_each(|plugin| plugin.set_keys("key-two"));
        assert_readable_after_restart(&mut cluster, OLD_SECRETS + written);
    }

    #[test]
    #[expect(clippy::print_stderr, reason = "the conformance task shows these figures")]
    fn two_servers_follow_one_rotation_in_openbao_without_a_command() {
        let bao = start_transit();
        let plugins = [Plugin::transit(&bao, "plugin"), Plugin::transit(&bao, "plugin")];
        let mut cluster = start(&[&plugins[0], &plugins[1]]);
        fill(&cluster, SECRETS);
        cluster.keys(INIT, 0);
        cluster.keys("status --wait", 0);

        let written = under_writes(&cluster, || {
            // Waits until the second server has just called its plugin, which it does again in a minute. A readiness probe
            // makes the first server call its plugin sooner.
            let before = last_poll(&cluster, 1);
            while last_poll(&cluster, 1) == before {
                std::thread::sleep(Duration::from_secs(2));
            }
            assert_eq!(bao.call("POST", &format!("{TRANSIT_KEY}/rotate"), &json!({})).status, 200);
            let rotated = Instant::now();

            until("the first server", || {
                cluster.text(0, "/readyz");
                (before.len() < last_poll(&cluster, 0).len()).then_some(())
            });
            eprintln!("the first server has the new key ID after {:?}", rotated.elapsed());
            until("the second server", || (before.len() < last_poll(&cluster, 1).len()).then_some(()));
            eprintln!("the second server has it after {:?}", rotated.elapsed());

            let shown = await_unneeded(&cluster, "transit/kubernetes/v1/");
            eprintln!("the old one is unneeded after {:?}\n{shown}", rotated.elapsed());
        });

        let raised =
            bao.call("POST", &format!("{TRANSIT_KEY}/config"), &json!({"min_decryption_version": 2}));
        assert_eq!(raised.status, 200);
        assert_readable_after_restart(&mut cluster, OLD_SECRETS + written);
    }
}
