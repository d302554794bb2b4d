//! Version 1 of Oracle's HTTP signatures.

use aws_lc_rs::digest::{SHA256, digest};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::Timestamp;

use crate::client::{Method, Request};
use crate::contract::Result;
use crate::credentials::jwt::RsaKey;

pub(super) struct Signer<'a> {
    pub(super) key: &'a RsaKey,
    pub(super) key_id: &'a str,
    /// Whether the signature includes the host. The federation endpoint expects one without it.
    pub(super) covers_host: bool,
}

impl Signer<'_> {
    pub(super) fn sign(&self, request: Request, now: Timestamp) -> Result<Request> {
        let built = request.build()?;
        let (method, uri, body) = (built.method(), built.uri(), built.body());
        let date = now.strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
        let mut request = request.header("date", &date);

        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let target = format!("{} {path}", method.as_str().to_ascii_lowercase());
        let mut fields = vec![("date", date), ("(request-target)", target)];
        if self.covers_host {
            fields.push(("host", uri.authority().map(ToString::to_string).unwrap_or_default()));
        }
        if method != Method::GET {
            for (name, value) in [
                ("content-length", body.len().to_string()),
                ("content-type", "application/json".to_owned()),
                ("x-content-sha256", BASE64_STANDARD.encode(digest(&SHA256, body))),
            ] {
                request = request.header(name, &value);
                fields.push((name, value));
            }
        }

        let (names, lines): (Vec<_>, Vec<_>) =
            fields.iter().map(|(name, value)| (*name, format!("{name}: {value}"))).unzip();
        let signature = BASE64_STANDARD.encode(self.key.sign(lines.join("\n").as_bytes())?);
        let names = names.join(" ");
        let key_id = self.key_id;
        let authorization = format!(
            r#"Signature version="1",headers="{names}",keyId="{key_id}",algorithm="rsa-sha256",signature="{signature}""#
        );
        Ok(request.secret_header("authorization", authorization))
    }
}
