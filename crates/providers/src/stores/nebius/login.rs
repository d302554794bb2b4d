//! Obtaining IAM tokens.

use std::time::Duration;

use coffer_types::SecretBytes;
use coffer_types::time::Clock;
use prost::Message;
use serde::Deserialize;
use serde_json::json;

use super::spec::WorkloadIdentity;
use crate::client::grpc::{Address, GrpcClient};
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::{Grant, text};
use crate::stores::cloud::malformed;

const EXCHANGE: &str = "nebius.iam.v1.TokenExchangeService/Exchange";
const AUDIENCE: &str = "token-service.iam.new.nebiuscloud.net";
const JWT_SECONDS: i64 = 60;
const JWT_TYPE: &str = "urn:ietf:params:oauth:token-type:jwt";
const FEDERATION_AUDIENCE: &str = "sts.nebius.com";
const FEDERATION_SECONDS: i64 = 600;

pub(super) enum Credentials {
    Token(SecretBytes),
    ServiceAccount { id: String, key_id: String, key: RsaKey, iam: Address },
    Federated { identity: WorkloadIdentity, context: ProviderContext, iam: Address },
}

impl Credentials {
    /// Parses the file that the Nebius CLI generates.
    pub(super) fn service_account(json: &SecretBytes, iam: Address) -> Result<Self> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct File {
            subject_credentials: Subject,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Subject {
            sub: String,
            kid: String,
            private_key: String,
        }
        let file: File = serde_json::from_slice(json.expose()).map_err(|_| {
            config("invalid subject credentials: expected JSON with sub, kid and private-key")
        })?;
        let Subject { sub, kid, private_key } = file.subject_credentials;
        let key = RsaKey::from_pem(SecretBytes::from(private_key).expose())?;
        Ok(Self::ServiceAccount { id: sub, key_id: kid, key, iam })
    }

    pub(super) async fn login(&self, grpc: &GrpcClient, clock: &dyn Clock) -> Result<Grant> {
        let mut request = Exchange {
            grant_type: "urn:ietf:params:oauth:grant-type:token-exchange".to_owned(),
            requested_token_type: "urn:ietf:params:oauth:token-type:access_token".to_owned(),
            ..Exchange::default()
        };

        let iam = match self {
            Self::Token(token) => return Ok((token.clone(), None)),
            Self::ServiceAccount { id, key_id, key, iam } => {
                let now = clock.now().as_second();
                let claims =
                    json!({"iss": id, "sub": id, "aud": [AUDIENCE], "iat": now, "exp": now + JWT_SECONDS});
                request.subject_token = text(&key.sign_jwt(&[("kid", key_id)], &claims)?)?.into();
                request.subject_token_type = JWT_TYPE.into();
                iam
            }
            Self::Federated { identity, context, iam } => {
                let account = &identity.service_account_ref;
                let mut audiences = vec![FEDERATION_AUDIENCE.to_owned()];
                audiences.extend_from_slice(&account.audiences);
                let token = context.service_account_token(account, &audiences, FEDERATION_SECONDS).await?;
                request.subject_token.clone_from(&identity.iam_account);
                request.subject_token_type = "urn:nebius:params:oauth:token-type:subject_identifier".into();
                request.actor_token = text(&token)?.into();
                request.actor_token_type = JWT_TYPE.into();
                iam
            }
        };

        let Token { access_token, expires_in } = grpc.call(iam, EXCHANGE, &request).await?;
        if access_token.is_empty() {
            return Err(malformed("access_token"));
        }
        Ok((access_token.into(), Some(Duration::from_secs(expires_in.try_into().unwrap_or(0)))))
    }
}

#[derive(Message)]
struct Exchange {
    #[prost(string, tag = "1")]
    grant_type: String,
    #[prost(string, tag = "2")]
    requested_token_type: String,
    #[prost(string, tag = "3")]
    subject_token: String,
    #[prost(string, tag = "4")]
    subject_token_type: String,
    #[prost(string, tag = "7")]
    actor_token: String,
    #[prost(string, tag = "8")]
    actor_token_type: String,
}

#[derive(Message)]
struct Token {
    #[prost(string, tag = "1")]
    access_token: String,
    #[prost(int64, tag = "4")]
    expires_in: i64,
}
