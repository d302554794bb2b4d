//! Reloads of the encryption configuration: how a change is detected, checked, put into use and reported.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use coffer_config::encryption::reload::content_hash;
use coffer_config::encryption::{Reload, Transformers};
use coffer_kms_plugin::BackendError;
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_server::encryption::{ConfigFile, Encryption, Loader, LoaderParts, OnDisk, Reloader, SETTLE, Vet};
use coffer_sim::SimClock;
use coffer_sim::random::SeededRandom;
use coffer_store::embedded::{Embedded, EmbeddedOptions};
use coffer_store::kv::{Kv, RangeRequest};
use coffer_store::{Storage, StorageConfig};
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;

use crate::kms::{Fixture, RunningPlugin};
use crate::support::{Client, Log, define, secured_on, secured_over};

/// The storage key to which a test's ciphertext is bound.
const CONTEXT: &[u8] = b"/registry/secrets/default/s1";
const RELOADS: &str = "apiserver_encryption_config_controller_automatic_reloads_total";

/// Returns a key of 32 equal bytes, in base64.
fn key(byte: u8) -> String {
    STANDARD.encode([byte; 32])
}

/// Builds a configuration for Secrets from a comma-separated list of providers.
fn config(providers: &str) -> String {
    format!(
        "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n\
         - resources: [secrets]\n  providers: [{providers}]\n"
    )
}

/// Builds an `aesgcm` provider. Each key is given as its name and the byte that it repeats.
fn gcm(keys: &[(&str, u8)]) -> String {
    let keys: Vec<String> =
        keys.iter().map(|(name, byte)| format!("{{name: {name}, secret: {}}}", key(*byte))).collect();
    format!("{{aesgcm: {{keys: [{}]}}}}", keys.join(","))
}

/// Builds a KMS v2 provider whose socket does not exist.
fn absent_plugin(name: &str, timeout: &str) -> String {
    format!("{{kms: {{apiVersion: v2, name: {name}, endpoint: 'unix:///nobody.sock', timeout: {timeout}}}}}")
}

/// A configuration file in memory, which counts its reads. Its content is an error if it cannot be read.
struct MemoryFile {
    content: Mutex<Result<String, String>>,
    changed: Notify,
    reads: AtomicUsize,
}

#[async_trait]
impl ConfigFile for MemoryFile {
    async fn read(&self) -> Result<SecretBytes, String> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        self.content.lock().clone().map(|text| SecretBytes::new(text.into_bytes()))
    }

    async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// A running [`Reloader`] with a file in memory and a simulated clock.
struct Harness {
    clock: SimClock,
    file: Arc<MemoryFile>,
    encryption: Arc<Encryption>,
    metrics: Arc<Registry>,
    /// The transformers that reloads have installed, in order.
    swapped: Arc<Mutex<Vec<Arc<Transformers>>>>,
    running: tokio::task::JoinHandle<()>,
}

impl Harness {
    async fn start(reload: Reload, text: &str) -> Self {
        Self::start_with(reload, text, None, |_| {}).await
    }

    /// Loads `text` and starts the reloader. `vet` is its final check of new transformers, and `swap` installs them.
    async fn start_with(
        reload: Reload,
        text: &str,
        vet: Option<Vet>,
        swap: impl Fn(Arc<Transformers>) + Send + Sync + 'static,
    ) -> Self {
        let clock = SimClock::new(Timestamp::from_second(1_700_000_000).expect("in range"));
        let metrics = Arc::<Registry>::default();
        let loader = Loader::new(LoaderParts {
            file: "encryption.yaml".to_owned(),
            reload,
            clock: Arc::new(clock.clone()),
            random: SeededRandom::of_test(),
            metrics: metrics.clone(),
            allow_kms_v1: true,
        });

        // The first probe of an absent plugin ends only at its timeout, so advance the clock during the load.
        let loaded = {
            let loading = loader.load(text.as_bytes());
            tokio::pin!(loading);
            loop {
                tokio::select! {
                    biased;
                    loaded = &mut loading => break loaded.expect("a configuration"),
                    () = tokio::time::sleep(Duration::from_millis(1)) => clock.advance(Duration::from_millis(100)),
                }
            }
        };

        let encryption = Encryption::start(&loader, loaded);
        let file = Arc::new(MemoryFile {
            content: Mutex::new(Ok(text.to_owned())),
            changed: Notify::new(),
            reads: AtomicUsize::new(0),
        });
        let swapped = Arc::<Mutex<Vec<Arc<Transformers>>>>::default();
        let seen = swapped.clone();
        let reloader = Reloader {
            loader,
            file: file.clone(),
            encryption: encryption.clone(),
            swap: Box::new(move |transformers| {
                swap(transformers.clone());
                seen.lock().push(transformers);
            }),
            vet,
        };
        let running = tokio::spawn(reloader.run());
        let harness = Self { clock, file, encryption, metrics, swapped, running };

        // The reloader reads the file at once, and then waits for a change or the next poll.
        harness.settled(1).await;
        harness
    }

    /// Waits, without advancing the clock, until the file has been read `reads` times and the reloader sleeps again.
    async fn settled(&self, reads: usize) {
        for _ in 0..10_000 {
            if self.file.reads.load(Ordering::SeqCst) == reads && self.clock.next_wake().is_some() {
                // Give the reloader a moment to finish handling that read.
                tokio::time::sleep(Duration::from_millis(2)).await;
                return;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("{} reads", self.file.reads.load(Ordering::SeqCst));
    }

    /// Advances the clock in small steps until `reached` is true. `what` names the condition in the panic.
    async fn until(&self, what: &str, reached: impl Fn(&Self) -> bool) {
        for _ in 0..20_000 {
            if reached(self) {
                return;
            }
            self.clock.advance(Duration::from_millis(50));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        panic!("never {what}: {:?}", self.encryption.on_disk());
    }

    /// Replaces the file's content, or makes reads fail, and notifies the reloader.
    fn write(&self, content: Result<&str, &str>) {
        *self.file.content.lock() = content.map(str::to_owned).map_err(str::to_owned);
        self.file.changed.notify_one();
    }

    /// Returns the metric that counts the reloads with this `status`.
    fn reloads(&self, status: &str) -> u32 {
        let line = format!("{RELOADS}{{status=\"{status}\",apiserver_id_hash=\"\"}} ");
        let text = self.metrics.render();
        text.lines()
            .find_map(|found| found.strip_prefix(&line))
            .map_or(0, |count| count.parse().expect("a number"))
    }

    /// Whether the metrics have exactly this line.
    fn has_metric(&self, line: &str) -> bool {
        self.metrics.render().lines().any(|found| found == line)
    }

    /// Whether `text` is the configuration in use. It also asserts that the metrics agree.
    fn in_use(&self, text: &str) -> bool {
        let hash = content_hash(text.as_bytes());
        let metric = format!(
            "apiserver_encryption_config_controller_last_config_info{{apiserver_id_hash=\"\",hash=\"{hash}\"}} 1"
        );
        let used = self.encryption.current().hash() == hash;
        assert_eq!(used, self.has_metric(&metric), "the metric names the configuration in use");
        used
    }

    /// The note that the check `encryption-config` shows after its `ok` in `/readyz?verbose`.
    fn detail(&self) -> Option<String> {
        let checks = self.encryption.health_checks();
        let check = checks.iter().find(|check| check.name() == "encryption-config").expect("is there");
        check.detail()
    }
}

impl Drop for Harness {
    fn drop(&mut self) {
        self.running.abort();
    }
}

/// Starts to capture the log, after running the expected log statements once, as [`Log::start`] requires.
async fn log() -> Log {
    for reload in [Reload::Automatic, Reload::Never] {
        let harness = Harness::start(reload, &config(&gcm(&[("one", 1)]))).await;
        harness.write(Ok(""));
        harness.until("reported", |harness| harness.detail().is_some()).await;
    }
    Log::start()
}

/// Upstream's TestController: an unusable file leaves the configuration unchanged, and is counted and reported.
#[tokio::test]
async fn test_controller() {
    let log = log().await;
    let good = config(&gcm(&[("one", 1)]));
    let next = config(&gcm(&[("two", 2), ("one", 1)]));
    let masked = good.replace("[secrets]", "['*.*']") + &good[good.find("- resources").expect("a rule")..];
    let cases: [(&str, Result<&str, &str>, &str); 9] = [
        ("empty", Ok(""), "is empty"),
        ("half-written", Ok(&next[..next.len() / 2]), "error decoding"),
        ("half of a key", Ok(&next.replace(&key(2), &key(2)[..20])), "secret is not of the expected length"),
        ("no text", Ok("\u{0}\u{1}\u{2}"), "error decoding"),
        ("another kind", Ok("apiVersion: v1\nkind: Secret\n"), "no kind \"Secret\" is registered"),
        ("no provider", Ok(&config("{}")), "provider does not contain any of the expected providers"),
        (
            "two in one",
            Ok(&config(&format!("{{identity: {{}}, {}", &gcm(&[("x", 3)])[1..]))),
            "more than one provider",
        ),
        ("masked", Ok(&masked), "is masked by earlier rule"),
        (
            "gone",
            Err("No such file or directory (os error 2)"),
            "error reading encryption provider configuration file",
        ),
    ];

    for (name, content, why) in cases {
        let harness = Harness::start(Reload::Automatic, &good).await;
        harness.write(content);
        harness.until(name, |harness| 2 <= harness.reloads("failure")).await;
        assert!(harness.in_use(&good) && harness.swapped.lock().is_empty(), "{name}");
        let OnDisk::Other { why: reported } = harness.encryption.on_disk() else {
            panic!("{name} is not reported")
        };
        assert!(reported.contains(why), "{name}: {reported}");
        assert!(harness.has_metric("coffer_encryption_config_file_differs 1"), "{name}");
        let detail = Some("the file is not the configuration that is in use".to_owned());
        assert_eq!(harness.detail(), detail, "{name}");

        // A valid file is used after a failure.
        harness.write(Ok(&next));
        harness.until("used", |harness| harness.reloads("success") == 1).await;
        assert!(harness.in_use(&next) && harness.swapped.lock().len() == 1, "{name}");
        harness.until("reported", |harness| harness.encryption.on_disk() == OnDisk::InUse).await;
        assert!(
            harness.has_metric("coffer_encryption_config_file_differs 0") && harness.detail().is_none(),
            "{name}"
        );
    }

    let text = log.text();
    assert!(text.contains("error processing encryption config file"), "{text}");
    for byte in 1..=3 {
        for secret in [&key(byte)[..], &key(byte)[..20]] {
            assert!(!text.contains(secret), "a key is logged");
        }
    }
}

#[tokio::test]
async fn the_same_failure_is_logged_once_and_counted_each_time() {
    let log = log().await;
    let harness = Harness::start(Reload::Automatic, &config(&gcm(&[("one", 1)]))).await;
    harness.write(Ok(""));
    harness.until("failed often", |harness| 12 <= harness.reloads("failure")).await;
    let errors = log.lines().iter().filter(|line| line["level"] == "ERROR").count();
    assert_eq!(errors, 1, "{}", log.text());
}

/// Upstream's case "when same valid config is provided previous config shouldn't be changed".
#[tokio::test]
async fn the_same_content_changes_nothing() {
    let text = config(&gcm(&[("one", 1)]));
    let harness = Harness::start(Reload::Automatic, &text).await;
    let before = harness.encryption.current();
    harness.write(Ok(&text));
    harness.until("read", |harness| harness.file.reads.load(Ordering::SeqCst) == 2).await;

    // A later failure proves that the reloader has finished with the unchanged content.
    harness.write(Err("gone"));
    harness.until("failed", |harness| 1 <= harness.reloads("failure")).await;
    assert_eq!(harness.reloads("success"), 0);
    assert!(Arc::ptr_eq(&before, &harness.encryption.current()) && harness.swapped.lock().is_empty());
}

/// A change with a notification is read after a short delay. One without, as happens to a file that is a mount of its
/// own, is read within a minute.
#[tokio::test]
async fn changes_are_seen_at_once_or_within_a_minute() {
    let harness = Harness::start(Reload::Automatic, &config(&gcm(&[("one", 1)]))).await;
    let start = harness.clock.monotonic();
    assert_eq!(harness.clock.next_wake(), Some(start + Duration::from_secs(60)));

    let silent = config(&gcm(&[("two", 2)]));
    *harness.file.content.lock() = Ok(silent.clone());
    harness.clock.advance(Duration::from_millis(59_999));
    harness.settled(1).await;
    assert!(!harness.in_use(&silent));
    harness.clock.advance(Duration::from_millis(1));
    harness.settled(2).await;
    for _ in 0..10_000 {
        if harness.in_use(&silent) {
            break;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    assert!(harness.in_use(&silent));
    harness.settled(2).await;

    let notified = config(&gcm(&[("three", 3)]));
    let before = harness.clock.monotonic();
    harness.write(Ok(&notified));
    harness.until("used", |harness| harness.reloads("success") == 2).await;
    assert!(harness.in_use(&notified));

    // The bound is generous for a busy machine, but well below the interval of the poll.
    assert!(harness.clock.monotonic() - before < SETTLE + Duration::from_secs(30));
}

/// Upstream's case "when transformer's health check fails previous config shouldn't be changed".
#[tokio::test]
async fn plugins_that_stay_unhealthy_keep_the_old_configuration() {
    let good = config(&gcm(&[("one", 1)]));
    let harness = Harness::start(Reload::Automatic, &good).await;
    let before = harness.clock.monotonic();
    harness.write(Ok(&config(&format!("{}, {}", absent_plugin("p", "1s"), gcm(&[("one", 1)])))));
    harness.until("failed", |harness| 1 <= harness.reloads("failure")).await;
    assert!(Duration::from_secs(10) <= harness.clock.monotonic() - before, "asked until the limit");
    assert!(harness.in_use(&good) && harness.swapped.lock().is_empty());
    let OnDisk::Other { why } = harness.encryption.on_disk() else { panic!("not reported") };
    let expected = "health check for new transformers failed, polling error context deadline exceeded: \
                    kms-provider-0: ";
    assert!(why.starts_with(expected), "{why}");

    // The health check covers the plugins of the configuration in use, which has none.
    let checks = harness.encryption.health_checks();
    let names: Vec<&str> = checks.iter().map(|check| check.name()).collect();
    assert_eq!(
        names,
        [
            "kms-providers",
            "poststarthook/start-encryption-provider-config-automatic-reload",
            "encryption-config"
        ]
    );
    assert_eq!(checks[0].check().await, Ok(()));
}

/// Upstream's TestKMSHealthzWithReload: the health check covers the plugins in use. A configuration whose plugin starts
/// late is put into use without another change of the file.
#[tokio::test(flavor = "multi_thread")]
async fn test_kms_healthz_with_reload() {
    let plugin = Fixture::new();
    let local = config(&gcm(&[("one", 1)]));
    let harness = Harness::start(Reload::Automatic, &local).await;
    let socket = plugin.socket().display().to_string();
    let next = config(&format!(
        "{}, {}",
        absent_plugin("prov", "2s").replace("/nobody.sock", &socket),
        gcm(&[("one", 1)])
    ));
    harness.write(Ok(&next));
    harness.until("failed", |harness| 1 <= harness.reloads("failure")).await;
    assert!(harness.in_use(&local));

    let running = RunningPlugin::start(&plugin.socket(), &plugin.backend);
    harness.until("used", |harness| harness.reloads("success") == 1).await;
    assert!(harness.in_use(&next));
    let stored = harness.encryption.current().transformers().transformer_for("", "secrets");
    let stored = stored.to_storage(b"value", CONTEXT).expect("written");
    assert!(stored.starts_with(b"k8s:enc:kms:v2:prov:"));

    let checks = harness.encryption.health_checks();
    assert_eq!((checks[0].name(), checks[0].check().await), ("kms-providers", Ok(())));
    *plugin.backend.failure.lock() = Some(BackendError::Unavailable("no".to_owned()));

    // The result of a probe is cached for 20 s.
    harness.clock.advance(Duration::from_secs(21));
    let error = checks[0].check().await.expect_err("is unwell");
    assert!(error.starts_with("kms-provider-0: "), "{error}");
    running.end().await;
}

/// A read that began before a reload keeps its keys. The old plugins are closed after twice the sum of their timeouts.
#[tokio::test]
async fn the_old_configuration_is_closed_after_its_grace() {
    let old = config(&format!("{}, {}", gcm(&[("one", 1)]), absent_plugin("p", "13s")));
    let harness = Harness::start(Reload::Automatic, &old).await;
    let kept = Arc::downgrade(&harness.encryption.current());
    let in_flight = harness.encryption.current().transformers().transformer_for("", "secrets");
    let stored = in_flight.to_storage(b"value", CONTEXT).expect("written");

    harness.write(Ok(&config(&gcm(&[("two", 2)]))));
    harness.until("used", |harness| harness.reloads("success") == 1).await;
    let swapped = harness.clock.monotonic();
    let new = harness.encryption.current().transformers().transformer_for("", "secrets");
    assert!(new.from_storage(&stored, CONTEXT).is_err());
    assert_eq!(in_flight.from_storage(&stored, CONTEXT).expect("read").bytes.expose(), b"value");

    assert!(kept.upgrade().is_some());
    harness.until("closed", |_| kept.upgrade().is_none()).await;
    let grace = harness.clock.monotonic() - swapped;

    // The grace period is 26 s, and the test measures it only to within some steps of the clock.
    assert!(Duration::from_secs(25) < grace && grace < Duration::from_secs(40), "{grace:?}");

    // A reader that still holds the old transformer can use it even then.
    assert_eq!(in_flight.from_storage(&stored, CONTEXT).expect("read").bytes.expose(), b"value");
}

/// Upstream's TestKMSMaxTimeout, and the periods of TestEncryptionProviderConfigCorrect.
#[tokio::test]
async fn test_kms_max_timeout() {
    use coffer_config::encryption::KmsPlugins as _;
    use coffer_server::kms::{PluginMetrics, PluginParts, Plugins};

    // Each case has the timeouts of the v1 plugins, those of the v2 plugins, and the grace period that follows.
    for (v1, v2, seconds) in [
        (&["10s"][..], &["3s"][..], 46),
        (&["3s"], &["10s"], 32),
        (&["5s"], &["3s"], 26),
        (&["2s"], &["3s"], 14),
        (&["7s"], &["3s"], 34),
        (&["3s", "6s"], &["3s"], 42),
        (&[], &["3s"], 6),
        (&["3s"], &[], 12),
        (&[], &[], 0),
    ] {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let mut plugins = Plugins::new(PluginParts {
            metrics: PluginMetrics::new(&Registry::default(), clock.clone()),
            clock,
            random: SeededRandom::of_test(),
            allow_v1: true,
        })
        .expect("a thread");
        for (version, timeouts) in [("v1", v1), ("v2", v2)] {
            for timeout in timeouts {
                let nanoseconds =
                    timeout.trim_end_matches('s').parse::<i64>().expect("seconds") * 1_000_000_000;
                let kms = coffer_config::encryption::Kms {
                    api_version: version.to_owned(),
                    name: "p".to_owned(),
                    cache_size: Some(10),
                    endpoint: "unix:///nobody.sock".to_owned(),
                    timeout: nanoseconds,
                };
                plugins.connect(&kms).expect("connected when it is needed");
            }
        }
        assert_eq!(plugins.close_grace_period(), Duration::from_secs(seconds), "{v1:?} {v2:?}");
    }
}

/// Without automatic reload, a changed file means that the key on disk is not the key in use, which must be reported.
#[tokio::test]
async fn a_changed_file_is_reported_when_it_is_not_reloaded() {
    let log = log().await;
    let text = config(&gcm(&[("key1", 1)]));
    let harness = Harness::start(Reload::Never, &text).await;
    assert_eq!((harness.detail(), harness.encryption.on_disk()), (None, OnDisk::InUse));
    let is_key_in_use = |harness: &Harness, byte: u8| {
        let check = coffer_crypto::check_value::key_check_value(
            &[byte; 32],
            coffer_crypto::check_value::KeyIdentity { group: "", dimension: "", revision: 0 },
        );
        let check = check.expect("short names");
        harness.has_metric(&format!(
            "coffer_encryption_key_info{{provider=\"aesgcm\",key=\"key1\",check_value=\"{check}\"}} 1"
        ))
    };
    assert!(is_key_in_use(&harness, 1));

    harness.write(Ok(&config(&gcm(&[("key1", 2)]))));
    harness.until("reported", |harness| harness.detail().is_some()).await;
    assert!(harness.in_use(&text) && is_key_in_use(&harness, 1) && !is_key_in_use(&harness, 2));
    assert!(harness.has_metric("coffer_encryption_config_file_differs 1"));
    let warnings = |log: &Log| log.lines().iter().filter(|line| line["level"] == "WARN").count();
    assert_eq!(warnings(&log), 1, "{}", log.text());

    // A missing file is a different problem, and gets a warning of its own.
    harness.write(Err("No such file or directory (os error 2)"));
    harness.until("reported", |_| warnings(&log) == 2).await;
    harness.write(Ok(&text));
    harness.until("matching", |harness| harness.detail().is_none()).await;
    assert!(harness.has_metric("coffer_encryption_config_file_differs 0"));
    assert_eq!((harness.reloads("success"), harness.reloads("failure")), (0, 0));
    assert!(harness.swapped.lock().is_empty() && !log.text().contains(&key(2)));
}

/// The owner of the store can reject a configuration whose keys do not decrypt the stored objects.
#[tokio::test]
async fn a_configuration_that_is_vetoed_is_not_used() {
    let vet: Vet = Box::new(|transformers| {
        let stored = transformers.transformer_for("", "secrets").to_storage(b"x", CONTEXT).expect("written");
        let ours = stored.starts_with(b"k8s:enc:aesgcm:v1:one:");
        Box::pin(async move { if ours { Ok(()) } else { Err("no key opens what is stored".to_owned()) } })
    });
    let text = config(&gcm(&[("one", 1)]));
    let harness = Harness::start_with(Reload::Automatic, &text, Some(vet), |_| {}).await;
    harness.write(Ok(&config(&gcm(&[("two", 2)]))));
    harness.until("failed", |harness| 1 <= harness.reloads("failure")).await;
    assert!(harness.in_use(&text) && harness.swapped.lock().is_empty());
    let next = config(&gcm(&[("one", 1), ("two", 2)]));
    harness.write(Ok(&next));
    harness.until("used", |harness| harness.in_use(&next)).await;
}

/// Returns the stored bytes of a Secret in `default`, as lossy UTF-8.
async fn raw(kv: &Arc<dyn Kv>, name: &str) -> String {
    let start = Bytes::from(format!("/registry/secrets/default/{name}"));
    let range = kv.range(RangeRequest { start, limit: 1, ..RangeRequest::default() }).await.expect("read");
    String::from_utf8_lossy(&range.items.first().expect("stored").value).into_owned()
}

/// The server runs through three key rotations. New objects are encrypted with the write key, and an update that
/// changes nothing re-encrypts an object that has an older key.
#[tokio::test]
async fn keys_are_rotated_without_a_restart() {
    const SECRETS: &str = "/api/v1/namespaces/default/secrets";
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let embedded = Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store");
    let kv: Arc<dyn Kv> = Arc::new(embedded);
    let text = config(&gcm(&[("key0", 10)]));

    // The reloader must exist before the storage, so it finds that through a shared slot.
    let storage_slot: Arc<Mutex<Option<Arc<Storage>>>> = Arc::default();
    let reloader_slot = storage_slot.clone();
    let by_resource = |transformers: Arc<Transformers>| {
        Box::new(move |group: &str, resource: &str| transformers.transformer_for(group, resource))
    };
    let harness = Harness::start_with(Reload::Automatic, &text, None, move |transformers| {
        reloader_slot.lock().as_ref().expect("a store").set_transformers(by_resource(transformers));
    })
    .await;
    let first = by_resource(harness.encryption.current().transformers());
    let storage = Storage::new(StorageConfig::single(kv.clone(), clock.clone(), "/registry", first));
    *storage_slot.lock() = Some(storage.clone());
    let api = secured_over(storage, clock, Vec::new(), None).await;
    let admin = Client::in_groups(&api, "admin", &["system:masters"]);

    let create = async |name: &str| {
        let answer = admin.post(SECRETS, &json!({"metadata": {"name": name}}).to_string()).await;
        assert_eq!(answer.code, 201, "{}", answer.text);
    };
    create("lasting").await;
    assert!(raw(&kv, "lasting").await.starts_with("k8s:enc:aesgcm:v1:key0:"));

    for rotation in 1..=3_u8 {
        let (old, new) = (format!("key{}", rotation - 1), format!("key{rotation}"));
        let (old_key, new_key) = ((&old[..], 9 + rotation), (&new[..], 10 + rotation));
        // A rotation adds the new key, makes it the write key, and removes the old one.
        let steps = [gcm(&[old_key, new_key]), gcm(&[new_key, old_key]), gcm(&[new_key])];
        for (step, providers) in steps.iter().enumerate() {
            let text = config(providers);
            harness.write(Ok(&text));
            harness.until("used", |harness| harness.in_use(&text)).await;
            let name = format!("s{rotation}-{step}");
            create(&name).await;
            let write_key = if step == 0 { &old } else { &new };
            assert!(raw(&kv, &name).await.starts_with(&format!("k8s:enc:aesgcm:v1:{write_key}:")), "{name}");
            if step == 1 {
                // Re-encrypt every Secret by writing it back unchanged.
                let list = admin.get(SECRETS).await.json();
                for secret in list["items"].as_array().expect("items") {
                    let name = secret["metadata"]["name"].as_str().expect("a name");
                    let answer = admin.put(&format!("{SECRETS}/{name}"), &secret.to_string()).await;
                    assert_eq!(answer.code, 200, "{}", answer.text);
                    let under = raw(&kv, name).await;
                    assert!(under.starts_with(&format!("k8s:enc:aesgcm:v1:{new}:")), "{name}");
                }
            }
            assert_eq!(admin.get(&format!("{SECRETS}/lasting")).await.code, 200);
        }
    }
    assert_eq!((harness.reloads("success"), harness.reloads("failure")), (9, 0));
}

/// Upstream's TestEncryptAll, TestEncryptAllWithWildcard and TestEncryptSupportedForAllResourceTypes: every stored
/// object, including the server's own, is encrypted by the first rule that matches it.
#[tokio::test]
async fn test_encrypt_all() {
    const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
    let rule = |name: &str, provider: &str| format!("- resources: ['{name}']\n  providers: [{provider}]\n");
    let text = [
        config("{identity: {}}").replace("[secrets]", "[configmaps]"),
        rule("*.example.com", &gcm(&[("group", 1)])),
        rule("*.*", &gcm(&[("all", 2)])),
    ];
    let harness = Harness::start(Reload::Automatic, &text.concat()).await;
    let transformers = harness.encryption.current().transformers();
    let by_resource =
        Box::new(move |group: &str, resource: &str| transformers.transformer_for(group, resource));
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let embedded = Embedded::in_memory(EmbeddedOptions::new(clock.clone())).await.expect("a store");
    let kv: Arc<dyn Kv> = Arc::new(embedded);
    let api = secured_on(kv.clone(), by_resource, clock, Vec::new()).await;
    let admin = Client::in_groups(&api, "admin", &["system:masters"]);

    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}}
            }]
        }
    });
    define(&admin, &definition, WIDGETS).await;
    for (url, mut object) in [
        (WIDGETS, json!({"apiVersion": "example.com/v1", "kind": "Widget"})),
        ("/api/v1/namespaces/default/configmaps", json!({})),
        ("/api/v1/namespaces/default/secrets", json!({})),
        ("/api/v1/namespaces/default/pods", json!({"spec": {"containers": [{"name": "c", "image": "i"}]}})),
    ] {
        object["metadata"] = json!({"name": "a"});
        let answer = admin.post(url, &object.to_string()).await;
        assert_eq!(answer.code, 201, "{}", answer.text);
    }

    let (start, end) = (Bytes::from("/registry/"), Bytes::from("/registry0"));
    let all = kv.range(RangeRequest { start, end, ..RangeRequest::default() }).await.expect("read");
    let mut seen = std::collections::BTreeSet::new();
    for item in &all.items {
        let path = String::from_utf8_lossy(&item.key);
        let prefix = match path.split('/').nth(2) {
            Some("configmaps") => "k8s\0",
            Some("example.com") => "k8s:enc:aesgcm:v1:group:",
            _ => "k8s:enc:aesgcm:v1:all:",
        };
        assert!(item.value.starts_with(prefix.as_bytes()), "{path}");
        seen.insert(prefix);
    }
    assert_eq!(seen.len(), 3);
}
