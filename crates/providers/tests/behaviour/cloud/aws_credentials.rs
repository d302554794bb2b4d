//! The choice of AWS credentials. The mock's only secret is the ID of the key that asked for it.

use std::time::Duration;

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
    let in_session = request.header("x-aws-ec2-metadata-token") == "session";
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
        &["metadata.test", "sts.eu-west-1.amazonaws.com", "secretsmanager.eu-west-1.amazonaws.com"],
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
        "jwt auth cannot be used",
    );
    assert!(world.network.reset().is_empty());
}
