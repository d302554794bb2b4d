//! The KMS clients of both versions against plugins on Unix sockets: calls, timeouts, polling and health checks.

use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use coffer_config::encryption::{Reload, Transformers, parse};
use coffer_crypto::kms::wire::v1::{VersionRequest, VersionResponse};
use coffer_crypto::kms::{Annotations, EncryptedObject, KmsEncrypted, key_id_hash};
use coffer_kms_plugin::{Backend, BackendError, Socket, serve};
use coffer_runtime::clock::SystemClock;
use coffer_runtime::metrics::Registry;
use coffer_server::kms::{PluginMetrics, PluginParts, Plugins};
use coffer_sim::SimClock;
use coffer_sim::peers::until;
use coffer_sim::random::SeededRandom;
use coffer_types::SecretBytes;
use coffer_types::time::{Clock, Timestamp};
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

const KEY: &[u8] = b"/registry/secrets/default/s1";

/// A backend that "encrypts" by reversing the bytes, and counts its calls.
#[derive(Default)]
pub(crate) struct ReversingBackend {
    key_id: Mutex<String>,
    /// While this is set, every call fails with it.
    pub(crate) failure: Mutex<Option<BackendError>>,
    calls: AtomicUsize,
}

impl ReversingBackend {
    /// Counts a call, and fails if the test has set a failure.
    fn count_call(&self) -> Result<(), BackendError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        self.failure.lock().clone().map_or(Ok(()), Err)
    }
}

#[async_trait]
impl Backend for ReversingBackend {
    async fn current_key_id(&self) -> Result<String, BackendError> {
        self.count_call()?;
        Ok(self.key_id.lock().clone())
    }

    async fn encrypt(&self, plaintext: &SecretBytes) -> Result<KmsEncrypted, BackendError> {
        self.count_call()?;
        let ciphertext = plaintext.expose().iter().rev().copied().collect();
        let annotations = Annotations::from([("a.example.com".to_owned(), b"1".to_vec())]);
        Ok(KmsEncrypted { ciphertext, key_id: self.key_id.lock().clone(), annotations })
    }

    async fn decrypt(&self, encrypted: &KmsEncrypted) -> Result<SecretBytes, BackendError> {
        self.count_call()?;
        assert_eq!(encrypted.annotations["a.example.com"], b"1");
        Ok(SecretBytes::new(encrypted.ciphertext.iter().rev().copied().collect()))
    }
}

/// A KMS v2 plugin that serves on a socket until it is ended.
pub(crate) struct RunningPlugin {
    stop: CancellationToken,
    serving: JoinHandle<()>,
    _socket: Socket,
}

impl RunningPlugin {
    pub(crate) fn start(path: &Path, backend: &Arc<ReversingBackend>) -> Self {
        let (listener, socket) = Socket::bind(path).expect("can be bound");
        let stop = CancellationToken::new();
        let serving = tokio::spawn(serve(listener, backend.clone(), stop.clone()));
        Self { stop, serving, _socket: socket }
    }

    pub(crate) async fn end(self) {
        self.stop.cancel();
        self.serving.await.expect("ends");
    }
}

/// A socket path and a backend for a plugin, and the settings with which configurations for it are loaded.
pub(crate) struct Fixture {
    directory: tempfile::TempDir,
    pub(crate) backend: Arc<ReversingBackend>,
    metrics: Arc<Registry>,
    allow_v1: bool,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let backend = ReversingBackend { key_id: Mutex::new("1".to_owned()), ..ReversingBackend::default() };
        Self {
            directory: tempfile::tempdir().expect("a directory"),
            backend: Arc::new(backend),
            metrics: Arc::default(),
            allow_v1: true,
        }
    }

    pub(crate) fn socket(&self) -> PathBuf {
        self.directory.path().join("kms.sock")
    }

    /// Loads a configuration for Secrets with one KMS provider for each entry of `kms`, as a new server would. An entry
    /// has the provider's JSON members, in which `SOCKET` stands for this fixture's endpoint.
    fn load(&self, kms: &[&str]) -> Result<(Transformers, Arc<Plugins>), String> {
        self.load_at(Arc::new(SystemClock::new()), kms)
    }

    fn load_at(&self, clock: Arc<dyn Clock>, kms: &[&str]) -> Result<(Transformers, Arc<Plugins>), String> {
        let elements: Vec<String> = kms.iter().map(|kms| format!(r#"{{"kms":{{{kms}}}}}"#)).collect();
        let text = format!(
            r#"{{"apiVersion":"apiserver.config.k8s.io/v1","kind":"EncryptionConfiguration","resources":[{{"resources":["secrets"],"providers":[{}]}}]}}"#,
            elements.join(",")
        )
        .replace("SOCKET", &format!("unix://{}", self.socket().display()));
        let config = parse("test", text.as_bytes(), Reload::Never).map_err(|error| error.to_string())?;
        let mut plugins = Plugins::new(PluginParts {
            metrics: PluginMetrics::new(&self.metrics, clock.clone()),
            clock,
            random: SeededRandom::of_test(),
            allow_v1: self.allow_v1,
        })
        .expect("a thread can be started");
        let random = SeededRandom::of_test();
        let transformers =
            Transformers::build("test", &config, random, &mut plugins).map_err(|error| error.to_string())?;
        Ok((transformers, Arc::new(plugins)))
    }
}

const V1: &str = r#""apiVersion":"v1","name":"old","endpoint":"SOCKET","timeout":"60s""#;
const V2: &str = r#""apiVersion":"v2","name":"prov","endpoint":"SOCKET","timeout":"60s""#;

/// Probes every plugin once, as a server does at start. A v2 provider can write only after that.
async fn probe(plugins: &Arc<Plugins>) {
    let plugins = plugins.clone();
    tokio::task::spawn_blocking(move || plugins.ask_once()).await.expect("does not panic");
}

/// Runs the single health check that covers all v2 plugins.
async fn check(plugins: &Plugins) -> Result<(), String> {
    let checks = plugins.health_checks(false);
    assert_eq!(checks.len(), 1);
    assert_eq!((checks[0].name(), checks[0].live(), checks[0].ready_only()), ("kms-providers", false, false));
    checks[0].check().await
}

/// Upstream's TestGRPCService and TestKMSOperationsMetric. The blocking calls are made from async code.
#[tokio::test(flavor = "multi_thread")]
async fn test_grpc_service() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let (transformers, plugins) = fixture.load(&[V2]).expect("valid");
    probe(&plugins).await;
    check(&plugins).await.expect("healthy");
    let secrets = transformers.transformer_for("", "secrets");
    let stored = secrets.to_storage(b"value", KEY).expect("can be written");
    assert!(stored.starts_with(b"k8s:enc:kms:v2:prov:"));
    assert_eq!(secrets.from_storage(&stored, KEY).expect("can be read").bytes.expose(), b"value");

    // A second server has no cached keys and must call the plugin. It reads on a thread without a Tokio runtime.
    let (others, plugins) = fixture.load(&[V2]).expect("valid");
    probe(&plugins).await;
    let read = std::thread::spawn(move || {
        let plain = others.transformer_for("", "secrets").from_storage(&stored, KEY).expect("can be read");
        plain.bytes.expose().to_vec()
    });
    assert_eq!(read.join().expect("does not panic"), b"value");

    let text = fixture.metrics.render();
    for line in [
        "apiserver_envelope_encryption_kms_operations_latency_seconds_count{provider_name=\"prov\",\
         method_name=\"/v2.KeyManagementService/Encrypt\",grpc_status_code=\"OK\"} 2",
        "apiserver_envelope_encryption_kms_operations_latency_seconds_count{provider_name=\"prov\",\
         method_name=\"/v2.KeyManagementService/Decrypt\",grpc_status_code=\"OK\"} 1",
        "apiserver_storage_envelope_transformation_cache_misses_total 1",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
    running.end().await;
}

/// Upstream's TestKMSPluginLateStart: a call waits for a plugin that comes up later.
#[tokio::test(flavor = "multi_thread")]
async fn test_kms_plugin_late_start() {
    let fixture = Fixture::new();
    let (transformers, plugins) = fixture.load(&[V2]).expect("valid");
    let asked = tokio::spawn({
        let plugins = plugins.clone();
        async move { probe(&plugins).await }
    });

    // The call must succeed whether or not it has started by now.
    tokio::task::yield_now().await;
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    asked.await.expect("does not panic");
    let secrets = transformers.transformer_for("", "secrets");
    assert!(secrets.to_storage(b"value", KEY).is_ok());
    running.end().await;
}

/// Upstream's TestIntermittentConnectionLoss: a plugin that is started again is reached again.
#[tokio::test(flavor = "multi_thread")]
async fn test_intermittent_connection_loss() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let (first, plugins) = fixture.load(&[V2]).expect("valid");
    probe(&plugins).await;
    let stored = first.transformer_for("", "secrets").to_storage(b"value", KEY).expect("can be written");
    running.end().await;

    let (second, others) = fixture.load(&[V2]).expect("valid");
    let asked = tokio::spawn(async move { probe(&others).await });
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    asked.await.expect("does not panic");
    let read = tokio::task::spawn_blocking(move || {
        second.transformer_for("", "secrets").from_storage(&stored, KEY).map(|plain| plain.bytes)
    });
    assert_eq!(read.await.expect("does not panic").expect("can be read").expose(), b"value");
    running.end().await;
}

/// Upstream's TestTimeouts: without a plugin, a call ends at its timeout with Go's message.
#[tokio::test(flavor = "multi_thread")]
async fn test_timeouts() {
    let fixture = Fixture::new();
    let short = V2.replace("60s", "50ms");
    let (transformers, plugins) = fixture.load(&[&short]).expect("valid");
    probe(&plugins).await;
    let raw = "rpc error: code = DeadlineExceeded desc = context deadline exceeded";
    let error = check(&plugins).await.expect_err("nobody answers");

    // The result is the cached one or that of a new probe, depending on how busy the machine is.
    let fresh =
        format!("failed to perform status section of the healthz check for KMS Provider prov, error: {raw}");
    assert!([raw, &fresh].iter().any(|text| error == format!("kms-provider-0: {text}")), "{error}");
    let error =
        transformers.transformer_for("", "secrets").to_storage(b"x", KEY).expect_err("was never healthy");
    assert_eq!(error.to_string(), "got unexpected nil transformer");
}

/// A plugin's error reaches the caller with its message and its gRPC code.
#[tokio::test(flavor = "multi_thread")]
async fn errors_of_the_plugin() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let (transformers, plugins) = fixture.load(&[V2]).expect("valid");
    probe(&plugins).await;
    let secrets = transformers.transformer_for("", "secrets");
    let stored = secrets.to_storage(b"value", KEY).expect("can be written");
    for (error, code) in [
        (BackendError::Denied("no".to_owned()), "PermissionDenied"),
        (BackendError::Unavailable("no".to_owned()), "Unavailable"),
        (BackendError::NoSuchKey("no".to_owned()), "FailedPrecondition"),
        (BackendError::Invalid("no".to_owned()), "InvalidArgument"),
    ] {
        let (others, plugins) = fixture.load(&[V2]).expect("valid");
        probe(&plugins).await;
        *fixture.backend.failure.lock() = Some(error);
        let failed = others.transformer_for("", "secrets").from_storage(&stored, KEY).map(|_| ());
        let expected = format!("failed to decrypt DEK, error: rpc error: code = {code} desc = no");
        assert_eq!(failed.expect_err("unhealthy").to_string(), expected);

        // A server that starts now probes the unhealthy plugin without a panic.
        let (_, plugins) = fixture.load(&[V2]).expect("valid");
        probe(&plugins).await;
        *fixture.backend.failure.lock() = None;
    }
    running.end().await;
}

/// A plugin is polled every minute, or every ten seconds while it is unhealthy. The write key follows its status.
#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_is_noticed_by_polling() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let clock = SimClock::new(Timestamp::UNIX_EPOCH);

    // The timeout of a call is a sleep on the same clock, so it must differ from the interval of the poll.
    let kms = V2.replace("60s", "45s");
    let (transformers, plugins) = fixture.load_at(Arc::new(clock.clone()), &[&kms]).expect("valid");
    probe(&plugins).await;
    let polling = tokio::spawn(plugins.poll());
    let secrets = transformers.transformer_for("", "secrets");
    let write_key_id = || {
        let stored = secrets.to_storage(b"value", KEY).expect("can be written");
        let object = EncryptedObject::decode(&stored["k8s:enc:kms:v2:prov:".len()..]).expect("valid");
        object.source.key_id
    };

    // Waits until the next poll is the earliest timer, which means that the calls of the last one have ended.
    let idle_until = |due: Duration| {
        until("the poll to wait", || (clock.next_wake() == Some(due)).then_some(()));
    };
    let seconds = Duration::from_secs;
    assert_eq!(write_key_id(), "1");
    idle_until(seconds(60));
    "2".clone_into(&mut fixture.backend.key_id.lock());
    clock.advance(seconds(59));
    assert_eq!(write_key_id(), "1");
    clock.advance(seconds(1));
    idle_until(seconds(120));
    assert_eq!(write_key_id(), "2");

    *fixture.backend.failure.lock() = Some(BackendError::Unavailable("away".to_owned()));
    clock.advance(seconds(60));
    idle_until(seconds(130));
    "3".clone_into(&mut fixture.backend.key_id.lock());
    *fixture.backend.failure.lock() = None;
    clock.advance(seconds(10));
    idle_until(seconds(190));
    assert_eq!(write_key_id(), "3");
    polling.abort();
    running.end().await;
}

/// Upstream's TestInvalidConfiguration, the names of the health checks, and the version check of a v1 client.
#[tokio::test(flavor = "multi_thread")]
async fn names_and_versions() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let (transformers, plugins) = fixture.load(&[V1, V2]).expect("valid");
    probe(&plugins).await;
    let checks = plugins.health_checks(false);
    let names: Vec<&str> = checks.iter().map(|check| check.name()).collect();
    assert_eq!(names, ["kms-provider-0", "kms-provider-1"]);
    assert_eq!(plugins.health_checks(true).len(), 1);
    // 2 × (2 × 60 s + 60 s).
    assert_eq!(plugins.close_grace_period(), Duration::from_secs(360));
    let error =
        transformers.transformer_for("", "secrets").to_storage(b"x", KEY).expect_err("speaks v2 only");
    assert_eq!(
        error.to_string(),
        "failed get version from remote KMS provider: rpc error: code = Unimplemented desc = \
         unknown method /v1beta1.KeyManagementService/Version"
    );
    assert!(checks[0].check().await.expect_err("speaks v2 only").contains("Unimplemented"));
    checks[1].check().await.expect("healthy");
    // Upstream's TestEncryptionProviderConfigCorrect: 2 × (2 × 5 s + 3 s).
    let grace = fixture.load(&[&V1.replace("60s", "5s"), &V2.replace("60s", "3s")]).expect("valid");
    assert_eq!(grace.1.close_grace_period(), Duration::from_secs(26));
    let rejected = fixture.load(&[r#""apiVersion":"v2","name":"p","endpoint":"tcp://localhost:1""#]);
    assert!(
        rejected
            .map(|_| ())
            .expect_err("is no socket")
            .contains("unsupported scheme \"tcp\" for KMS provider")
    );
    running.end().await;
}

/// Upstream's TestKMSvsEnablement: without the feature gate, one v1 provider makes a configuration invalid.
#[tokio::test(flavor = "multi_thread")]
async fn test_kms_vs_enablement() {
    let fixture = Fixture { allow_v1: false, ..Fixture::new() };
    fixture.load(&[V2]).expect("needs no gate");
    let error = fixture.load(&[V2, V1]).map(|_| ()).expect_err("needs the gate");
    assert!(error.contains("KMSv1 is deprecated"), "{error}");
}

/// Upstream's TestUnsupportedVersion: a plugin that names another version encrypts and decrypts nothing.
#[tokio::test(flavor = "multi_thread")]
async fn test_unsupported_version() {
    async fn version(
        _: tonic::Request<VersionRequest>,
    ) -> Result<tonic::Response<VersionResponse>, tonic::Status> {
        Ok(tonic::Response::new(VersionResponse { version: "v9".to_owned(), ..VersionResponse::default() }))
    }
    async fn answer(
        request: http::Request<hyper::body::Incoming>,
    ) -> Result<http::Response<tonic::body::Body>, Infallible> {
        let codec = tonic_prost::ProstCodec::<VersionResponse, VersionRequest>::default();
        Ok(tonic::server::Grpc::new(codec).unary(tower::service_fn(version), request).await)
    }
    let fixture = Fixture::new();
    let (listener, _socket) = Socket::bind(&fixture.socket()).expect("can be bound");
    let serving = tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), hyper::service::service_fn(answer)));
        }
    });

    let (transformers, _plugins) = fixture.load(&[V1]).expect("valid");
    let secrets = transformers.transformer_for("", "secrets");
    let written = secrets.to_storage(b"x", KEY).map(|_| ());
    let read = secrets.from_storage(b"k8s:enc:kms:v1:old:\0\x03keyvalue", KEY).map(|_| ());
    for rejected in [written, read] {
        let error = rejected.expect_err("speaks another version").to_string();
        assert!(error.contains("api version v9 is not supported, only v1beta1 is supported now"), "{error}");
    }
    serving.abort();
}

/// Upstream's TestGRPCServiceConcurrentAccess: calls that share a connection each get their own answer.
#[tokio::test(flavor = "multi_thread")]
async fn test_grpc_service_concurrent_access() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);

    // Each value is written by another server under its own seed, so reading it needs a call to the plugin.
    let mut values = Vec::new();
    for number in 0..32_u8 {
        let (writer, plugins) = fixture.load(&[V2]).expect("valid");
        probe(&plugins).await;
        let stored = writer.transformer_for("", "secrets").to_storage(&[number], KEY);
        values.push((number, stored.expect("can be written")));
    }

    let (reader, plugins) = fixture.load(&[V2]).expect("valid");
    probe(&plugins).await;
    let before = fixture.backend.calls.load(Ordering::SeqCst);
    let (secrets, start) = (&reader.transformer_for("", "secrets"), &std::sync::Barrier::new(values.len()));
    std::thread::scope(|scope| {
        for (number, stored) in &values {
            scope.spawn(move || {
                start.wait();
                assert_eq!(secrets.from_storage(stored, KEY).expect("can be read").bytes.expose(), [*number]);
            });
        }
    });
    assert_eq!(fixture.backend.calls.load(Ordering::SeqCst), before + values.len());
    running.end().await;
}

/// Upstream's TestKMSv2Healthz: the one check for two plugins names the unhealthy ones by their positions.
#[tokio::test(flavor = "multi_thread")]
async fn test_kmsv2_healthz() {
    let (one, two) = (Fixture::new(), Fixture::new());
    let running = [&one, &two].map(|fixture| RunningPlugin::start(&fixture.socket(), &fixture.backend));
    let clock = SimClock::new(Timestamp::UNIX_EPOCH);
    let other = V2.replace("prov", "other").replace("SOCKET", &format!("unix://{}", two.socket().display()));
    let (_transformers, plugins) = one.load_at(Arc::new(clock.clone()), &[V2, &other]).expect("valid");
    let unhealthy = "is not healthy, error: got unexpected healthz status: away";
    let first = format!("kms-provider-0: kmsv2 Provider prov {unhealthy}");
    let second = format!("kms-provider-1: kmsv2 Provider other {unhealthy}");
    for (are_failing, expected) in [
        ([false, false], Ok(())),
        ([true, true], Err(format!("[{first}, {second}]"))),
        ([true, false], Err(first)),
        ([false, true], Err(second)),
        ([false, false], Ok(())),
    ] {
        for (fixture, is_failing) in [&one, &two].into_iter().zip(are_failing) {
            *fixture.backend.failure.lock() =
                is_failing.then(|| BackendError::Unavailable("away".to_owned()));
        }

        // The result of a probe is cached for at most 20 s.
        clock.advance(Duration::from_secs(21));
        assert_eq!(check(&plugins).await, expected);
    }
    for plugin in running {
        plugin.end().await;
    }
}

/// Upstream's TestRecordKeyID_Serial and TestRecordKeyIDFromStatus: the series that name a key by its hash.
#[tokio::test(flavor = "multi_thread")]
async fn test_record_key_id() {
    let fixture = Fixture::new();
    let running = RunningPlugin::start(&fixture.socket(), &fixture.backend);
    let clock = SimClock::new(Timestamp::from_second(77).expect("in range"));
    let (transformers, plugins) = fixture.load_at(Arc::new(clock), &[V2]).expect("valid");
    probe(&plugins).await;
    let secrets = transformers.transformer_for("", "secrets");
    let stored = secrets.to_storage(b"value", KEY).expect("can be written");
    for _ in 0..2 {
        secrets.from_storage(&stored, KEY).expect("can be read");
    }
    let key = format!(r#"provider_name="prov",key_id_hash="{}",apiserver_id_hash="""#, key_id_hash("1"));
    let text = fixture.metrics.render();
    for series in [
        format!(r#"total{{transformation_type="to_storage",{key}}} 1"#),
        format!(r#"total{{transformation_type="from_storage",{key}}} 2"#),
        format!("status_last_timestamp_seconds{{{key}}} 77"),
    ] {
        let line = format!("apiserver_envelope_encryption_key_id_hash_{series}");
        assert!(text.lines().any(|found| found == line), "{line} in {text}");
    }
    running.end().await;
}
