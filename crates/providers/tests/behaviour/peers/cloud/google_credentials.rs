//! The authentication methods of `gcpsm`.

use coffer_sim::mocks::google::Google;
use coffer_sim::mocks::{Request, Response, verify_rs256};

use super::google::{Project, key_file};
use super::*;
use crate::subject::Subject as _;
use crate::world::read;

const LINKED: [(&str, &str); 1] = [("iam.gke.io/gcp-service-account", Google::EMAIL)];

impl Project {
    /// The method that issued the token with which a store reads.
    async fn method(&self, spec: Json) -> Result<String> {
        self.seed("db", b"value");
        read(&self.world.open("gcpsm", &spec).await?, "db", "").await?;
        Ok(self.server.requests().pop().unwrap().request.bearer().replace("google-token-", ""))
    }

    async fn federate(&self, federation: Json) -> Result<String> {
        self.method(json!({"projectID": Google::PROJECT, "auth": {"workloadIdentityFederation": federation}}))
            .await
    }

    fn cred_config(&self, changes: Json) -> Json {
        let content = with(external_account(), changes).to_string();
        self.world.cluster.config_maps.lock().insert("federation".to_owned(), strings(&[("json", &content)]));
        json!({"credConfig": {"name": "federation", "key": "json"}})
    }

    fn write_file(&mut self, path: &str, content: impl ToString) {
        self.world.environment.files.insert(path.to_owned(), content.to_string().into());
    }

    /// The last signed request that was exchanged.
    fn aws_subject(&self) -> String {
        let token =
            self.server.requests().iter().rev().find_map(|sent| sent.request.form("subject_token")).unwrap();
        percent_encoding::percent_decode_str(&token).decode_utf8().unwrap().into_owned()
    }
}

fn external_account() -> Json {
    json!({"type": "external_account", "audience": Google::AUDIENCE, "credential_source": {"file": "/var/run/token"}})
}

#[tokio::test]
async fn default_credentials_come_from_a_file_or_the_metadata_server() {
    let mut project = Project::new();
    assert_eq!(project.method(json!({})).await.unwrap(), "instance");
    project.world.environment.variables.extend(strings(&[("GOOGLE_APPLICATION_CREDENTIALS", "/adc.json")]));
    assert_fails(project.method(json!({})).await, "cannot read /adc.json");
    project.write_file("/var/run/token", "subject\n");
    for (file, method) in [(key_file(), "key"), (external_account(), "federated")] {
        project.write_file("/adc.json", format!("\u{feff}{file:#}\n").replace('\n', "\r\n"));
        assert_eq!(project.method(json!({})).await.unwrap(), method);
    }
}

#[tokio::test]
async fn a_secret_must_hold_a_valid_service_account_key() {
    let project = Project::new();
    let spec = project.spec();
    for (file, message) in [
        (external_account(), "'type' must be"),
        (with(key_file(), json!({"private_key": "x"})), "no unencrypted private key"),
        (with(key_file(), json!({"client_email": "other"})), "invalid_grant"),
    ] {
        project.world.secret("google", "key.json", file.to_string());
        assert_fails(project.method(spec.clone()).await, message);
    }
    assert_fails(project.method(with(spec, json!({"location": "other.test/"}))).await, "invalid location");
}

#[tokio::test]
async fn a_service_account_impersonates_only_when_annotated() {
    let project = Project::new();
    let account = with(project.world.service_account("app", &[], "subject"), json!({"audiences": ["extra"]}));
    let gke = json!({"auth": {"workloadIdentity": {"serviceAccountRef": account}}});
    let federation = json!({"serviceAccountRef": account, "audience": Google::AUDIENCE});
    assert_eq!(project.method(gke.clone()).await.unwrap(), "binding");
    assert_eq!(project.federate(federation.clone()).await.unwrap(), "federated");
    let audiences: Vec<_> =
        project.world.cluster.token_requests.lock().iter().map(|sent| sent.0.join(" ")).collect();
    assert_eq!(audiences, ["project-1.svc.id.goog extra", "extra"]);
    project.world.service_account("app", &LINKED, "subject");
    assert_eq!(project.method(gke).await.unwrap(), "impersonated");
    assert_eq!(project.federate(federation).await.unwrap(), "impersonated");
}

#[tokio::test]
async fn a_credential_configuration_reads_a_file_or_a_url() {
    let mut project = Project::new();
    project.write_file("/var/run/token", "subject");
    assert_eq!(project.federate(project.cred_config(json!({}))).await.unwrap(), "federated");
    project.world.network.route("issuer.test", |request| {
        assert_eq!(request.headers()["x-literal"], "${GCE_METADATA_HOST}");
        Response::json(200, &json!({"id": "subject"}))
    });
    let source = json!({
        "url": "https://issuer.test/", "headers": {"x-literal": "${GCE_METADATA_HOST}"},
        "format": {"type": "json", "subject_token_field_name": "id"},
    });
    let allowed =
        json!({"externalTokenEndpoint": "https://issuer.test/", "gcpServiceAccountEmail": Google::EMAIL});
    let federation = with(project.cred_config(json!({"credential_source": source})), allowed);
    assert_eq!(project.federate(federation).await.unwrap(), "impersonated");
}

#[tokio::test]
async fn an_aws_key_is_exchanged_as_a_signed_request() {
    let mut project = Project::new();
    project.world.secret("aws", "aws_access_key_id", "STORED");
    project.world.secret("aws", "aws_secret_access_key", "s");
    let key = json!({"region": "eu-west-1", "awsCredentialsSecretRef": {"name": "aws"}});
    project.federate(json!({"awsSecurityCredentials": key, "audience": Google::AUDIENCE})).await.unwrap();
    for part in [
        "Credential=STORED/",
        ";x-goog-cloud-target-resource",
        "sts.eu-west-1.amazonaws.com?Action=GetCallerIdentity",
    ] {
        assert!(project.aws_subject().contains(part), "{part}");
    }
    assert!(!project.aws_subject().to_lowercase().contains("x-amz-content-sha256"));
    project
        .world
        .environment
        .variables
        .extend(strings(&[("AWS_ACCESS_KEY_ID", "OWN"), ("AWS_SECRET_ACCESS_KEY", "s")]));
    serve(&project.world, &["ec2.test"], |request: &Request| match request.path.as_str() {
        "/latest/api/token" => Some(Response::new(200, "session")),
        "/latest/meta-data/placement/region" => Some(Response::new(200, "us-east-2")),
        _ => None,
    });
    let kind = "urn:ietf:params:aws:token-type:aws4_request";
    let instance = project
        .cred_config(json!({"subject_token_type": kind, "credential_source": {"environment_id": "aws1"}}));
    project.federate(instance).await.unwrap();
    assert!(["Credential=OWN/", "/us-east-2/sts/"].iter().all(|part| project.aws_subject().contains(part)));
}

#[tokio::test]
async fn an_unsafe_credential_configuration_is_rejected_before_any_request() {
    let project = Project::new();
    let source = |source| json!({"credential_source": source});
    for (changes, message) in [
        (json!({"token_url": "https://sts.other.test/v1/token"}), "token_url"),
        (json!({"token_url": "https://sts.other.test#.rep.googleapis.com/v1/token"}), "token_url"),
        (json!({"universe_domain": "other.test"}), "token_url"),
        (json!({"service_account_impersonation_url": "https://other.test/"}), "impersonation_url"),
        (source(json!({"executable": {"command": "true"}})), "not allowed"),
        (source(json!({"url": "https://other.test/"})), "externalTokenEndpoint"),
        (source(json!({"file": "/run/secrets/kubernetes.io/serviceaccount/token"})), "own token"),
        (source(json!({"file": "/run/secrets/kubernetes.io/./serviceaccount/token"})), "own token"),
    ] {
        assert_fails(project.federate(project.cred_config(changes)).await, message);
    }
    assert_fails(project.federate(json!({})).await, "exactly one of");
    assert!(project.world.network.reset().is_empty());
}

#[tokio::test]
async fn a_workforce_pool_sends_its_project_and_the_tokens_lifetime() {
    let mut project = Project::new();
    project.write_file("/var/run/token", "subject");
    let granted = json!({"access_token": "t", "accessToken": "t"});
    let services = serve(
        &project.world,
        &["sts.googleapis.com", "iamcredentials.googleapis.com"],
        move |_: &Request| Some(Response::json(200, &granted)),
    );
    let mut changes = json!({
        "workforce_pool_user_project": "123",
        "service_account_impersonation": {"token_lifetime_seconds": 600},
    });
    let open = async |changes: &Json| {
        let federation =
            with(project.cred_config(changes.clone()), json!({"gcpServiceAccountEmail": Google::EMAIL}));
        let spec = json!({"projectID": Google::PROJECT, "auth": {"workloadIdentityFederation": federation}});
        project.world.open("gcpsm", &spec).await.map(drop)
    };
    assert_fails(open(&changes).await, "needs the audience of a workforce pool");
    changes["audience"] = "//iam.googleapis.com/locations/global/workforcePools/w/providers/p".into();
    open(&changes).await.unwrap();
    let sent = services.requests();
    assert_eq!(sent[0].request.form("options").unwrap(), r#"{"userProject":"123"}"#);
    assert_eq!(sent[1].request.json()["lifetime"], "600s");
}

#[tokio::test]
async fn another_universe_gets_all_requests_and_only_its_own_credentials() {
    let mut project = Project::new();
    let key_spec = project.spec();
    project.world.environment.variables.extend(strings(&[("GOOGLE_CLOUD_UNIVERSE_DOMAIN", "cloud.test")]));
    assert_fails(project.method(key_spec.clone()).await, "do not belong to the universe domain cloud.test");

    let hosts = ["sts.cloud.test", "iamcredentials.cloud.test", "secretmanager.cloud.test"];
    let body = json!({"access_token": "t", "accessToken": "t", "name": "v/1", "payload": {"data": "dg=="}});
    let universe = serve(&project.world, &hosts, move |_: &Request| Some(Response::json(200, &body)));
    let account = project.world.service_account("app", &LINKED, "subject");
    let federation = json!({"serviceAccountRef": account, "audience": Google::AUDIENCE});
    let key = with(key_file(), json!({"universe_domain": "cloud.test", "private_key_id": "1"}));
    project.world.secret("google", "key.json", key.to_string());
    for spec in
        [with(key_spec.clone(), json!({"auth": {"workloadIdentityFederation": federation}})), key_spec]
    {
        assert_eq!(read(&project.world.open("gcpsm", &spec).await.unwrap(), "db", "").await.unwrap(), "v");
    }
    let sent = universe.requests();
    assert_eq!(sent.iter().take(3).map(|sent| sent.request.host.as_str()).collect::<Vec<_>>(), hosts);
    let claims = verify_rs256(sent[3].request.bearer(), &SigningKey::shared().public_der).unwrap();
    assert_eq!(claims["sub"], Google::EMAIL);
    assert!(project.server.requests().is_empty(), "the public cloud got a request");
}
