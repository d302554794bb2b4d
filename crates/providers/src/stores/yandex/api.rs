//! Endpoint discovery, login and the requests that both services share.

use std::collections::BTreeMap;

use coffer_http::Tls;
use prost::Message;

use super::key::AuthorizedKey;
use super::spec::WorkloadIdentity;
use super::{Spec, api_address};
use crate::client::grpc::{Address, GrpcClient};
use crate::client::{HttpClient, PAGE_LIMIT, Request};
use crate::contract::{ProviderContext, ProviderError, RemoteKey, Result, absent_if};
use crate::credentials::TokenCache;
use crate::credentials::oauth::{Grant, grant, lifetime_until, metadata_client};
use crate::stores::cloud::malformed;

const LIST_ENDPOINTS: &str = "yandex.cloud.endpoint.ApiEndpointService/List";
const CREATE_TOKEN: &str = "yandex.cloud.iam.v1.IamTokenService/Create";
const METADATA_ADDRESS: &str = "169.254.169.254";

pub(super) struct Api {
    provider: &'static str,
    context: ProviderContext,
    grpc: GrpcClient,
    address: Address,
    login: Login,
    token: TokenCache,
    /// The ID of the folder, which is set if remote keys are names.
    folder: Option<String>,
}

enum Login {
    /// A key, and the address of IAM.
    Key(Box<AuthorizedKey>, Address),
    /// A ServiceAccount, and the client of the token service.
    Federated(WorkloadIdentity, Box<HttpClient>),
    /// The instance's service account.
    Instance,
}

impl Api {
    /// Connects to the service with the ID `endpoint` and logs in.
    pub(super) async fn connect(
        spec: Spec,
        context: &ProviderContext,
        provider: &'static str,
        endpoint: &str,
    ) -> Result<Self> {
        let discovery = api_address(&spec)?;
        let key = match spec.auth.authorized_key() {
            Some(selector) => Some(AuthorizedKey::parse(&context.secret(selector).await?)?),
            None => None,
        };
        let authority = match spec.ca_provider {
            Some(ca) => {
                Some(context.secret(&ca.cert_secret_ref.unwrap_or_default()).await?.expose().to_vec())
            }
            None => None,
        };

        let grpc = GrpcClient::new(context, provider, authority.clone())?;
        let endpoints = list_endpoints(&grpc, &discovery).await?;
        let address = |id: &str| match endpoints.get(id) {
            Some(address) => Address::parse(address),
            None => Err(ProviderError::retryable(format!("the API endpoint lists no service {id:?}"))),
        };

        let login = match (spec.auth.workload_identity, key) {
            (Some(identity), _) => {
                let http = context.http(provider, Tls { authority, identity: None }.into())?;
                Login::Federated(identity, Box::new(http))
            }
            (None, Some(key)) => Login::Key(Box::new(key), address("iam")?),
            (None, None) => Login::Instance,
        };
        let api = Self {
            provider,
            context: context.clone(),
            grpc,
            address: address(endpoint)?,
            login,
            token: TokenCache::new(context.clock().clone()),
            folder: spec.fetching.and_then(|fetching| fetching.by_name).map(|by_name| by_name.folder_id),
        };
        api.token.get(api.login()).await.map_err(|error| error.context("failed to create IAM token"))?;
        Ok(api)
    }

    /// The request for a service's `GetEx` method, if keys are names.
    pub(super) fn by_name(&self, remote: &RemoteKey) -> Option<GetByName> {
        let name = FolderAndName { folder_id: self.folder.clone()?, name: remote.key.clone() };
        Some(GetByName { folder_and_name: Some(name), version_id: remote.version.clone() })
    }

    /// Calls a method of the service. A missing resource is an ordinary error: upstream applies no deletion policy
    /// to these providers.
    pub(super) async fn call<M: Message + Default>(
        &self,
        method: &'static str,
        message: &impl Message,
    ) -> Result<M> {
        let reply =
            self.grpc.call_with_token(&self.address, method, message, &self.token, || self.login()).await?;
        reply.message().map_err(|error| absent_if(reply.is_not_found(), error))
    }

    async fn login(&self) -> Result<Grant> {
        match &self.login {
            Login::Key(key, iam) => self.key_token(key, iam).await,
            Login::Federated(identity, http) => identity.exchange(http, &self.context).await,
            Login::Instance => self.instance_token().await,
        }
    }

    async fn key_token(&self, key: &AuthorizedKey, iam: &Address) -> Result<Grant> {
        let request = CreateToken { jwt: key.jwt(self.context.clock().now().as_second())? };
        let Token { iam_token, expires_at } = self.grpc.call(iam, CREATE_TOKEN, &request).await?;
        if iam_token.is_empty() {
            return Err(malformed("iam_token"));
        }
        Ok((iam_token.into(), lifetime_until(&self.context, expires_at.map(|time| time.seconds))))
    }

    async fn instance_token(&self) -> Result<Grant> {
        let host = self.context.variable("YC_METADATA_ADDR").unwrap_or(METADATA_ADDRESS);
        let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token");
        let http = metadata_client(&self.context, self.provider)?;
        grant(&http, "InstanceToken", Request::get(url).header("metadata-flavor", "Google")).await
    }
}

/// The request for a service's `Get` method.
pub(super) fn by_id(remote: &RemoteKey) -> GetById {
    GetById { id: remote.key.clone(), version_id: remote.version.clone() }
}

/// Addresses by service ID.
async fn list_endpoints(grpc: &GrpcClient, discovery: &Address) -> Result<BTreeMap<String, String>> {
    let mut found = BTreeMap::new();
    let mut request = ListEndpoints { page_size: 100, page_token: String::new() };
    for _ in 0..PAGE_LIMIT {
        let page: Endpoints = grpc.call(discovery, LIST_ENDPOINTS, &request).await?;
        found.extend(page.endpoints);
        if found.len() > PAGE_LIMIT {
            break;
        }
        if page.next_page_token.is_empty() {
            return Ok(found);
        }
        request.page_token = page.next_page_token;
    }
    Err(ProviderError::retryable("the list of API endpoints is too long"))
}

#[derive(Message)]
struct ListEndpoints {
    #[prost(int64, tag = "1")]
    page_size: i64,
    #[prost(string, tag = "2")]
    page_token: String,
}

#[derive(Message)]
struct Endpoints {
    /// A list of IDs and addresses, which has the encoding of a map.
    #[prost(btree_map = "string, string", tag = "1")]
    endpoints: BTreeMap<String, String>,
    #[prost(string, tag = "2")]
    next_page_token: String,
}

#[derive(Message)]
struct CreateToken {
    #[prost(string, tag = "2")]
    jwt: String,
}

#[derive(Message)]
struct Token {
    #[prost(string, tag = "1")]
    iam_token: String,
    #[prost(message, optional, tag = "2")]
    expires_at: Option<Timestamp>,
}

#[derive(Message)]
struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
}

#[derive(Message)]
pub(super) struct GetById {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    version_id: String,
}

#[derive(Message)]
pub(super) struct GetByName {
    #[prost(message, optional, tag = "2")]
    folder_and_name: Option<FolderAndName>,
    #[prost(string, tag = "21")]
    version_id: String,
}

#[derive(Message)]
struct FolderAndName {
    #[prost(string, tag = "1")]
    folder_id: String,
    #[prost(string, tag = "2")]
    name: String,
}
