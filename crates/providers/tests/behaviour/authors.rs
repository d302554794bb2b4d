//! What each author gets of the process. Its token, variables, files and metadata services all have marked values.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use async_trait::async_trait;
use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine as _};
use coffer_http::{
    Answer, NameResolver, Network, Options, Proxies, SystemNetwork, Transport, TransportError,
};
use coffer_providers::contract::{
    Ambient, Author, Claim, Exchange, Identity, OpenSessions, ProviderContext, Services, StaticEnvironment,
};
use coffer_providers::login::{Credential, Outcome};
use coffer_providers::registry;
use coffer_providers::reliance::Reliance;
use coffer_runtime::clock::SystemClock;
use coffer_sim::mocks::SigningKey;
use coffer_sim::random::SeededRandom;
use coffer_types::time::Clock;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};

use crate::schemas::{Style, is_reference, use_store, without_null};
use crate::world::{NAMESPACE, WithSpec as _, World, scope, strings};

const MARK: &str = "MARKED";
const OWN: &str = "own-credential";
/// Every metadata service has this name. It counts as reached even if its response leads no further.
const METADATA: &str = "metadata.test";

/// Opens no socket, and keeps the text of each request.
#[derive(Clone, Default)]
struct Recorder(Arc<Mutex<String>>);

impl Network for Recorder {
    fn transport(&self, _: Options) -> Result<Arc<dyn Transport>, TransportError> {
        Ok(Arc::new(self.clone()))
    }
}

#[async_trait]
impl Transport for Recorder {
    async fn exchange(&self, request: http::Request<Vec<u8>>) -> Result<Answer, TransportError> {
        let url = request.uri().to_string();
        let headers = request.headers().values().map(http::HeaderValue::as_bytes);
        for part in headers.chain([url.as_bytes(), request.body()]) {
            *self.0.lock() += &format!("{}\n", String::from_utf8_lossy(part));
        }

        let mut headers = http::HeaderMap::new();
        let (status, body) = if url.contains(METADATA) {
            (200, json!({"access_token": MARK, "expires_in": 3600}).to_string().into_bytes())
        } else if url.contains("ApiEndpointService") {
            headers.insert("content-type", "application/grpc".parse().unwrap());
            headers.insert("grpc-status", 0.into());
            (200, yandex_endpoints())
        } else {
            (403, b"{}".to_vec())
        };
        Ok(Answer { status, headers, body: body.into() })
    }
}

/// Yandex's providers log in only after this gRPC response.
fn yandex_endpoints() -> Vec<u8> {
    let field = |tag: u8, bytes: &[u8]| [&[tag, u8::try_from(bytes.len()).unwrap()], bytes].concat();
    let endpoint = |id: &str| field(0x0a, &[field(0x0a, id.as_bytes()), field(0x12, b"store.test")].concat());
    [vec![0; 3], field(0, &["lockbox-payload", "certificate-manager-data"].map(endpoint).concat())].concat()
}

/// A signature names its key, which is marked too. Both can be inside several layers of base64.
fn has_mark(text: &str) -> bool {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && !"+/-_".contains(it));
    let mut decoded = words.filter(|it| MARK.len() < it.len()).filter_map(|word| {
        BASE64_STANDARD_NO_PAD.decode(word).or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(word)).ok()
    });
    text.contains(MARK)
        || text.contains(METADATA)
        || decoded.any(|it| has_mark(&String::from_utf8_lossy(&it)))
}

/// One process for each place in which the clouds' chains find an identity.
fn processes() -> Vec<World> {
    let url = "http://metadata.test";
    let common = [
        ("AWS_REGION", "eu-west-1"),
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
        ("AZURE_POD_IDENTITY_AUTHORITY_HOST", url),
        ("GCE_METADATA_HOST", METADATA),
        ("OCI_METADATA_BASE_URL", url),
        ("YC_METADATA_ADDR", METADATA),
        ("AZURE_TENANT_ID", "tenant"),
        ("AZURE_CLIENT_ID", MARK),
        ("AZURE_FEDERATED_TOKEN_FILE", "/token"),
        ("INFISICAL_GCP_IAM_SERVICE_ACCOUNT_KEY_FILE_PATH", "/key"),
        ("INFISICAL_KUBERNETES_SERVICE_ACCOUNT_TOKEN_PATH", "/token"),
        ("KUBERNETES_SERVICE_HOST", "cluster.test"),
        ("VOLCENGINE_OIDC_TOKEN_FILE", "/token"),
        ("VOLCENGINE_OIDC_ROLE_TRN", MARK),
        ("AWS_CA_BUNDLE", "/ca"),
        ("OCI_KUBERNETES_SERVICE_ACCOUNT_CERT_PATH", "/ca"),
        ("VAULT_CACERT", "/ca"),
    ];
    let sources: [&[(&str, &str)]; 5] = [
        &[],
        &[("AWS_ACCESS_KEY_ID", MARK), ("AWS_SECRET_ACCESS_KEY", MARK), ("AZURE_CLIENT_SECRET", MARK)],
        &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"),
            ("AWS_ROLE_ARN", MARK),
            ("GOOGLE_APPLICATION_CREDENTIALS", "/key"),
        ],
        &[("HOME", "/home"), ("MSI_ENDPOINT", url), ("MSI_SECRET", MARK)],
        &[
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "https://metadata.test/"),
            ("IDENTITY_ENDPOINT", url),
            ("IDENTITY_HEADER", MARK),
        ],
    ];
    let key = json!({"type": "service_account", "private_key": SigningKey::shared().private_pem, "private_key_id": MARK,
        "client_email": "MARKED@project.iam.gserviceaccount.com", "token_uri": "https://oauth2.googleapis.com/token"});
    let files = [
        ("/ca", "a bundle".to_owned()),
        ("/token", MARK.to_owned()),
        ("/var/run/secrets/tokens/vault-token", MARK.to_owned()),
        ("/key", key.to_string()),
        ("/home/.config/gcloud/application_default_credentials.json", key.to_string()),
        (
            "/home/.aws/credentials",
            format!("[default]\naws_access_key_id={MARK}\naws_secret_access_key={MARK}"),
        ),
    ];
    let process = |source: &[(&str, &str)]| {
        let files = files.clone().map(|(path, content)| (path.to_owned(), content.into())).into();
        let environment = StaticEnvironment { variables: strings(&[&common[..], source].concat()), files };
        let world = World { environment, ..World::default() };
        fill_namespace(&world);
        world
    };
    sources.map(process).into()
}

fn fill_namespace(world: &World) {
    world.cluster.tokens.lock().insert("operator".to_owned(), MARK.to_owned());
    let annotations =
        [("eks.amazonaws.com/role-arn", "role"), ("azure.workload.identity/client-id", "client")];
    world.service_account("text", &annotations, OWN);
    world.secret("text", "key", OWN);
    for value in ["aws_iam", "azure_ad", "gcp", "api_key", "/key", "/token"] {
        world.secret("text", value, value);
    }
    for (name, source) in [("file", json!({"file": "/token"})), ("aws", json!({"environment_id": "aws1"}))] {
        let config = json!({"type": "external_account", "audience": "pool", "credential_source": source});
        world.cluster.config_maps.lock().insert(name.to_owned(), strings(&[("key", &config.to_string())]));
    }
}

fn context(world: &World, network: Arc<dyn Network>, clock: Arc<dyn Clock>) -> ProviderContext {
    let random = SeededRandom::of_test();
    let base =
        Services { access: world.cluster.clone(), clock, random, calls: world.cluster.clone(), retry: None };
    ProviderContext::new(
        scope(false, NAMESPACE),
        base,
        Ambient { network, environment: Arc::new(world.environment.clone()) },
    )
}

/// Uses a store or a generator in every way. Returns what it has sent, and its errors.
async fn exercise(world: &World, author: Author, kind: &str, spec: &Json) -> (String, String) {
    let recorder = Recorder::default();
    let context = context(world, Arc::new(recorder.clone()), world.clock.clone()).with_author(author);
    let errors = match registry::generator(kind).map(|it| it.parse(spec)) {
        None => use_store(kind, spec, &context).await,
        Some(Err(error)) => vec![error],
        Some(Ok(generator)) => {
            let context = &context.with_spec(kind, spec);
            let state = json!({"id": "1", "server": spec["provider"]["server"], "leaseId": "1", "seconds": 1, "renewable": true});
            let (capabilities, mut errors) = (generator.capabilities(), Vec::new());
            if let Some(it) = capabilities.prepare {
                errors.push(it.prepare(&Claim::new(String::new(), String::new()), context).await.err());
            }
            errors.push(generator.issue(context).await.err());
            if let Some(it) = capabilities.inspect {
                errors.push(it.survey(&state, false, context).await.err());
                errors.push(it.check_issue(context).await.err());
                errors.push(it.survey(&state, true, context).await.err());
            }
            if let Some(it) = capabilities.revoke {
                errors.push(it.revoke(&state, OpenSessions::Keep, context).await.err());
            }
            errors.into_iter().flatten().collect()
        }
    };
    (recorder.0.lock().clone(), format!("{errors:?}"))
}

/// Returns whether the spec uses the identity of the process when it is trusted.
async fn check(world: &World, kind: &str, spec: &Json) -> bool {
    let (sent, errors) = exercise(world, Author::Isolated, kind, spec).await;
    assert!(!has_mark(&sent) && !errors.contains(MARK), "{kind} {spec}: {sent} {errors}");
    let (trusted, _) = exercise(world, Author::Trusted, kind, spec).await;
    let reliance = Reliance::of(kind, spec, &world.context()).await;
    if !has_mark(&trusted) {
        assert_eq!(sent.lines().count(), trusted.lines().count(), "isolation stops {kind} {spec}: {errors}");
        assert!(reliance.is_none() || !sent.contains(OWN), "a needless warning about {kind} {spec}");
        return false;
    }
    let Some(Reliance::Identity(field)) = reliance else { panic!("no warning about {kind} {spec}") };
    assert!(errors.contains(field) && errors.contains("ClusterSecretStore"), "{kind} {spec}: {errors}");
    true
}

/// The paths of all objects in a schema, and so of each login method with and without each of its references.
fn objects(schema: &Json) -> Vec<Vec<&str>> {
    let schema = without_null(schema);
    let Some(fields) = schema["properties"].as_object() else {
        return schema.get("items").map(objects).unwrap_or_default();
    };
    let mut paths = vec![Vec::new()];
    for (name, field) in fields.iter().filter(|_| !is_reference(schema)) {
        paths.extend(objects(field).into_iter().map(|path| [vec![name.as_str()], path].concat()));
    }
    paths
}

#[tokio::test]
async fn no_login_gives_an_isolated_author_the_identity_of_the_process() {
    let processes = processes();
    let logins: Vec<(String, Json)> =
        serde_json::from_str(include_str!("cases/process-logins.json")).unwrap();
    for (kind, spec) in &logins {
        for (index, world) in processes.iter().enumerate() {
            if !check(world, kind, spec).await {
                panic!(
                    "process {index}: {kind} {spec}: {:?}",
                    exercise(world, Author::Trusted, kind, spec).await
                );
            }
            assert!(!has_mark(&exercise(world, Author::Stranger, kind, spec).await.0), "{kind} {spec}");
        }
    }

    let stores = registry::stores().into_iter().map(|it| (it.provider.key(), (it.schema)()));
    let generators = registry::generators().into_iter().map(|it| (it.name, (it.schema)()));
    for (kind, schema) in stores.chain(generators) {
        let schema = schema.as_value();
        let paths = objects(schema);
        let samples =
            paths.iter().flat_map(|path| Style::local().map(|style| style.sample("", schema, Some(path))));
        let mut seen = BTreeSet::new();
        for mut spec in samples.filter(|it| seen.insert(it.to_string())) {
            // The default key takes seconds to generate.
            if kind == "SSHKey" {
                spec["keyType"] = "ed25519".into();
            }
            let uses_identity = check(&processes[0], kind, &spec).await;
            assert!(
                !uses_identity || logins.iter().any(|it| it.0 == kind),
                "add {kind} to process-logins.json"
            );
        }
    }
}

#[tokio::test]
async fn the_context_hides_the_identity_from_a_provider_without_a_rule() {
    for world in processes() {
        let context = world.context().with_author(Author::Isolated);
        assert!(context.variables().values().all(|it| !has_mark(it) && it != "/token" && it != "/key"));
        assert!(context.pod_token().await.is_err() && context.read_file("/token").await.is_err());
        assert_eq!(context.variable("VAULT_CACERT"), Some("/ca"));
        assert!(context.with_author(Author::Administrator).pod_token().await.is_ok());
    }
}

#[tokio::test]
async fn an_exchange_sends_no_token_of_an_account_that_has_not_opted_in() {
    let world = &processes()[0];
    world.service_account("operator", &[], MARK);
    let spec = json!({"url": "https://store.test/", "body": "{{ .identity.token }}", "result": {}});
    for author in [Author::Isolated, Author::Trusted, Author::Administrator] {
        let recorder = Recorder::default();
        let exchange = Exchange { identity: Some(Identity::new("operator", "store")), ..Exchange::default() };
        let context = context(world, Arc::new(recorder.clone()), world.clock.clone());
        let context = context.with_author(author).with_exchange(exchange);

        assert!(registry::generator("Webhook").unwrap().issue(&spec, &context).await.is_err());
        assert_eq!((recorder.0.lock().as_str(), world.cluster.token_requests.lock().len()), ("", 0));
    }
}

struct Loopback;

#[async_trait]
impl NameResolver for Loopback {
    async fn addresses(&self, _: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        Ok(vec![([127, 0, 0, 1], port).into()])
    }
}

#[tokio::test]
async fn an_isolated_author_reaches_no_name_that_resolves_to_loopback() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let port = listener.local_addr().unwrap().port();
    let clock = Arc::new(SystemClock::new());
    let network = SystemNetwork::new(Proxies::default(), clock.clone()).with_resolver(Arc::new(Loopback));
    let context = context(&World::default(), Arc::new(network), clock).with_author(Author::Isolated);

    for scheme in ["https", "postgresql", "mysql"] {
        let (target, _) =
            coffer_providers::login::parse(&format!("{scheme}://store.test:{port}/shop")).unwrap();
        let outcome = target.try_login(&Credential::new("user", OWN.to_owned().into()), &context).await;
        assert!(
            matches!(&outcome, Outcome::Unreachable(why) if why.contains("an isolated namespace")),
            "{outcome:?}"
        );
    }
    let context = context.with_author(Author::Stranger);
    let spec = json!({"url": format!("http://store.test:{port}/"), "result": {}});
    let result = format!("{:?}", use_store("webhook", &spec, &context).await);
    assert!(result.contains("only with --ambient-credentials=all"), "{result}");
    assert_eq!(listener.accept().unwrap_err().kind(), io::ErrorKind::WouldBlock);
}
