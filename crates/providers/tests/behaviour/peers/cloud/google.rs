//! The `gcpsm` provider against a strict mock and against drongo.

use coffer_providers::contract::Found;
use coffer_sim::mocks::google::Google;

use super::*;
use crate::subject::{Feature, Subject};
use crate::suite;
use crate::world::{Entry, push, push_ref, read};

const API: &str = "secretmanager.googleapis.com";

pub(super) struct Project {
    pub(super) world: World,
    pub(super) server: Arc<MockServer<Google>>,
}

impl Project {
    pub(super) fn new() -> Self {
        let mut world = World::default();
        world.environment.variables = strings(&[
            ("GCE_METADATA_HOST", Google::METADATA),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://ec2.test"),
        ]);
        let hosts = [
            API,
            Google::METADATA,
            "secretmanager.europe-west1.rep.googleapis.com",
            "oauth2.googleapis.com",
            "sts.googleapis.com",
            "securetoken.googleapis.com",
            "iamcredentials.googleapis.com",
        ];
        let public_key = SigningKey::shared().public_der.clone();
        let server = serve(
            &world,
            &hosts,
            Google { public_key, subject_token: "subject".to_owned(), ..Google::default() },
        );
        Self { world, server }
    }

    async fn open(&self, changes: Json) -> Clients {
        self.world.open("gcpsm", &with(self.spec(), changes)).await.unwrap()
    }
}

pub(super) fn key_file() -> Json {
    json!({"type": "service_account", "client_email": Google::EMAIL, "private_key": SigningKey::shared().private_pem})
}

impl Subject for Project {
    fn key(&self) -> &'static str {
        "gcpsm"
    }

    fn features(&self) -> &'static [Feature] {
        use Feature::*;
        &[Read, Absent, Binary, Find, Push, Exists, Delete, Ownership]
    }

    fn spec(&self) -> Json {
        let key = self.world.secret("google", "key.json", key_file().to_string());
        json!({"projectID": Google::PROJECT, "auth": {"secretRef": {"secretAccessKeySecretRef": key}}})
    }

    fn seed(&self, name: &str, value: &[u8]) {
        self.server.mock().put(name, json!({}), Some(value));
    }

    fn stored(&self, name: &str) -> Option<Vec<u8>> {
        self.server.mock().secrets.get(&format!("secrets/{name}"))?.1.last()?.clone()
    }
}

#[tokio::test]
async fn passes_the_suite_against_the_mock() {
    let project = Project::new();
    suite::run(&project.world, &project).await;
}

#[tokio::test]
async fn only_latest_or_fetch_skips_a_disabled_version() {
    let project = Project::new();
    for value in [Some("one"), Some("two"), Some("three"), None] {
        project.server.mock().put("db", json!({}), value.map(str::as_bytes));
    }
    assert_fails(read(&project.open(json!({})).await, "db", "").await, "DISABLED state");
    let clients = project.open(json!({"secretVersionSelectionPolicy": "LatestOrFetch"})).await;
    assert_eq!(read(&clients, "db", "").await.unwrap(), "three");
    assert_eq!(read_version(&clients, "db", "1").await.unwrap(), "one");
    assert_fails(read_version(&clients, "db", "4").await, "DISABLED state");
}

#[tokio::test]
async fn labels_are_pushed_read_and_searched_globally_and_regionally() {
    let project = Project::new();
    for location in ["", "europe-west1"] {
        let clients = project.open(json!({"location": location})).await;
        let push = async |key, metadata| push_secret(&clients, key, &[("k", "v")], metadata).await.unwrap();
        push("db", json!({"labels": {"env": "prod"}, "annotations": {"a.b": "c"}})).await;
        push("olddb", json!({"labels": {"env": "prod"}})).await;
        assert_eq!(read_metadata(&clients, "db", "annotations.a.b").await.unwrap(), "c");
        push("db", json!({"labels": {"env": "dev", "new": "1"}, "mergePolicy": "Merge"})).await;
        let merged =
            r#"{"annotations":null,"labels":{"env":"prod","managed-by":"external-secrets","new":"1"}}"#;
        assert_eq!(read_metadata(&clients, "db", "").await.unwrap(), merged);
        assert_eq!(
            find(&clients, None, Some("db"), &[("env", "prod")]).await.unwrap(),
            json!({"db": r#"{"k":"v"}"#})
        );
        assert_eq!(find(&clients, None, None, &[("env", "dev")]).await.unwrap(), json!({}));
        assert_fails(find(&clients, None, None, &[("env", "a OR b")]).await, "invalid label");
        push("db", json!({})).await;
        assert_fails(
            read_metadata(&clients, "db", "labels.env").await,
            "label with key env does not exist in secret db",
        );
        assert_eq!(clients.reader.current_version("db").await.unwrap().unwrap(), "1");
    }
}

#[tokio::test]
async fn a_new_secret_gets_its_replicas_key_and_topics() {
    let project = Project::new();
    let metadata = json!({"replicationLocations": ["us-east1"], "cmekKeyName": "key", "topics": ["topic"]});
    push_secret(&project.open(json!({})).await, "db", &[], metadata).await.unwrap();
    let secret = project.server.mock().secrets["secrets/db"].0.clone();
    let replica = json!({"location": "us-east1", "customerManagedEncryption": {"kmsKeyName": "key"}});
    assert_eq!(secret["replication"], json!({"userManaged": {"replicas": [replica]}}));
    assert_eq!(secret["topics"], json!([{"name": "topic"}]));
}

#[tokio::test]
async fn pushing_a_property_neither_adopts_nor_replaces_a_foreign_secret() {
    let project = Project::new();
    project.seed("shared", br#"{"z": 1}"#);
    project.seed("plain", b"12345");
    let (clients, remote) = (project.open(json!({})).await, push_ref("shared", "a.b"));
    push(&clients, &remote, b"v").await.unwrap();
    assert_eq!(project.stored("shared").unwrap(), br#"{"z": 1,"a":{"b":"v"}}"#);
    project.seed("only", br#"{"a":"v"}"#);
    for (remote, rest) in [(remote, r#"{"z":1}"#), (push_ref("only", "a"), "{}")] {
        clients.writer.as_ref().unwrap().delete(&remote).await.unwrap();
        assert_eq!(project.stored(&remote.key).unwrap(), rest.as_bytes());
    }
    assert_fails(push(&clients, &push_ref("plain", "a"), b"v").await, "requires a json secret");
}

#[tokio::test]
async fn an_entry_without_metadata_keeps_labels_and_annotations() {
    let project = Project::new();
    let clients = project.open(json!({})).await;
    push_secret(&clients, "db", &[], json!({"labels": {"team": 7}, "annotations": {"a": "b"}}))
        .await
        .unwrap();
    push(&clients, &push_ref("db", ""), b"v").await.unwrap();
    let expected = r#"{"annotations":{"a":"b"},"labels":{"managed-by":"external-secrets","team":"7"}}"#;
    assert_eq!(read_metadata(&clients, "db", "").await.unwrap(), expected);
}

#[tokio::test]
async fn a_push_adds_a_version_after_a_disabled_one() {
    for (property, earlier, expected) in [
        ("", None, "new"),
        ("", Some("new"), "new"),
        ("a", None, r#"{"a":"new"}"#),
        ("a", Some(r#"{"b":"kept"}"#), r#"{"b":"kept","a":"new"}"#),
    ] {
        let project = Project::new();
        let clients = project.open(json!({})).await;
        let entry = Entry::new(&clients, "db", property);
        entry.deliver(b"leaked").await.unwrap();
        project.server.mock().secrets.get_mut("secrets/db").unwrap().1 = vec![earlier.map(Into::into), None];
        assert_eq!(entry.inspect(b"new").await, Ok(Found::Marked { equal: false }));
        entry.deliver(b"new").await.unwrap();
        assert_eq!(read(&clients, "db", "").await.unwrap(), expected);
    }
}

mod drongo {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use coffer_sim::mocks::Response;
    use coffer_sim::peers::{Process, free_port, request};

    use super::*;

    /// drongo serves the secrets. It has no login, so the mock issues the tokens.
    struct Drongo {
        project: Project,
        url: String,
    }

    impl Drongo {
        fn call(&self, method: &str, path: &str, body: &Json) -> Option<Json> {
            let path = format!("/v1/projects/{}/secrets{path}", Google::PROJECT);
            serde_json::from_str(&request(&self.url, method, &path, &[], &body.to_string())?.body).ok()
        }
    }

    impl Subject for Drongo {
        fn key(&self) -> &'static str {
            self.project.key()
        }

        fn features(&self) -> &'static [Feature] {
            self.project.features()
        }

        fn spec(&self) -> Json {
            self.project.spec()
        }

        fn seed(&self, name: &str, value: &[u8]) {
            self.call("POST", &format!("?secretId={name}"), &json!({"replication": {"automatic": {}}}));
            self.call(
                "POST",
                &format!("/{name}:addVersion"),
                &json!({"payload": {"data": BASE64_STANDARD.encode(value)}}),
            );
        }

        fn stored(&self, name: &str) -> Option<Vec<u8>> {
            let version = self.call("GET", &format!("/{name}/versions/latest:access"), &json!({})).unwrap();
            BASE64_STANDARD.decode(version["payload"]["data"].as_str()?).ok()
        }
    }

    #[tokio::test]
    async fn passes_the_suite() {
        let (directory, port) = (tempfile::tempdir().unwrap(), free_port().to_string());
        let url = format!("http://127.0.0.1:{port}");
        let mut command = Command::new(program("drongo"));
        command.env_clear().args(["server", "--host", "127.0.0.1", "--port", &port]);
        let mut process = Process::start("drongo", &mut command, directory.path());
        let drongo = Drongo { project: Project::new(), url: url.clone() };
        process.wait_until(|| drongo.call("GET", "", &json!({})).is_some());
        drongo.project.world.network.route(API, move |sent| {
            let (path, body) = (sent.uri().path_and_query().unwrap(), String::from_utf8_lossy(sent.body()));
            // drongo ignores the filter of a list, and none of its secrets has the labels that a search asks for.
            if path.query().is_some_and(|query| query.contains("filter=labels.")) {
                return Response::new(200, "{}".to_owned());
            }
            let answer = request(&url, sent.method().as_str(), path.as_str(), &[], &body).unwrap();
            Response::new(answer.status, answer.body)
        });
        suite::run(&drongo.project.world, &drongo).await;
    }
}
