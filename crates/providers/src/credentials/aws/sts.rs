//! The Security Token Service, which takes forms and returns XML.

use jiff::Timestamp;
use serde::Deserialize;

use super::api::{http_client, xml};
use super::{AccessKey, Failure, Service, Session};
use crate::client::Request;
use crate::contract::Result;

pub(super) const VERSION: (&str, &str) = ("Version", "2011-06-15");

/// Calls an action that returns temporary credentials. The request is signed if there is a `key`.
pub(super) async fn credentials(
    session: &Session,
    key: Option<&AccessKey>,
    action: &'static str,
    parameters: &[(&str, &str)],
) -> Result<AccessKey> {
    let context = &session.context;
    let region = session.region();
    let form = [&[("Action", action), VERSION], parameters].concat();
    let mut request = Request::post(Service::STS.endpoint(context, region)).form(&form);
    if let Some(key) = key {
        request = key.sign(request, Service::STS, region).await?.into();
    }

    let request = request.label(format!("sts:{action}")).idempotent(true);
    let response = http_client(session, Service::STS)?.send(action, request).await?;
    if !response.is_success() {
        return Err(Failure::of(&response).into());
    }

    let found = xml::<Envelope>(&response.body).ok_or_else(|| response.malformed())?.result.credentials;
    let expiry: Timestamp = found.expiration.trim().parse().map_err(|_| response.malformed())?;
    Ok(AccessKey {
        id: found.access_key_id.into(),
        secret: found.secret_access_key.into(),
        session_token: Some(found.session_token.into()),
        expiry: Some(expiry.as_second()),
    })
}

#[derive(Deserialize)]
struct Envelope {
    #[serde(
        rename = "AssumeRoleResult",
        alias = "AssumeRoleWithWebIdentityResult",
        alias = "GetSessionTokenResult"
    )]
    result: Output,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Output {
    credentials: Credentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Credentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}
