//! Access keys, their sources and Signature Version 4.

use coffer_types::SecretBytes;
use reqsign_aws_v4::{
    Credential, DefaultCredentialProvider, ECSCredentialProvider, IMDSv2CredentialProvider, RequestSigner,
};
use reqsign_core::{ProvideCredential, SignRequest as _};

use super::{SecretRef, Service};
use crate::client::Request;
use crate::contract::{ProviderContext, ProviderError, Result, config};
use crate::credentials::oauth::{metadata_client, text};
use crate::credentials::reqsign;

/// Permanent or temporary credentials.
#[derive(Clone, PartialEq)]
pub(crate) struct AccessKey {
    pub id: SecretBytes,
    pub secret: SecretBytes,
    pub session_token: Option<SecretBytes>,
    /// In Unix seconds.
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

    /// Tries the profile files, the container endpoint (EKS Pod Identity) and the instance's role.
    /// Unlike reqsign's own chain, it stops at a source that fails, so an outage never selects the node's role.
    pub(super) async fn from_host(context: &ProviderContext) -> Result<Self> {
        let profile = DefaultCredentialProvider::builder().no_env().no_sso().no_process().no_ecs().no_imds();
        if let Some(key) = Self::load(profile.build(), context).await? {
            return Ok(key);
        }
        match Self::load(ECSCredentialProvider::new(), context).await? {
            Some(key) => Ok(key),
            None => Self::from_instance(context).await,
        }
    }

    pub(super) async fn from_instance(context: &ProviderContext) -> Result<Self> {
        let missing = "the spec has no auth and the operator has no AWS credentials";
        let key = Self::load(IMDSv2CredentialProvider::new(), context)
            .await
            .map_err(|error| error.context(missing))?;
        key.ok_or_else(|| ProviderError::Auth(missing.to_owned()))
    }

    async fn load(
        source: impl ProvideCredential<Credential = Credential>,
        context: &ProviderContext,
    ) -> Result<Option<Self>> {
        let credential =
            reqsign::load(source, context, &metadata_client(context, Service::STS.label)?).await?;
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
            parts.headers.insert("x-amz-content-sha256", hash.parse()?);
            RequestSigner::new(service.name, region)
                .sign_request(&library, &mut parts, Some(&credential), None)
                .await
        };
        signing.await.map_err(|_| {
            config("cannot sign the request: the access key or the endpoint is empty or invalid")
        })?;
        Ok(http::Request::from_parts(parts, body))
    }
}
