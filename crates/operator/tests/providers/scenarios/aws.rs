//! Secrets Manager and Parameter Store on moto. External Secrets 0.16.2 has no Certificate Manager.

use coffer_sim::mocks::{Mock, Request, Response};
use coffer_sim::peers::{Moto, request};
use serde_json::{Value as Json, json};

use crate::harness::Scenario;

const URL: &str = "https://aws.test";
const PUSHED: [&str; 3] = ["/pushed/key", "/pushed/whole", "/pushed/property"];

pub(crate) fn scenario() -> Scenario {
    let mut scenario = Scenario::new("aws", Relay::start, |relay| relay.write("/app/text", "rotated"));
    scenario.hosts = &["aws.test"];
    scenario.environment =
        &[("AWS_SECRETSMANAGER_ENDPOINT", URL), ("AWS_SSM_ENDPOINT", URL), ("AWS_STS_ENDPOINT", URL)];
    let role = "arn:aws:iam::123456789012:role/app";
    scenario.object("v1", "ServiceAccount", "app")["metadata"]["annotations"] =
        json!({"eks.amazonaws.com/role-arn": role});
    let key = scenario.credential("key", "any");

    scenario.store("secrets", json!({"aws": {
        "service": "SecretsManager", "region": Moto::REGION, "auth": {"jwt": {"serviceAccountRef": {"name": "app"}}},
    }}));
    operations(&mut scenario, "secret", "AWSCURRENT");
    scenario.push("property", "password", json!({"remoteKey": PUSHED[2], "property": "a.b"}));

    scenario.store("parameters", json!({"aws": {
        "service": "ParameterStore", "region": Moto::REGION,
        "auth": {"secretRef": {"accessKeyIDSecretRef": key, "secretAccessKeySecretRef": key}},
        "role": role, "externalID": "external", "sessionTags": [{"key": "a", "value": "b"}], "transitiveTagKeys": ["a"],
    }}));
    operations(&mut scenario, "parameter", "1");
    scenario.differs(r"secret path-(secret|parameter) ", "a number keeps its text; upstream prints it again");

    scenario.differs("^coffer: request secretsmanager.TagResource", "a deletion records that it is a push's");
    scenario.differs(
        r#"state .*"(Secure)?String"|^coffer: request AmazonSSM.GetParameterHistory"#,
        "Coffer encrypts a new parameter, and keeps its key in an update",
    );
    scenario.differs_from_later_versions(
        "^eso: request secretsmanager.DeleteResourcePolicy",
        "a push keeps a resource policy that its entry has never stated",
    );
    scenario
}

/// Adds the same reads and pushes for the latest store. `suffix` keeps their names apart, and `version` is one
/// that this service has.
fn operations(scenario: &mut Scenario, suffix: &str, version: &str) {
    let name = |case| format!("{case}-{suffix}");
    for (case, key, property) in [
        ("text", "/app/text", ""),
        ("dotted", "/app/json", "a.b"),
        ("path", "/app/json", "a.c"),
        ("missing", "/missing", ""),
        ("fails-property", "/app/json", "x"),
    ] {
        scenario.get(&name(case), json!({"key": key, "property": property}));
    }

    scenario.get(&name("version"), json!({"key": "/app/text", "version": version}));
    scenario.get(&name("tags"), json!({"key": "/app/json", "metadataPolicy": "Fetch"}));
    scenario.get(&name("fails-tags"), json!({"key": "/missing", "metadataPolicy": "Fetch"}));
    scenario.extract(&name("object"), json!({"key": "/app/json"}));
    scenario.find(&name("by-name"), json!({"name": {"regexp": "text"}}));
    scenario.find(&name("by-path"), json!({"name": {"regexp": ".*"}, "path": "/app"}));
    scenario.find(&name("by-tag"), json!({"tags": {"env": "prod"}}));

    scenario.push(&name("key"), "password", json!({"remoteKey": PUSHED[0]}));
    scenario.push(&name("whole"), "", json!({"remoteKey": PUSHED[1]}));
    scenario.push(&name("fails-foreign"), "user", json!({"remoteKey": "/app/text"}));
}

/// Passes requests on to moto, so that the harness can record them.
struct Relay(Moto);

impl Relay {
    fn start() -> Self {
        let relay = Self(Moto::start());
        relay.write("/app/text", "first\n");
        relay.write("/app/json", r#"{"a.b": "<é>", "a": {"b": 1, "c": 1.50}, "none": null}"#);
        let tags = json!([{"Key": "env", "Value": "prod"}]);
        relay.call("secretsmanager.TagResource", json!({"SecretId": "/app/json", "Tags": tags}));
        relay.call(
            "AmazonSSM.AddTagsToResource",
            json!({"ResourceType": "Parameter", "ResourceId": "/app/json", "Tags": tags}),
        );
        relay
    }

    fn write(&self, name: &str, value: &str) {
        self.0.write_secret(name, value);
        self.0.write_parameter(name, value);
    }

    fn call(&self, target: &str, input: Json) -> Json {
        serde_json::from_str(&self.0.call(target, &input).body).unwrap_or_default()
    }
}

impl Mock for Relay {
    fn respond(&mut self, sent: &Request) -> Option<Response> {
        let mut headers =
            ["authorization", "content-type", "x-amz-target"].map(|name| (name, sent.header(name))).to_vec();
        headers.retain(|(_, value)| !value.is_empty());
        let answer =
            request(self.0.url(), &sent.method, &sent.path, &headers, std::str::from_utf8(&sent.body).ok()?)?;
        Some(Response::new(answer.status, answer.body))
    }

    fn state(&self) -> Json {
        let stored = |name| {
            let secret = self.call("secretsmanager.GetSecretValue", json!({"SecretId": name}));
            let parameter = &self.call("AmazonSSM.GetParameter", json!({"Name": name}))["Parameter"];
            (
                name,
                json!([secret["SecretBinary"], parameter["Value"], parameter["Type"], parameter["Version"]]),
            )
        };
        PUSHED.into_iter().map(stored).collect()
    }

    /// Reduces a request to its action, which decides the IAM permissions that an operator needs, and the
    /// parameters of a role.
    fn describe(&self, sent: &Request) -> String {
        let fields = [
            "Action",
            "RoleArn",
            "ExternalId",
            "DurationSeconds",
            "Tags.member.1.Key",
            "Tags.member.1.Value",
            "TransitiveTagKeys.member.1",
        ];
        let form: Vec<_> = fields.iter().filter_map(|name| sent.form(name)).collect();
        format!("{}{}", sent.header("x-amz-target"), form.join(" "))
    }
}
