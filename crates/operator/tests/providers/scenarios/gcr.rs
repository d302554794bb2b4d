//! The GCRAccessToken generator. External Secrets 0.16.2 has no Workload Identity Federation.

use coffer_sim::mocks::google::Google;
use coffer_sim::mocks::{Mock, Request, Response, SigningKey};
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario = Scenario::new("gcr", mock, |_| {});
    scenario.hosts = &["oauth2.googleapis.com", "securetoken.googleapis.com", Google::METADATA];
    scenario.environment = &[("GCE_METADATA_HOST", Google::METADATA)];
    scenario.show = |_, value| match String::from_utf8_lossy(value).parse::<i64>() {
        Ok(1..) => "a-time".to_owned(),
        Ok(_) => "no-time".to_owned(),
        Err(_) => value.escape_ascii().to_string(),
    };

    let spec = |auth| json!({"projectID": Google::PROJECT, "auth": auth});
    for (name, email) in [("key", Google::EMAIL), ("fails-login", "other")] {
        let file = json!({"type": "service_account", "client_email": email, "private_key": SigningKey::shared().private_pem});
        let key = scenario.credential(&format!("{name}-file"), &file.to_string());
        scenario.generate(
            name,
            "GCRAccessToken",
            spec(json!({"secretRef": {"secretAccessKeySecretRef": key}})),
        );
    }

    scenario.object("v1", "ServiceAccount", "app");
    let identity = json!({
        "serviceAccountRef": {"name": "app"},
        "clusterLocation": "europe-west1", "clusterName": "main", "clusterProjectID": Google::PROJECT,
    });
    scenario.generate("workload", "GCRAccessToken", spec(json!({"workloadIdentity": identity})));

    scenario.differs(
        r"secret workload .*-time",
        "upstream reports the year 1 as the expiry of a Workload Identity token",
    );
    vec![scenario]
}

/// Trusts every ServiceAccount token, and describes requests without their tokens.
struct Tokens(Google);

impl Mock for Tokens {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        self.0.subject_token = request.json()["subject_token"].as_str().unwrap_or_default().to_owned();
        self.0.respond(request)
    }

    fn describe(&self, request: &Request) -> String {
        request.line()
    }
}

fn mock() -> Tokens {
    Tokens(Google { public_key: SigningKey::shared().public_der.clone(), ..Google::default() })
}
