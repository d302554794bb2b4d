//! How new content of each file takes effect. Everything is validated before the one atomic swap.

use std::sync::Arc;

use arc_swap::ArcSwap;
use async_trait::async_trait;
use coffer_config::authentication::{self, AuthenticationConfiguration};
use coffer_config::authorization::{self, AuthorizationConfiguration};

use super::reload::Target;
use super::{Services, Stat};
use crate::authn::{FrontProxy, JwtIssuers, X509};
use crate::authz::{Abac, Authorizers};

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

pub(super) struct AuthenticationFile {
    pub(super) initial: AuthenticationConfiguration,
    pub(super) current: Arc<ArcSwap<JwtIssuers>>,
    /// The issuers of service account tokens.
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

/// The CA of clients or of the authenticating proxy.
pub(super) struct CaFile {
    pub(super) authority: Arc<X509>,
    /// The proxy's settings and the other of the two CAs, if both are configured.
    pub(super) other: Option<(FrontProxy, Arc<X509>)>,
}

impl CaFile {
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
