//! Parses the body of a notification into the remote keys that changed. Pure. No error quotes the body.
//!
//! These events of the clouds count:
//!
//! - AWS: `Secret Label Updated` and `Parameter Store Change`, and from CloudTrail `CreateSecret`, `PutSecretValue`,
//!   `UpdateSecret`, `UpdateSecretVersionStage`, `RotationSucceeded`, `DeleteSecret`, `RestoreSecret`, `TagResource`
//!   and `UntagResource` of Secrets Manager.
//! - Google: every `SECRET_*` event except `SECRET_ROTATE`.
//! - Azure: `SecretNewVersionCreated`, `KeyNewVersionCreated` and `CertificateNewVersionCreated`.
//!
//! The operator never fetches a URL from a message, so it does not confirm an SNS subscription.

use coffer_providers::contract::EventSource;
use coffer_types::encoding::to_utf8;
use serde_json::Value as Json;

/// The most keys or events in one request.
const MAX_KEYS: usize = 100;
/// The longest key in bytes, which is the length of the longest ARN.
const MAX_KEY_LENGTH: usize = 2048;

/// The CloudTrail events that change a secret. Reads are events too, and must not cause more reads.
const SECRETS_MANAGER_CHANGES: [&str; 9] = [
    "CreateSecret",
    "DeleteSecret",
    "PutSecretValue",
    "RestoreSecret",
    "RotationSucceeded",
    "TagResource",
    "UntagResource",
    "UpdateSecret",
    "UpdateSecretVersionStage",
];
/// JSON pointers to the fields in which Secrets Manager's events name their secret, best first.
const SECRET_IDS: [&str; 7] = [
    "/detail/name",
    "/detail/responseElements/arn",
    "/detail/responseElements/aRN",
    "/detail/additionalEventData/SecretId",
    "/detail/requestParameters/secretId",
    "/detail/requestParameters/name",
    "/resources/0",
];

/// Why a message is rejected.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Invalid {
    #[error(r#"expected {{"key": "NAME"}}, {{"keys": ["NAME"]}} or an event of AWS, Google Cloud or Azure"#)]
    Unknown,
    #[error("a message has only key or keys, store and namespace; it never carries a value")]
    ExtraField,
    #[error("a request may have at most {MAX_KEYS} keys or events")]
    TooMany,
    #[error("a key must be a string of 1 to {MAX_KEY_LENGTH} bytes")]
    Key,
    #[error("the message is not UTF-8 JSON of less than 128 levels")]
    Json,
    #[error("set either key, or keys to a list that is not empty")]
    Keys,
    #[error("store and namespace must be names")]
    Filter,
    #[error("validationCode is missing")]
    ValidationCode,
    #[error("invalid TopicArn or Token")]
    Subscription,
    #[error("the event names no secret")]
    NoSecret,
    #[error("secretId is not the resource name of a secret")]
    SecretId,
}

type Result<T> = std::result::Result<T, Invalid>;

/// The content of a request to the endpoint.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message {
    /// These secrets have changed. The list is empty for events that change nothing.
    Changes(Vec<Change>),
    /// The handshake of Azure Event Grid, which expects this code back.
    EventGridValidation(String),
    /// The arguments of SNS's `ConfirmSubscription`. Both are safe in a log and a shell.
    SnsConfirmation { topic: String, token: String },
}

/// A remote secret that changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub(super) name: String,
    pub(super) origin: Origin,
}

/// Which stores a changed secret may be in. An empty field matches any store.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Origin {
    /// A generic message, which can restrict the names of the store and of the ExternalSecrets' namespace.
    Generic {
        store: String,
        namespace: String,
    },
    Cloud(EventSource),
}

/// Parses a generic message, a cloud's event or batch of events, or a subscription handshake.
pub(super) fn parse(body: &[u8]) -> Result<Message> {
    let body = decode(body)?;
    let changes = match text(&body["Type"]) {
        "SubscriptionConfirmation" => return sns_confirmation(&body),
        "UnsubscribeConfirmation" => Vec::new(),
        "Notification" => changes(&decode(text(&body["Message"]).as_bytes())?)?,
        _ if body[0]["eventType"] == "Microsoft.EventGrid.SubscriptionValidationEvent" => {
            let code = body[0]["data"]["validationCode"].as_str().ok_or(Invalid::ValidationCode)?;
            return Ok(Message::EventGridValidation(code.to_owned()));
        }
        _ => changes(&body)?,
    };
    Ok(Message::Changes(changes))
}

fn decode(body: &[u8]) -> Result<Json> {
    let body = to_utf8(body).map_err(|_| Invalid::Json)?;
    serde_json::from_slice(body.expose()).map_err(|_| Invalid::Json)
}

fn sns_confirmation(body: &Json) -> Result<Message> {
    let is_plain =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-_.".contains(&byte));
    let word = |field: &str| name(&body[field]).ok().filter(|word| is_plain(word) && !word.starts_with('-'));
    let (topic, token) = word("TopicArn").zip(word("Token")).ok_or(Invalid::Subscription)?;
    Ok(Message::SnsConfirmation { topic, token })
}

/// The changes of one event or of a batch.
fn changes(body: &Json) -> Result<Vec<Change>> {
    let events = body.as_array().map_or(std::slice::from_ref(body), Vec::as_slice);
    let mut found = Vec::new();
    for event in events {
        if event.get("key").or(event.get("keys")).is_some() {
            found.extend(generic(event)?);
        } else if event["detail-type"].is_string() {
            found.extend(event_bridge(event)?);
        } else if event["message"].is_object() {
            found.extend(pub_sub(&event["message"]["attributes"])?);
        } else if event["specversion"].is_string() {
            found.extend(key_vault(text(&event["type"]), event)?);
        } else {
            found.extend(key_vault(event["eventType"].as_str().ok_or(Invalid::Unknown)?, event)?);
        }
        if MAX_KEYS < found.len().max(events.len()) {
            return Err(Invalid::TooMany);
        }
    }
    Ok(found)
}

/// Parses a message with `key` or `keys`, and optionally `store` and `namespace`.
fn generic(message: &Json) -> Result<Vec<Change>> {
    let mut fields = message.as_object().into_iter().flatten();
    if fields.any(|(field, _)| !matches!(field.as_str(), "key" | "keys" | "store" | "namespace")) {
        return Err(Invalid::ExtraField);
    }
    let keys = match (message.get("key"), message["keys"].as_array()) {
        (Some(key), _) if message.get("keys").is_none() => std::slice::from_ref(key),
        (None, Some(keys)) if MAX_KEYS < keys.len() => return Err(Invalid::TooMany),
        (None, Some(keys)) if !keys.is_empty() => keys.as_slice(),
        _ => return Err(Invalid::Keys),
    };
    let filter = |field: &str| match message.get(field) {
        None => Ok(String::new()),
        Some(value) => name(value).map_err(|_| Invalid::Filter),
    };
    let origin = Origin::Generic { store: filter("store")?, namespace: filter("namespace")? };
    keys.iter().map(|key| name(key).map(|name| Change { name, origin: origin.clone() })).collect()
}

/// Parses an AWS EventBridge event. Returns `None` if it changes no secret or parameter.
fn event_bridge(event: &Json) -> Result<Option<Change>> {
    let detail = &event["detail"];
    let region = text(&event["region"]).to_owned();
    let is_write =
        SECRETS_MANAGER_CHANGES.contains(&text(&detail["eventName"])) && detail["errorCode"].is_null();
    match (text(&event["source"]), text(&event["detail-type"])) {
        ("aws.ssm", "Parameter Store Change") => Ok(Some(Change {
            name: name(&detail["name"])?,
            origin: Origin::Cloud(EventSource::ParameterStore { region }),
        })),
        ("aws.secretsmanager", kind) if is_write || kind == "Secret Label Updated" => {
            let id = SECRET_IDS.iter().find_map(|pointer| event.pointer(pointer).filter(|id| id.is_string()));
            let name = name(id.ok_or(Invalid::NoSecret)?)?;
            Ok(Some(Change { name, origin: Origin::Cloud(EventSource::SecretsManager { region }) }))
        }
        _ => Ok(None),
    }
}

/// Parses a Google Pub/Sub message from its `attributes`. They suffice, so its `data` is never decoded.
fn pub_sub(attributes: &Json) -> Result<Option<Change>> {
    let kind = text(&attributes["eventType"]);
    // `SECRET_ROTATE` only requests a rotation, and changes no value.
    if !kind.starts_with("SECRET_") || kind == "SECRET_ROTATE" {
        return Ok(None);
    }
    let id = name(&attributes["secretId"])?;
    let (project, location, secret) = match id.split('/').collect::<Vec<_>>()[..] {
        ["projects", project, "secrets", secret] => (project, "", secret),
        ["projects", project, "locations", location, "secrets", secret] => (project, location, secret),
        _ => return Err(Invalid::SecretId),
    };
    let origin =
        Origin::Cloud(EventSource::Google { project: project.to_owned(), location: location.to_owned() });
    Ok(Some(Change { name: secret.to_owned(), origin }))
}

/// Parses an Azure Key Vault event. Returns `None` unless it announces a new version.
fn key_vault(event_type: &str, event: &Json) -> Result<Option<Change>> {
    let kind = match event_type {
        "Microsoft.KeyVault.SecretNewVersionCreated" => "secret",
        "Microsoft.KeyVault.CertificateNewVersionCreated" => "cert",
        "Microsoft.KeyVault.KeyNewVersionCreated" => "key",
        _ => return Ok(None),
    };
    // Azure's documentation has both spellings.
    let vault = event["data"].get("VaultName").map_or(text(&event["data"]["vaultName"]), text).to_owned();
    Ok(Some(Change {
        name: name(&event["subject"])?,
        origin: Origin::Cloud(EventSource::KeyVault { vault, kind }),
    }))
}

/// The string in `value`, if it has the length of a key.
fn name(value: &Json) -> Result<String> {
    value
        .as_str()
        .filter(|name| (1..=MAX_KEY_LENGTH).contains(&name.len()))
        .map(str::to_owned)
        .ok_or(Invalid::Key)
}

fn text(value: &Json) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ARN: &str = "arn:aws:secretsmanager:us-west-2:012345678901:secret:db-a1b2c3";

    #[track_caller]
    fn check(body: &Json, expected: &[(&str, &Origin)]) {
        let changes = expected
            .iter()
            .map(|(name, origin)| Change { name: (*name).to_owned(), origin: (*origin).clone() });
        assert_eq!(parse(body.to_string().as_bytes()), Ok(Message::Changes(changes.collect())), "{body}");
    }

    fn aws(source: &str, kind: &str, detail: Json) -> Json {
        json!({"version": "0", "source": source, "detail-type": kind, "region": "us-west-2", "detail": detail})
    }

    #[test]
    fn a_generic_message_names_keys_and_filters() {
        let any = Origin::Generic { store: String::new(), namespace: String::new() };
        check(&json!({"key": "a"}), &[("a", &any)]);
        let some = Origin::Generic { store: "s".to_owned(), namespace: "n".to_owned() };
        check(&json!({"keys": ["a", "b"], "store": "s", "namespace": "n"}), &[("a", &some), ("b", &some)]);
        let key = "k".repeat(MAX_KEY_LENGTH);
        check(&json!({"keys": vec![&key; MAX_KEYS]}), &vec![(key.as_str(), &any); MAX_KEYS]);
    }

    #[test]
    fn aws_events_are_read_directly_and_inside_sns() {
        let secrets = Origin::Cloud(EventSource::SecretsManager { region: "us-west-2".to_owned() });
        let parameters = Origin::Cloud(EventSource::ParameterStore { region: "us-west-2".to_owned() });
        let call = |detail| aws("aws.secretsmanager", "AWS API Call via CloudTrail", detail);
        let label = json!({"name": "db", "labelUpdated": "AWSCURRENT", "versionId": "v"});
        let rotation = json!({"eventName": "RotationSucceeded", "responseElements": null, "additionalEventData": {"SecretId": ARN}});
        let by_name = json!({"secretId": "db"});
        for (event, expected) in [
            (aws("aws.secretsmanager", "Secret Label Updated", label), Some(("db", &secrets))),
            (aws("aws.secretsmanager", "AWS Service Event via CloudTrail", rotation), Some((ARN, &secrets))),
            (
                call(json!({"eventName": "PutSecretValue", "requestParameters": by_name})),
                Some(("db", &secrets)),
            ),
            (
                call(json!({"eventName": "DeleteSecret", "responseElements": {"aRN": ARN}})),
                Some((ARN, &secrets)),
            ),
            (call(json!({"eventName": "GetSecretValue", "requestParameters": by_name})), None),
            (
                call(
                    json!({"eventName": "UpdateSecret", "errorCode": "AccessDenied", "requestParameters": by_name}),
                ),
                None,
            ),
            (
                aws("aws.ssm", "Parameter Store Change", json!({"operation": "Update", "name": "/a/b"})),
                Some(("/a/b", &parameters)),
            ),
            (aws("aws.ssm", "Parameter Store Policy Action", json!({"parameter-name": "/a/b"})), None),
        ] {
            check(&event, expected.as_slice());
            check(&json!({"Type": "Notification", "Message": event.to_string()}), expected.as_slice());
        }
    }

    #[test]
    fn google_events_are_read_from_their_attributes() {
        let push = |kind: &str, id: &str| json!({"message": {"attributes": {"eventType": kind, "secretId": id}, "data": "e30="}, "subscription": "s"});
        let origin = |location: &str| {
            Origin::Cloud(EventSource::Google { project: "12".to_owned(), location: location.to_owned() })
        };
        check(&push("SECRET_VERSION_ADD", "projects/12/secrets/db"), &[("db", &origin(""))]);
        check(&push("SECRET_DELETE", "projects/12/locations/eu/secrets/db"), &[("db", &origin("eu"))]);
        check(&push("SECRET_ROTATE", "projects/12/secrets/db"), &[]);
        check(&push("TOPIC_CONFIGURED", ""), &[]);
        check(&json!({"message": {"data": "e30="}}), &[]);
    }

    #[test]
    fn azure_events_are_read_in_both_schemas() {
        let origin = |kind| Origin::Cloud(EventSource::KeyVault { vault: "kv".to_owned(), kind });
        let grid = |kind: &str| json!({"eventType": format!("Microsoft.KeyVault.{kind}"), "subject": "db", "data": {"VaultName": "kv"}});
        let batch = ["SecretNewVersionCreated", "SecretNearExpiry", "CertificateNewVersionCreated"].map(grid);
        check(&json!(batch), &[("db", &origin("secret")), ("db", &origin("cert"))]);
        let cloud = json!({"specversion": "1.0", "type": "Microsoft.KeyVault.KeyNewVersionCreated", "subject": "db", "data": {"vaultName": "kv"}});
        check(&cloud, &[("db", &origin("key"))]);
    }

    #[test]
    fn handshakes_yield_no_url() {
        let data = json!({"validationCode": "c", "validationUrl": "https://example.com/"});
        let validation =
            json!([{"eventType": "Microsoft.EventGrid.SubscriptionValidationEvent", "data": data}]);
        assert_eq!(
            parse(validation.to_string().as_bytes()),
            Ok(Message::EventGridValidation("c".to_owned()))
        );
        let topic = "arn:aws:sns:us-west-2:123456789012:t".to_owned();
        let confirmation = json!({"Type": "SubscriptionConfirmation", "TopicArn": topic, "Token": "23f", "SubscribeURL": "https://example.com/"});
        let expected = Message::SnsConfirmation { topic, token: "23f".to_owned() };
        assert_eq!(parse(confirmation.to_string().as_bytes()), Ok(expected));
    }

    #[test]
    fn invalid_messages_are_rejected() {
        let nested = |levels: usize| {
            format!(r#"{{"message": {{"data": {}{}}}}}"#, "[".repeat(levels), "]".repeat(levels))
        };
        assert!(parse(nested(125).as_bytes()).is_ok());
        for (body, expected) in [
            (String::new(), "not UTF-8 JSON"),
            (nested(126), "less than 128 levels"),
            ("null".to_owned(), "expected {"),
            (json!({"key": "a", "value": "hunter2"}).to_string(), "never carries a value"),
            (json!({"key": "a", "keys": ["b"]}).to_string(), "either key"),
            (json!({"keys": []}).to_string(), "either key"),
            (json!({"key": ""}).to_string(), "1 to 2048 bytes"),
            (json!({"key": "k".repeat(MAX_KEY_LENGTH + 1)}).to_string(), "1 to 2048 bytes"),
            (json!({"key": "a", "store": {"name": "s"}}).to_string(), "must be names"),
            (json!({"keys": vec!["a"; MAX_KEYS + 1]}).to_string(), "at most 100 keys"),
            (json!(vec![json!({"eventType": "other"}); MAX_KEYS + 1]).to_string(), "at most 100 keys"),
            (json!({"Type": "Notification", "Message": "text"}).to_string(), "not UTF-8 JSON"),
            (
                json!({"Type": "SubscriptionConfirmation", "TopicArn": "a; b", "Token": "c"}).to_string(),
                "TopicArn",
            ),
            (aws("aws.secretsmanager", "Secret Label Updated", json!({})).to_string(), "names no secret"),
        ] {
            let result = parse(body.as_bytes());
            assert!(
                result.as_ref().is_err_and(|why| why.to_string().contains(expected)),
                "{body:.80}: {result:?}"
            );
        }
    }
}
