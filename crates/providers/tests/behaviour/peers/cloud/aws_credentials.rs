//! The choice of AWS credentials. The mock's only secret is the ID of the key that asked for it.

use std::time::Duration;

use coffer_http::TransportError;
use coffer_sim::mocks::{Request, Response};

use super::*;
use crate::world::{read, scope};

const EXPIRY: &str = "2100-01-01T00:00:00Z";
const POD_IDENTITY: [(&str, &str); 2] = [
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "https://metadata.test/pod"),
    ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/token"),
];
const WEB_IDENTITY: [(&str, &str); 2] = [("AWS_WEB_IDENTITY_TOKEN_FILE", "/token"), ("AWS_ROLE_ARN", "irsa")];

fn respond(request: &Request) -> Option<Response> {
    let caller = request.header("authorization").split(['=', '/']).nth(1);
    let key = |id| {
        Response::json(
            200,
            &json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": EXPIRY}),
        )
    };
    let in_session = request.header("x-aws-ec2-metadata-token") == "session" || request.host == "v1.test";
    Some(match request.path.as_str() {
        "/pod" if request.header("authorization") == "jwt" => key("pod"),
        "/latest/api/token" if request.method == "PUT" => Response::new(200, "session"),
        "/latest/meta-data/iam/security-credentials/" if in_session => Response::new(200, "role"),
        "/latest/meta-data/iam/security-credentials/role" if in_session => key("node"),
        "/" if request.host.starts_with("sts.") => {
            let (action, role) = (request.form("Action")?, request.form("RoleArn")?);
            let source = request.form("WebIdentityToken").or(caller.map(Into::into))?;
            let key =
                format!("<AccessKeyId>{source}-{role}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>");
            let session = format!("<SessionToken>t</SessionToken><Expiration>{EXPIRY}</Expiration>");
            Response::new(
                200,
                format!("<R><{action}Result><Credentials>{key}{session}</Credentials></{action}Result></R>"),
            )
        }
        "/" => Response::json(200, &json!({"SecretString": caller?})),
        _ => return None,
    })
}

fn world(variables: &[(&str, &str)]) -> World {
    let mut world = World::default();
    let base = [("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://metadata.test"), ("HOME", "/nobody")];
    world.environment.variables = strings(&[&base, variables].concat());
    let profile = "[default]\naws_access_key_id = profile\naws_secret_access_key = s\n";
    for (path, content) in [("/token", "jwt"), ("/home/.aws/credentials", profile)] {
        world.environment.files.insert(path.to_owned(), content.to_owned().into());
    }
    serve(
        &world,
        &[
            "metadata.test",
            "v1.test",
            "sts.eu-west-1.amazonaws.com",
            "secretsmanager.eu-west-1.amazonaws.com",
        ],
        respond,
    );
    world
}

fn spec(changes: Json) -> Json {
    with(json!({"service": "SecretsManager", "region": "eu-west-1"}), changes)
}

async fn caller(world: &World, changes: Json) -> Result<String> {
    read(&world.open("aws", &spec(changes)).await?, "caller", "").await
}

#[tokio::test]
async fn each_source_of_the_default_chain_overrides_the_later_ones() {
    let sources: [(&[_], _); 5] = [
        (&[], "node"),
        (&POD_IDENTITY, "pod"),
        (&[("HOME", "/home")], "profile"),
        (&WEB_IDENTITY, "jwt-irsa"),
        (&[("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")], "variable"),
    ];
    let mut variables = Vec::new();
    for (more, expected) in sources {
        variables.extend_from_slice(more);
        assert_eq!(caller(&world(&variables), json!({})).await.as_deref(), Ok(expected));
    }
    assert_fails(
        caller(&world(&[("AWS_EC2_METADATA_DISABLED", "true")]), json!({})).await,
        "no AWS credentials",
    );
}

#[tokio::test]
async fn a_failing_source_neither_selects_the_node_role_nor_quotes_its_response() {
    for variables in [POD_IDENTITY, WEB_IDENTITY] {
        for status in [200, 403] {
            let world = world(&variables);
            world.network.inject(0..1, Ok(Response::new(status, r#""canary""#)));
            let error = caller(&world, json!({})).await.unwrap_err();
            assert!(!error.to_string().contains("canary"), "{error}");
            assert_eq!(world.network.reset().len(), 1);
        }
    }
}

#[tokio::test]
async fn a_service_account_starts_a_role_chain_that_is_cached_and_renewed() {
    let world = world(&[]);
    let auth = json!({"jwt": {"serviceAccountRef": {"name": "app", "audiences": ["extra"]}}});
    world.service_account("app", &[], "first");
    assert_fails(
        caller(&world, json!({"auth": auth})).await,
        "an IAM role must be associated with service account app (namespace: team)",
    );
    world.service_account("app", &[("eks.amazonaws.com/role-arn", "a")], "first");
    let clients = world
        .open("aws", &spec(json!({"auth": auth, "additionalRoles": ["b", "c"], "role": "d"})))
        .await
        .unwrap();
    world.cluster.tokens.lock().insert("app".to_owned(), "second".to_owned());
    assert_eq!(read(&clients, "caller", "").await.unwrap(), "first-a-b-c-d");
    world.clock.advance(Duration::from_secs(3600));
    assert_eq!(read(&clients, "caller", "").await.unwrap(), "second-a-b-c-d");
    assert_eq!(world.cluster.token_requests.lock()[0].0, ["sts.amazonaws.com", "extra"]);
}

#[tokio::test]
async fn a_session_tagged_with_a_namespace_is_not_shared() {
    let world = world(&POD_IDENTITY);
    let spec = spec(json!({
        "role": "r", "externalID": "e", "transitiveTagKeys": ["a"],
        "sessionTagsPolicy": "Custom", "customSessionTags": {"a": "1&", "b": "", "esoNamespace": "forged"},
    }));
    let context = world.context_for(scope(true, NAMESPACE));
    registry::store("aws").unwrap().open(&spec, &context).await.unwrap();
    assert!(!context.try_share());
    let form = String::from_utf8(world.network.reset().pop().unwrap().into_body())
        .unwrap()
        .replace("Tags.member.", "");
    let expected = "&ExternalId=e&1.Key=a&1.Value=1%26&2.Key=esoNamespace&2.Value=team&3.Key=esoStoreKind\
        &3.Value=ClusterSecretStore&4.Key=esoStoreName&4.Value=store&TransitiveTagKeys.member.1=a";
    assert!(form.ends_with(expected), "{form}");
}

#[tokio::test]
async fn invalid_specs_are_rejected_before_any_request() {
    let world = world(&[]);
    for (changes, message) in [
        (json!({"region": "other.test/"}), "region not found"),
        (json!({"region": ""}), "AWS_REGION is not set"),
        (json!({"auth": {"jwt": {}}}), "serviceAccountRef is required"),
        (json!({"secretsManager": {"recoveryWindowInDays": 6}}), "between 7 and 30 days"),
        (
            json!({"secretsManager": {"recoveryWindowInDays": 30, "forceDeleteWithoutRecovery": true}}),
            "conflicts",
        ),
    ] {
        assert_fails(caller(&world, changes).await, message);
    }
    assert_fails(
        generate(&world, "ECRAuthorizationToken", &json!({"region": "other.test/"})).await,
        "region not found",
    );
    assert_fails(
        generate(&world, "STSSessionToken", &spec(json!({"auth": {"jwt": {}}}))).await,
        "serviceAccountRef is required",
    );
    assert!(world.network.reset().is_empty());
}

#[tokio::test]
async fn the_session_generator_returns_the_session_of_a_role() {
    let world = world(&[]);
    let account = world.service_account("app", &[("eks.amazonaws.com/role-arn", "irsa")], "jwt");
    let jwt = json!({"jwt": {"serviceAccountRef": account}});
    let key = aws_spec(&world, "", "user", "secret")["auth"].clone();
    for (changes, remedy) in
        [(json!({"auth": jwt}), "needs the label"), (json!({"role": "app"}), "only a ClusterGenerator")]
    {
        assert_fails(generate(&world, "STSSessionToken", &spec(changes)).await, remedy);
    }
    assert!(world.network.reset().is_empty());

    let labels = strings(&[("external-secrets.io/type", "webhook")]);
    world.cluster.account_labels.lock().insert("app".to_owned(), labels);
    let short = json!({"sessionDuration": 1200});
    for (changes, expected_key, expected_calls) in [
        (json!({"auth": jwt}), "jwt-irsa", "AssumeRoleWithWebIdentity 3600"),
        (json!({"auth": key, "role": "app"}), "user-app", "AssumeRole 3600"),
        (
            json!({"auth": jwt, "role": "app", "requestParameters": short}),
            "jwt-irsa-app",
            "AssumeRoleWithWebIdentity , AssumeRole 1200",
        ),
    ] {
        let session = generate(&world, "STSSessionToken", &spec(changes)).await.unwrap();
        let calls = world.network.reset().into_iter().map(|request| {
            let field = |name| form_urlencoded::parse(request.body()).find(|it| it.0 == name).map(|it| it.1);
            ["Action", "DurationSeconds"].map(|name| field(name).unwrap_or_default()).join(" ")
        });
        assert_eq!(session["access_key_id"], expected_key);
        assert_eq!(Vec::from_iter(calls).join(", "), expected_calls);
    }
}

const PROFILES: &str = "
[profile keyed] # a comment
aws_access_key_id = keyed ; another
aws_secret_access_key = s
s3 =
  role_arn = nested
[profile plain]
region = eu-west-1
[profile hop]
role_arn = hop
credential_source = Ec2InstanceMetadata
[profile chained]
role_arn = last
source_profile = hop
[profile sourced]
role_arn = r
source_profile = keyed
[profile own]
role_arn = r
source_profile = own
aws_access_key_id = own
aws_secret_access_key = s
[profile web]
role_arn = r
web_identity_token_file = /token
[profile process]
credential_process = /bin/helper
[profile sso]
sso_session = corp
[profile via-sso]
role_arn = r
source_profile = sso
[profile half]
aws_access_key_id = half
[profile cycle]
role_arn = r
source_profile = cycle
[profile container]
role_arn = r
credential_source = EcsContainer
[profile roleless]
source_profile = keyed
[unprefixed]
aws_access_key_id = unprefixed
aws_secret_access_key = s
";

fn with_profile(name: &str) -> World {
    let mut world = world(&[("AWS_CONFIG_FILE", "/config"), ("AWS_PROFILE", name)]);
    world.environment.files.insert("/config".to_owned(), PROFILES.to_owned().into());
    world
}

#[tokio::test]
async fn a_profile_supplies_a_key_or_a_chain_of_roles() {
    for (name, expected) in [
        ("keyed", "keyed"),
        ("plain", "node"),
        ("hop", "node-hop"),
        ("chained", "node-hop-last"),
        ("sourced", "keyed-r"),
        ("own", "own-r"),
        ("web", "jwt-r"),
    ] {
        assert_eq!(caller(&with_profile(name), json!({})).await.as_deref(), Ok(expected));
    }
}

#[tokio::test]
async fn a_misspelled_or_unsupported_profile_never_selects_the_node_role() {
    for (world, message) in [
        (with_profile("typo"), r#"profile "typo" does not exist"#),
        (with_profile("unprefixed"), "does not exist"),
        (with_profile("process"), "uses credential_process"),
        (with_profile("sso"), "uses sso_session"),
        (with_profile("via-sso"), "uses sso_session"),
        (with_profile("half"), "needs both"),
        (with_profile("cycle"), "source_profile cycle"),
        (with_profile("container"), "EcsContainer needs"),
        (with_profile("roleless"), "needs role_arn"),
        (world(&[("AWS_SHARED_CREDENTIALS_FILE", "/typo")]), "cannot read /typo"),
    ] {
        assert_fails(caller(&world, json!({})).await, message);
        assert!(world.network.reset().is_empty(), "{message}");
    }
}

#[tokio::test]
async fn imds_v1_is_used_if_no_session_starts_unless_it_is_disabled() {
    for (fault, disabled, expected) in [
        (Ok(Response::new(403, "")), "", Some("node")),
        (Err(TransportError::timed_out(5)), "", Some("node")),
        (Ok(Response::new(400, "")), "", None),
        (Ok(Response::new(403, "")), "true", None),
    ] {
        let world = world(&[
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", "http://v1.test"),
            ("AWS_EC2_METADATA_V1_DISABLED", disabled),
        ]);
        world.network.inject(0..1, fault);
        assert_eq!(caller(&world, json!({})).await.ok().as_deref(), expected);
    }
}

#[tokio::test]
async fn aws_ca_bundle_verifies_the_endpoint() {
    let server = MockServer::https(respond);
    let mut world = world(&[("AWS_ENDPOINT_URL", server.url())]);
    assert_fails(caller(&world, json!({})).await, "invalid peer certificate");
    world.environment.variables.insert("AWS_CA_BUNDLE".to_owned(), "/ca.pem".to_owned());
    assert_fails(caller(&world, json!({})).await, "AWS_CA_BUNDLE: cannot read /ca.pem");
    world.environment.files.insert("/ca.pem".to_owned(), server.ca_pem().to_owned().into());
    assert_eq!(caller(&world, json!({})).await.as_deref(), Ok("node"));
}

#[tokio::test]
async fn aws_max_attempts_limits_the_attempts() {
    for (value, attempts) in [("1", 1), ("5", 5), ("0", 3), ("many", 0)] {
        let world = world(&[("HOME", "/home"), ("AWS_MAX_ATTEMPTS", value)]);
        world.network.inject(0..usize::MAX, Ok(Response::new(500, "")));
        caller(&world, json!({})).await.unwrap_err();
        assert_eq!(world.network.reset().len(), attempts, "{value}");
    }
}

#[tokio::test]
async fn a_throttled_write_is_retried() {
    let world = world(&[("HOME", "/home")]);
    let throttled = std::sync::atomic::AtomicBool::new(false);
    world.network.route("ssm.eu-west-1.amazonaws.com", move |request| {
        match request.headers()["x-amz-target"] == "AmazonSSM.PutParameter" {
            true if throttled.swap(true, std::sync::atomic::Ordering::Relaxed) => {
                Response::json(200, &json!({"Version": 1}))
            }
            true => Response::json(400, &json!({"__type": "ThrottlingException"})),
            false => Response::json(400, &json!({"__type": "ParameterNotFound"})),
        }
    });
    let clients = world.open("aws", &spec(json!({"service": "ParameterStore"}))).await.unwrap();
    push_secret(&clients, "/p", &[("k", "v")], json!({})).await.unwrap();
}

#[tokio::test]
async fn a_page_may_leave_out_its_empty_list() {
    let world = world(&[("HOME", "/home")]);
    let page = json!({"Parameters": [{"Name": "/a", "Value": "1"}]});
    world.network.route("ssm.eu-west-1.amazonaws.com", move |_| Response::json(200, &page));
    let clients = world.open("aws", &spec(json!({"service": "ParameterStore"}))).await.unwrap();
    for (first, expected) in [
        (Response::json(200, &json!({"NextToken": "next"})), json!({"/a": "1"})),
        (Response::json(200, &json!({})).header("x-amzn-requestid", "1"), json!({})),
    ] {
        world.network.inject(0..1, Ok(first));
        assert_eq!(find(&clients, Some(".*"), None, &[]).await, Ok(expected));
    }
}
