//! Access keys, and the signing of requests with them.

use aws_lc_rs::{digest, hmac};
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use jiff::Timestamp;

use crate::client::Request;
use crate::contract::Result;
use crate::credentials::oauth::text;

#[derive(Clone, PartialEq)]
pub(super) struct AccessKey {
    pub(super) id: SecretBytes,
    pub(super) secret: SecretBytes,
    pub(super) token: Option<SecretBytes>,
}

impl AccessKey {
    /// Builds the request for a KMS `action`, and signs it with this access key in Volcengine's HMAC-SHA256 scheme.
    pub(super) fn request(
        &self,
        host: &str,
        region: &str,
        action: &str,
        body: String,
        now: Timestamp,
    ) -> Result<Request> {
        let hash = |text: &str| HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
        let query = format!("Action={action}&Version=2021-02-18");
        let body_hash = hash(&body);
        let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();
        // The signature needs the headers in the order of their names.
        let mut headers = vec![
            ("content-type", "application/json; charset=utf-8"),
            ("host", host),
            ("x-content-sha256", &body_hash),
            ("x-date", &time),
        ];
        if let Some(token) = self.token.as_ref().filter(|token| !token.is_empty()) {
            headers.push(("x-security-token", text(token)?));
        }

        // The message to sign has the time, the scope, and a hash of the request in its canonical form.
        let (names, lines): (Vec<_>, String) =
            headers.iter().map(|(name, value)| (*name, format!("{name}:{value}\n"))).unzip();
        let names = names.join(";");
        let canonical = hash(&format!("POST\n/\n{query}\n{lines}\n{names}\n{body_hash}"));
        let scope = format!("{}/{region}/kms/request", now.strftime("%Y%m%d"));
        let message = format!("HMAC-SHA256\n{time}\n{scope}\n{canonical}");

        // Each part of the scope derives the next key, and the last key signs the message.
        let signature = scope.split('/').chain([message.as_str()]).fold(self.secret.clone(), |key, part| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.expose()), part.as_bytes())
                .as_ref()
                .to_vec()
                .into()
        });

        let id = text(&self.id)?;
        let signature = HEXLOWER.encode(signature.expose());
        let authorization =
            format!("HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
        let request =
            Request::post(format!("https://{host}/?{query}")).secret_header("authorization", authorization);
        let request = headers.iter().fold(request, |request, &(name, value)| match name {
            "host" => request,
            "x-security-token" => request.secret_header(name, value),
            _ => request.header(name, value),
        });
        Ok(request.body(body))
    }
}
