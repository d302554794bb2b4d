//! Responses of AWS that moto does not produce.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_sim::mocks::{Request, Response};

use super::*;
use crate::world::read;

async fn responding(service: &str, host: &str, output: Json) -> (World, Clients) {
    let world = World::default();
    world.network.route(&format!("{host}.eu-west-1.amazonaws.com"), move |_| Response::json(200, &output));
    let clients = world.open("aws", &aws_spec(&world, service, "id", "key")).await.unwrap();
    (world, clients)
}

#[tokio::test]
async fn throttling_with_status_400_is_retried() {
    let (world, clients) = responding("ParameterStore", "ssm", json!({"Parameter": {"Value": "v"}})).await;
    world
        .network
        .inject(0..2, Ok(Response::json(400, &json!({"__type": "com.amazonaws#ThrottlingException"}))));
    assert_eq!(read(&clients, "a", "").await.unwrap(), "v");
}

#[tokio::test]
async fn an_empty_object_is_neither_a_value_nor_an_empty_list() {
    for (service, host) in [("SecretsManager", "secretsmanager"), ("ParameterStore", "ssm")] {
        let (_, clients) = responding(service, host, json!({})).await;
        assert_fails(read(&clients, "a", "").await, "no valid");
        assert_fails(read_metadata(&clients, "a", "").await, "no valid");
        assert_fails(find(&clients, Some("a"), None, &[]).await, "no valid");
        assert_fails(find(&clients, None, None, &[("a", "b")]).await, "no valid");
    }
}

#[tokio::test]
async fn a_batch_fails_if_a_matching_secret_is_temporarily_unreadable() {
    let output = json!({"SecretValues": [{"Name": "a1", "SecretString": "v"}], "Errors": [
        {"SecretId": "a2", "ErrorCode": "AccessDeniedException"},
        {"SecretId": "arn:aws:secretsmanager:eu-west-1:1:secret:a3-AbCdEf", "ErrorCode": "InternalServiceError"},
    ]});
    let (_, clients) = responding("SecretsManager", "secretsmanager", output).await;
    assert_eq!(find(&clients, Some("^a[12]$"), Some("a"), &[]).await.unwrap(), json!({"a1": "v"}));
    assert_fails(find(&clients, Some("^a.$"), Some("a"), &[]).await, "InternalServiceError");
}

#[tokio::test]
async fn a_repeating_page_token_ends_a_listing() {
    let (_, clients) =
        responding("ParameterStore", "ssm", json!({"Parameters": [], "NextToken": "again"})).await;
    assert_fails(find(&clients, Some("a"), None, &[]).await, "does not end");
}

#[tokio::test]
async fn the_public_registry_returns_one_login() {
    let output = json!({"authorizationData": {"authorizationToken": BASE64_STANDARD.encode("AWS:p"), "expiresAt": 1.700_000_000_9E9}});
    let (world, _) = responding("SecretsManager", "api.ecr-public", output).await;
    let spec = with(aws_spec(&world, "", "id", "key"), json!({"scope": "public"}));
    let login = generate(&world, "ECRAuthorizationToken", &spec).await.unwrap();
    assert_eq!(login, json!({"username": "AWS", "password": "p", "expires_at": "1700000000"}));
}

fn certificate_manager(request: &Request) -> Option<Response> {
    let mut output = json!({"Certificate": "leaf\n", "CertificateChain": "issuer"});
    match request.header("x-amz-target").strip_prefix("CertificateManager.")? {
        "GetCertificate" => {}
        "DescribeCertificate" => {
            output["Certificate"] = json!({"Options": {"Export": request.json()["CertificateArn"]}})
        }
        "ExportCertificate" => {
            let passphrase =
                String::from_utf8(BASE64_STANDARD.decode(request.json()["Passphrase"].as_str()?).ok()?)
                    .ok()?;
            let command =
                format!("pkcs8 -topk8 -v2 aes256 -v2prf hmacWithSHA1 -passout pass:{passphrase} -in");
            output["PrivateKey"] =
                json!(String::from_utf8(openssl(&command, &SigningKey::shared().private_pem)).ok()?);
        }
        _ => return None,
    }
    Some(Response::json(200, &output))
}

#[tokio::test]
async fn a_certificate_is_decrypted_and_exported_again_only_after_renewal() {
    let world = World::default();
    serve(&world, &["acm.eu-west-1.amazonaws.com"], certificate_manager);
    let clients = world.open("aws", &aws_spec(&world, "CertificateManager", "id", "key")).await.unwrap();
    for (renewed, requests) in [(false, 3), (false, 1), (true, 3)] {
        world
            .network
            .inject(0..usize::from(renewed), Ok(Response::json(200, &json!({"Certificate": "renewed"}))));
        assert_eq!(
            read(&clients, "ENABLED", "").await.unwrap(),
            format!("leaf\nissuer\n{}", SigningKey::shared().private_pem)
        );
        assert_eq!(world.network.reset().len(), requests);
    }
    assert_fails(read(&clients, "DISABLED", "").await, "is not exportable");
}

/// Pushes with a login that may call only the actions in `outputs`, and returns the input of the write.
async fn push_with_policy(service: &str, host: &str, outputs: Json, metadata: Json) -> Json {
    let world = World::default();
    let server = serve(&world, &[&format!("{host}.eu-west-1.amazonaws.com")], move |request: &Request| {
        Some(match outputs.get(request.header("x-amz-target").split_once('.')?.1) {
            Some(output) => Response::json(200, output),
            None => Response::json(400, &json!({"__type": "AccessDeniedException"})),
        })
    });
    let clients = world.open("aws", &aws_spec(&world, service, "id", "key")).await.unwrap();
    push_secret(&clients, "db", &[("k", "new")], metadata).await.unwrap();
    server
        .requests()
        .iter()
        .find(|it| it.request.header("x-amz-target").contains(".Put"))
        .unwrap()
        .request
        .json()
}

#[tokio::test]
async fn a_secure_string_keeps_its_key_with_either_permission() {
    let current = json!({"Version": 2, "KeyId": "alias/own"});
    for (action, parameters) in
        [("GetParameterHistory", json!([{"Version": 1}, current])), ("DescribeParameters", json!([current]))]
    {
        let outputs = json!({
            "GetParameter": {"Parameter": {"Value": "old", "Type": "SecureString", "Version": 2}},
            "ListTagsForResource": {"TagList": [{"Key": "managed-by", "Value": "external-secrets"}]},
            "PutParameter": {}, action: {"Parameters": parameters},
        });
        let input = push_with_policy("ParameterStore", "ssm", outputs, json!({})).await;
        assert_eq!([&input["Type"], &input["KeyId"]], ["SecureString", "alias/own"]);
    }
}

#[tokio::test]
async fn a_description_that_may_not_be_updated_fails_no_push() {
    let outputs = json!({
        "DescribeSecret": {"ARN": "arn", "Name": "db", "Tags": [{"Key": "managed-by", "Value": "external-secrets"}]},
        "GetSecretValue": {"ARN": "arn", "SecretString": "old", "VersionId": "1"},
        "PutSecretValue": {"VersionStages": ["AWSCURRENT"]},
    });
    let input =
        push_with_policy("SecretsManager", "secretsmanager", outputs, json!({"description": "new"})).await;
    assert_eq!(input["SecretString"], r#"{"k":"new"}"#);
}

#[tokio::test]
async fn a_deleted_secret_and_a_missing_version_are_absent_without_triggering_the_deletion_policy() {
    let (secrets, parameters) = (("SecretsManager", "secretsmanager"), ("ParameterStore", "ssm"));
    let deleted = "You can't perform this operation on the secret because it was marked for deletion.";
    for ((service, host), code, message, is_absent) in [
        (secrets, "InvalidRequestException", deleted, true),
        (secrets, "InvalidRequestException", "The secret is managed by another service.", false),
        (parameters, "ParameterVersionNotFound", "", true),
        (parameters, "InvalidResourceId", "", true),
        (parameters, "InvalidKeyId", "", false),
    ] {
        let (world, clients) = responding(service, host, json!({})).await;
        world.network.inject(0..1, Ok(Response::json(400, &json!({"__type": code, "message": message}))));
        let error = match code {
            "InvalidResourceId" => read_metadata(&clients, "a", "").await.unwrap_err(),
            _ => read_version(&clients, "a", "7").await.unwrap_err(),
        };
        assert!(!error.is_not_found(), "{code}");
        assert_eq!(error.for_optional_read().is_not_found(), is_absent, "{code}: {message}");
    }
}
