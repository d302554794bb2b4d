//! Volcengine's KMS secrets and its OIDC token service.

use std::collections::BTreeMap;

use aws_lc_rs::hmac;
use serde_json::{Value, json};

use super::{Mock, Request, Response, stable_id};

/// One account in `cn-beijing`.
#[derive(Default)]
pub struct Volcengine {
    /// The values of each secret. Their version IDs are `v1`, `v2` and so on.
    pub secrets: BTreeMap<String, Vec<String>>,
    /// Increase it to revoke all temporary keys.
    pub epoch: u32,
}

impl Volcengine {
    /// The ID and secret of the permanent key.
    pub const KEY: [&'static str; 2] = ["AKLTpermanentkey", "volcengine-secret-key"];
    /// The role that [`Self::OIDC_TOKEN`] may assume.
    pub const ROLE: &'static str = "trn:iam::1:role/reader";
    /// The accepted OIDC token.
    pub const OIDC_TOKEN: &'static str = "volcengine-oidc-token";

    /// The ID, secret and session token of the valid temporary key.
    pub fn temporary_key(&self) -> [String; 3] {
        ["AKTPtemporary", "temporary-secret", "session-token"].map(|part| format!("{part}{}", self.epoch))
    }

    fn assume_role(&self, request: &Request) -> Option<Response> {
        request.form("RoleSessionName")?;
        if request.form("RoleTrn")? != Self::ROLE || request.form("OIDCToken")? != Self::OIDC_TOKEN {
            return Some(error(400, "InvalidParameter"));
        }
        let [id, secret, token] = self.temporary_key();
        Some(result(json!({"Credentials": {
            "AccessKeyId": id, "SecretAccessKey": secret, "SessionToken": token,
            "CurrentTime": "2024-01-01T08:00:00+08:00", "Expiration": "2100-01-01T08:00:00+08:00",
        }})))
    }

    fn verify(&self, request: &Request) -> Option<()> {
        let (credential, rest) = request
            .header("authorization")
            .strip_prefix("HMAC-SHA256 Credential=")?
            .split_once(", SignedHeaders=")?;
        let ((id, scope), (names, signature)) =
            (credential.split_once('/')?, rest.split_once(", Signature=")?);
        let [temporary, temporary_secret, token] = self.temporary_key();
        let mut required = vec!["host", "x-content-sha256", "x-date"];
        let secret = if id == temporary && request.header("x-security-token") == token {
            required.push("x-security-token");
            temporary_secret.as_str()
        } else {
            (id == Self::KEY[0]).then_some(Self::KEY[1])?
        };
        let (time, body_hash) =
            (request.header("x-date"), stable_id(std::str::from_utf8(&request.body).ok()?));
        let mut canonical =
            format!("{}\n{}\n{}\n", request.method, request.path, request.line().split_once('?')?.1);
        for name in names.split(';') {
            let sent = request.header(name);
            canonical +=
                &format!("{name}:{}\n", if name == "host" && sent.is_empty() { &request.host } else { sent });
        }
        canonical += &format!("\n{names}\n{body_hash}");
        let mac =
            |key: &[u8], text: &str| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes());
        let date = time.get(..8)?;
        let key = mac(
            mac(mac(mac(secret.as_bytes(), date).as_ref(), "cn-beijing").as_ref(), "kms").as_ref(),
            "request",
        );
        let expected = mac(key.as_ref(), &format!("HMAC-SHA256\n{time}\n{scope}\n{}", stable_id(&canonical)));
        let valid = signature
            == expected.as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>()
            && scope == format!("{date}/cn-beijing/kms/request")
            && request.header("x-content-sha256") == body_hash
            && required.iter().all(|name| names.split(';').any(|signed| signed == *name));
        valid.then_some(())
    }

    fn value(&self, body: &Value) -> Option<Response> {
        let versions = self.secrets.get(body["SecretName"].as_str()?).into_iter().flatten().zip(1..);
        let versions = versions.map(|(value, number)| (value, format!("v{number}")));
        Some(
            match versions.filter(|(_, id)| body["VersionID"].is_null() || body["VersionID"] == *id).last() {
                Some((value, id)) => result(json!({"SecretValue": value, "VersionID": id})),
                None => error(404, "NotFound"),
            },
        )
    }
}

impl Mock for Volcengine {
    fn respond(&mut self, request: &Request) -> Option<Response> {
        let (action, version) = (request.parameter("Action")?, request.parameter("Version")?);
        match (request.method.as_str(), request.path.as_str(), action.as_str(), version.as_str()) {
            ("POST", "/", "AssumeRoleWithOIDC", "2018-01-01") => self.assume_role(request),
            _ if self.verify(request).is_none() => Some(error(401, "SignatureDoesNotMatch")),
            ("POST", "/", "GetSecretValue", "2021-02-18") => self.value(&request.json()),
            _ => None,
        }
    }
}

fn result(result: Value) -> Response {
    Response::json(200, &json!({"ResponseMetadata": {"RequestId": "1"}, "Result": result}))
}

fn error(status: u16, code: &str) -> Response {
    let error = json!({"Code": code, "Message": "rejected by the mock"});
    Response::json(status, &json!({"ResponseMetadata": {"RequestId": "1", "Error": error}}))
}
