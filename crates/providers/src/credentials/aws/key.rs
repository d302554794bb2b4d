//! Access keys, their sources and Signature Version 4.

use coffer_types::SecretBytes;
use reqsign_aws_v4::{Credential, ECSCredentialProvider, PayloadChecksumMode, PayloadHash, RequestSigner};
use reqsign_core::SignRequest as _;

use super::instance::Instance;
use super::{SecretRef, Service};
use crate::client::Request;
use crate::contract::{Cause, ProviderContext, ProviderError, Result, config};
use crate::credentials::oauth::{metadata_client, text};
use crate::credentials::reqsign;

/// Permanent or temporary credentials.
#[derive(Clone, PartialEq)]
pub(crate) struct AccessKey {
    pub id: SecretBytes,
    pub secret: SecretBytes,
    pub session_token: Option<SecretBytes>,
    /// The expiry of temporary credentials, in Unix seconds.
    pub expiry: Option<i64>,
}

impl AccessKey {
    pub(super) async fn from_secrets(context: &ProviderContext, source: &SecretRef) -> Result<Self> {
        let failed =
            |name| move |error: ProviderError| error.context(&format!("could not fetch {name} secret"));
        let secret = context.secret(&source.secret_access_key).await.map_err(failed("SecretAccessKey"))?;
        let id = context.secret(&source.access_key_id).await.map_err(failed("accessKeyID"))?;
        let session_token = match &source.session_token {
            Some(selector) => Some(context.secret(selector).await.map_err(failed("SessionToken"))?),
            None => None,
        };
        Ok(Self { id, secret, session_token, expiry: None })
    }

    pub(super) fn from_variables(context: &ProviderContext) -> Option<Self> {
        let variable = |name| context.variable(name).map(|value| SecretBytes::from(value.to_owned()));
        Some(Self {
            id: variable("AWS_ACCESS_KEY_ID").or_else(|| variable("AWS_ACCESS_KEY"))?,
            secret: variable("AWS_SECRET_ACCESS_KEY").or_else(|| variable("AWS_SECRET_KEY"))?,
            session_token: variable("AWS_SESSION_TOKEN"),
            expiry: None,
        })
    }

    pub(super) async fn from_instance(context: &ProviderContext) -> Result<Self> {
        let key = async { Instance::connect(context).await?.key().await };
        key.await.map_err(|error| {
            error
                .context("the spec has no auth and the operator has no AWS credentials")
                .caused_by(Cause::NoIdentity)
        })
    }

    /// The key of the container endpoint (EKS Pod Identity), or `None` if there is no such endpoint.
    pub(super) async fn from_container(context: &ProviderContext) -> Result<Option<Self>> {
        let http = metadata_client(context, Service::STS.label)?;
        let credential = reqsign::load(ECSCredentialProvider::new(), context, &http).await?;
        Ok(credential.map(|credential| Self {
            id: credential.access_key_id.into(),
            secret: credential.secret_access_key.into(),
            session_token: credential.session_token.map(Into::into),
            expiry: credential.expires_in.map(|time| time.as_second()),
        }))
    }

    /// Signs the method, URL, headers and body of `request`.
    pub(super) async fn sign(
        &self,
        request: Request,
        service: Service,
        region: &str,
    ) -> Result<http::Request<Vec<u8>>> {
        let session_token = self.session_token.as_ref().map(text).transpose()?;
        let credential = Credential {
            access_key_id: text(&self.id)?.to_owned(),
            secret_access_key: text(&self.secret)?.to_owned(),
            session_token: session_token.filter(|token| !token.is_empty()).map(str::to_owned),
            expires_in: None,
        };

        let (mut parts, body) = request.build()?.into_parts();
        let library = reqsign::signing_context();
        let signing = async {
            let hash = reqsign_core::hash::hex_sha256(library.crypto_provider()?, &body)?;
            parts.extensions.insert(PayloadHash::new(hash)?);
            // Third parties pass requests on to STS, and Google rejects one that has the header with that hash.
            let is_sts = service.name == Service::STS.name;
            RequestSigner::new(service.name, region)
                .with_payload_checksum_mode(if is_sts {
                    PayloadChecksumMode::NoHeader
                } else {
                    PayloadChecksumMode::XAmzSha256
                })
                .sign_request(&library, &mut parts, Some(&credential), None)
                .await
        };
        signing.await.map_err(|_| {
            config("cannot sign the request: the access key or the endpoint is empty or invalid")
        })?;
        Ok(http::Request::from_parts(parts, body))
    }
}
