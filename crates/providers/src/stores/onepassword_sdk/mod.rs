//! 1Password through its SDK, whose private protocol exists only in a WebAssembly core.

mod cache;
mod client;
mod extism;
mod item;
mod push;
mod session;
mod spec;
mod wasm;

use async_trait::async_trait;
pub use session::{Core, Reply};
pub use spec::Spec;
pub use wasm::WasmCore;

use self::cache::Cache;
use self::client::Client;
use self::session::Session;
use crate::contract::{
    Capabilities, Clients, Evidence, Operation, PropertySupport, ProviderContext, Result, Scope, Selectors,
    StoreBackend, StoreMethod, Support, Tested, Witness, config,
};

/// The `onepasswordSDK` store.
pub struct OnePasswordSdk;

#[async_trait]
impl StoreBackend for OnePasswordSdk {
    const KEY: &'static str = "onepasswordSDK";
    const CAPABILITIES: Capabilities = Capabilities::ReadWrite;
    const SELECTORS: &'static [Selectors] = &[
        Selectors {
            variant: "vault",
            extract_property: PropertySupport::Applied,
            name: Support::Applied,
            path: Support::Applied,
            tags: Support::Limited("their keys are the tags"),
            ..Selectors::KEY_ONLY
        },
        Selectors {
            variant: "environment",
            extract_property: PropertySupport::Applied,
            name: Support::Applied,
            path: Support::Applied,
            ..Selectors::KEY_ONLY
        },
    ];
    const OPERATIONS: &'static [Operation] = &[Operation::Read, Operation::Find, Operation::Push];
    const ABSENCE: Evidence = Evidence::UNSPECIFIC;
    const TESTED: Tested = Tested {
        witness: Witness::Mock,
        details: "1Password's real core on a mock of the service that verifies the login and signatures, shared \
                  with the Go SDK 0.4.1; files and Environments had only a mock of the core.",
    };
    type Spec = Spec;

    fn validate(spec: &Spec, scope: &Scope) -> Result<Vec<String>> {
        check(spec, scope)
            .map_err(|error| error.context("received invalid 1PasswordSdk SecretStore resource"))?;
        Ok(Vec::new())
    }

    fn selectors(spec: &Spec) -> Selectors {
        Self::SELECTORS[usize::from(!spec.environment.is_empty())]
    }

    fn lacks(spec: &Spec) -> &'static [StoreMethod] {
        if spec.environment.is_empty() {
            &[]
        } else {
            &[StoreMethod::PushSecret, StoreMethod::DeleteSecret, StoreMethod::SecretExists]
        }
    }

    async fn build(spec: Spec, context: &ProviderContext) -> Result<Clients> {
        Self::connect(spec, context, Box::new(WasmCore::load(context).await?)).await
    }
}

impl OnePasswordSdk {
    /// Logs in through `core` and looks up the vault.
    pub async fn connect(spec: Spec, context: &ProviderContext, core: Box<dyn Core>) -> Result<Clients> {
        let token = context.secret_text(&spec.auth.service_account_secret_ref).await?;
        let cache = Cache::new(spec.cache.as_ref(), context.clock().clone())?;
        let session = Session::open(core, token, spec.integration_info.unwrap_or_default()).await?;
        Ok(Clients::read_write(Client::new(session, cache, spec.vault, spec.environment).await?))
    }
}

fn check(spec: &Spec, scope: &Scope) -> Result<()> {
    let token = &spec.auth.service_account_secret_ref;
    if token.name.is_empty() || token.key.is_empty() {
        return Err(config("auth.serviceAccountSecretRef needs a name and a key"));
    }
    if spec.vault.is_empty() == spec.environment.is_empty() {
        return Err(config("exactly one of vault and environment must be set"));
    }
    scope.check_namespace(token.namespace.as_deref())
}
