//! How new content of each file takes effect. Everything is validated before the one atomic swap.

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use coffer_auth::authn::{FrontProxy, JwtIssuers, TokenAuthenticator, TokenFile, TokenUser, X509};
use coffer_auth::authz::{Abac, Authorizers};
use coffer_config::authentication::{self, AuthenticationConfiguration, OidcFlags};
use coffer_config::authorization::{self, AuthorizationConfiguration};
use coffer_http::tls::Bundle;

use super::reload::Target;
use super::{Services, Stat};

/// Puts a changed `--authorization-config` file into effect, by replacing the authorizers.
pub(super) struct AuthorizationFile {
    pub(super) initial: AuthorizationConfiguration,
    pub(super) current: Arc<ArcSwap<Authorizers>>,
    pub(super) abac: Option<Arc<Abac>>,
    pub(super) stat: Stat,
    pub(super) services: Services,
}

#[async_trait]
impl Target for AuthorizationFile {
    async fn apply(&self, content: &[u8]) -> Result<(), String> {
        let config = authorization::parse(content, &self.stat).map_err(|error| error.to_string())?;
        config.may_replace(&self.initial)?;
        self.current.store(Arc::new(Authorizers::load(&config, self.abac.as_ref(), &self.services).await?));
        Ok(())
    }
}

/// Puts a changed `--authentication-config` file into effect, by replacing the JWT issuers.
pub(super) struct AuthenticationFile {
    pub(super) initial: AuthenticationConfiguration,
    pub(super) current: Arc<ArcSwap<JwtIssuers>>,
    /// The issuers of service account tokens, which the file may not use for a JWT authenticator.
    pub(super) reserved: Vec<String>,
    pub(super) audiences: Vec<String>,
    pub(super) services: Services,
}

#[async_trait]
impl Target for AuthenticationFile {
    async fn apply(&self, content: &[u8]) -> Result<(), String> {
        let config = authentication::parse(content, &self.reserved).map_err(|error| error.to_string())?;
        config.may_replace(&self.initial)?;
        let issuers = JwtIssuers::new(&config.jwt, self.audiences.clone(), &self.services)?;
        issuers.check().await?;
        self.current.store(Arc::new(issuers));
        Ok(())
    }
}

/// Puts a changed `--oidc-ca-file` into effect, by rebuilding the OpenID Connect issuer with the new CA.
pub(super) struct OidcCaFile {
    pub(super) flags: OidcFlags,
    pub(super) current: Arc<ArcSwap<JwtIssuers>>,
    pub(super) audiences: Vec<String>,
    pub(super) services: Services,
}

#[async_trait]
impl Target for OidcCaFile {
    async fn apply(&self, content: &[u8]) -> Result<(), String> {
        // Without a bundle, the issuer would be verified with the system's roots.
        Bundle::from_pem(content).map_err(|_| "it contains no PEM certificate")?;
        let certificate_authority = String::from_utf8_lossy(content).into_owned();
        let flags = OidcFlags { certificate_authority, ..self.flags.clone() };
        let config = flags.configuration(&[]).map_err(|error| error.to_string())?;

        let issuers = JwtIssuers::new(&config.jwt, self.audiences.clone(), &self.services)?;
        issuers.check().await?;
        self.current.store(Arc::new(issuers));
        Ok(())
    }
}

/// Authenticates the tokens of `--token-auth-file`, and replaces them when the file changes. Clones share the tokens.
#[derive(Clone)]
pub(crate) struct StaticTokens {
    pub(super) path: String,
    pub(super) current: Arc<ArcSwap<TokenFile>>,
    pub(super) audiences: Vec<String>,
}

#[async_trait]
impl Target for StaticTokens {
    async fn apply(&self, content: &[u8]) -> Result<(), String> {
        let text = str::from_utf8(content).map_err(|_| "it is not text")?;
        self.current.store(Arc::new(TokenFile::parse(&self.path, text, self.audiences.clone())?));
        Ok(())
    }
}

#[async_trait]
impl TokenAuthenticator for StaticTokens {
    async fn authenticate(
        &self,
        token: &str,
        audiences: Option<&[String]>,
    ) -> Result<Option<TokenUser>, String> {
        self.current.load_full().authenticate(token, audiences).await
    }
}

/// Puts a changed CA file into effect: that of client certificates, or that of the authenticating proxy.
pub(super) struct CaFile {
    pub(super) authority: Arc<X509>,
    /// The proxy's settings and the other of the two CAs, if both are configured.
    pub(super) other: Option<(FrontProxy, Arc<X509>)>,
}

impl CaFile {
    /// Rejects new `content` that makes clients and the proxy share a CA while any name may act as the proxy. Every
    /// client could then claim to be any user.
    pub(super) fn check(&self, content: &[u8]) -> Result<(), String> {
        self.other
            .as_ref()
            .map_or(Ok(()), |(proxy, other)| proxy.check_separate_from(content, &other.ca_pem()))
    }
}

#[async_trait]
impl Target for CaFile {
    async fn apply(&self, content: &[u8]) -> Result<(), String> {
        self.check(content)?;
        self.authority.set_ca(content).map_err(|error| error.to_string())
    }
}
