//! Loading and running the real core.

use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use aws_lc_rs::digest::{SHA256, digest};
use coffer_http::Options;
use coffer_types::SecretBytes;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use wasmi::{CompilationMode, Config, Engine, Error, Instance, Module, Store};

use super::extism::{Host, linker};
use super::session::{Core, Reply};
use crate::client::HttpClient;
use crate::contract::{ProviderContext, ProviderError, Result, config};

/// The environment variable with the path of `core.wasm`, the WebAssembly module of 1Password's SDKs.
const VARIABLE: &str = "COFFER_ONEPASSWORD_CORE";
/// The release whose `internal/wasm/core.wasm` has [`CORE_SHA256`].
const RELEASE: &str = "onepassword-sdk-go 0.4.1";
const CORE_SHA256: &str = "23d115f4ac7519b48172df3e8615945572dbda7033d51b44c9490fd533ae0f23";
const FILE_LIMIT: u64 = 16 * 1024 * 1024;
/// About how many WebAssembly instructions one call to 1Password's core may run. It ends a call that would never
/// return.
const FUEL: u64 = 100_000_000_000;

/// 1Password's WebAssembly core, run in an interpreter. Stores share its code, but not its memory.
pub struct WasmCore {
    module: Module,
    context: ProviderContext,
    http: HttpClient,
    running: Arc<Mutex<Option<Running>>>,
}

struct Running {
    store: Store<Host>,
    instance: Instance,
}

impl WasmCore {
    /// Reads the file that `COFFER_ONEPASSWORD_CORE` names and checks its hash.
    pub async fn load(context: &ProviderContext) -> Result<Self> {
        let path = context.variable(VARIABLE).ok_or_else(|| {
            config(format!("set the operator's {VARIABLE} to the path of core.wasm from {RELEASE}"))
        })?;
        let code = context.read_large_file(path, FILE_LIMIT).await?;
        let module = blocking(move || compile(code.expose())).await?;
        let http = context.http("1PasswordSDK", Options::default())?;
        Ok(Self { module, context: context.clone(), http, running: Arc::default() })
    }
}

#[async_trait]
impl Core for WasmCore {
    async fn call(&self, function: &'static str, input: SecretBytes) -> Result<Reply> {
        let module = self.module.clone();
        let running = self.running.clone();
        let host = Host::new(self.context.clone(), self.http.clone(), Handle::current());
        blocking(move || {
            let mut slot = running.lock();
            // A login gets a new instance, which frees the previous one. A trap leaves the slot empty,
            // because the core's memory is then in an unknown state.
            let mut running = match slot.take().filter(|_| function != "init_client") {
                Some(running) => running,
                None => Running::start(&module, host).map_err(failed)?,
            };
            let reply = running.call(function, input).map_err(failed)?;
            *slot = Some(running);
            Ok(reply)
        })
        .await
    }
}

impl Running {
    fn start(module: &Module, host: Host) -> Result<Self, Error> {
        let mut store = Store::new(module.engine(), host);
        store.limiter(|host| &mut host.limits);
        store.set_fuel(FUEL)?;
        let instance = linker(module.engine())?.instantiate_and_start(&mut store, module)?;
        Ok(Self { store, instance })
    }

    fn call(&mut self, function: &str, input: SecretBytes) -> Result<Reply, Error> {
        self.store.set_fuel(FUEL)?;
        self.store.data_mut().begin(input);
        let code =
            self.instance.get_typed_func::<(), i32>(&self.store, function)?.call(&mut self.store, ())?;
        self.store.data_mut().finish(code)
    }
}

fn compile(code: &[u8]) -> Result<Module> {
    static MODULE: OnceLock<Result<Module>> = OnceLock::new();
    if HEXLOWER.encode(digest(&SHA256, code).as_ref()) != CORE_SHA256 {
        return Err(config(format!(
            "{VARIABLE} must name core.wasm from {RELEASE}, with SHA-256 {CORE_SHA256}"
        )));
    }
    let module = MODULE.get_or_init(|| {
        let mut settings = Config::default();
        settings.consume_fuel(true).ignore_custom_sections(true).compilation_mode(CompilationMode::Lazy);
        Module::new(&Engine::new(&settings), code).map_err(failed)
    });
    module.clone()
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.unwrap_or_else(|_| Err(failed(Error::new("interrupted"))))
}

fn failed(error: Error) -> ProviderError {
    ProviderError::retryable(format!("the 1Password core stopped: {error}"))
}
