//! Yandex Certificate Manager.

use async_trait::async_trait;
use coffer_types::SecretBytes;
use prost::Message;

use super::Spec;
use super::api::{Api, by_id};
use crate::contract::{
    Capabilities, Clients, Document, Evidence, Operation, OwnIdentity, PropertySupport, ProviderContext,
    RemoteKey, RemoteRef, Result, Scope, SecretMap, SecretsClient, Selectors, StoreBackend, Support, Tested,
    Validation, Witness, config,
};
use crate::stores::cloud::malformed;

const GET: &str = "yandex.cloud.certificatemanager.v1.CertificateContentService/Get";
const GET_BY_NAME: &str = "yandex.cloud.certificatemanager.v1.CertificateContentService/GetEx";

/// The `yandexcertificatemanager` provider.
pub struct CertificateManager;

#[async_trait]
impl StoreBackend for CertificateManager {
    const KEY: &'static str = "yandexcertificatemanager";
    const CAPABILITIES: Capabilities = Capabilities::ReadOnly;
    const SELECTORS: &'static [Selectors] =
        &[Selectors { version: Support::Applied, property: PropertySupport::Applied, ..Selectors::KEY_ONLY }];
    const OPERATIONS: &'static [Operation] = &[Operation::Read];
    const ABSENCE: Evidence = Evidence::OwnError;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "a mock, shared with ESO 0.16.2 except for `version`, `byName`, `workloadIdentity` and the \
                  instance's service account.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        super::validate(spec, scope)
    }

    fn own_identity(spec: &serde_json::Value) -> Option<OwnIdentity> {
        super::own_identity(spec)
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        let api =
            Api::connect(spec, context, "Yandex/CertificateManager", "certificate-manager-data").await?;
        Ok(Clients::read_only(Client(api)))
    }
}

struct Client(Api);

#[async_trait]
impl SecretsClient for Client {
    async fn fetch(&self, remote: &RemoteKey) -> Result<Document> {
        let content: Content = match self.0.by_name(remote) {
            Some(request) => self.0.call(GET_BY_NAME, &request).await?,
            None => self.0.call(GET, &by_id(remote)).await?,
        };
        if content.chain.is_empty() && content.private_key.is_empty() {
            return Err(malformed("certificate_chain"));
        }
        Ok(Document::new(content.encode_to_vec().into()))
    }

    fn value(&self, document: &Document, remote: &RemoteRef) -> Result<SecretBytes> {
        let Content { chain, private_key } = decode(document)?;
        Ok(match remote.property.as_str() {
            "" | "chainAndPrivateKey" => lines(&[lines(&chain), private_key]).into(),
            "chain" => lines(&chain).into(),
            "privateKey" => lines(&[private_key]).into(),
            other => return Err(config(format!("unsupported property '{other}'"))),
        })
    }

    fn map(&self, document: &Document, _: &RemoteRef) -> Result<SecretMap> {
        let Content { chain, private_key } = decode(document)?;
        Ok([("chain".to_owned(), chain.join("\n").into()), ("privateKey".to_owned(), private_key.into())]
            .into())
    }

    async fn validate(&self) -> Result<Validation> {
        Ok(Validation::Ready)
    }
}

fn decode(document: &Document) -> Result<Content> {
    Content::decode(document.content.expose()).map_err(|_| malformed("certificate_chain"))
}

/// Joins PEM blocks, each with exactly one final newline.
fn lines(blocks: &[String]) -> String {
    blocks.iter().flat_map(|block| [block.trim(), "\n"]).collect()
}

/// The response of both methods.
#[derive(Message)]
struct Content {
    #[prost(string, repeated, tag = "3")]
    chain: Vec<String>,
    #[prost(string, tag = "4")]
    private_key: String,
}
