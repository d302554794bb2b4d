//! The functions that the core imports: a part of Extism's host interface, time and randomness.

use std::collections::BTreeMap;
use std::ops::Range;

use coffer_types::SecretBytes;
use serde::Deserialize;
use tokio::runtime::Handle;
use wasmi::{Engine, Error, Linker, StoreLimits, StoreLimitsBuilder};
use zeroize::Zeroizing;

use super::session::Reply;
use crate::client::{HttpClient, Method, Request};
use crate::contract::ProviderContext;

const DOMAINS: [&str; 3] = [".1password.com", ".1password.ca", ".1password.eu"];
/// The memory limit of 1Password's WebAssembly core and, separately, of the buffers of one call to it.
const MEMORY_LIMIT: usize = 256 * 1024 * 1024;

type Caller<'a> = wasmi::Caller<'a, Host>;
type Result<T> = std::result::Result<T, Error>;

pub(super) struct Host {
    context: ProviderContext,
    http: HttpClient,
    runtime: Handle,
    pub(super) limits: StoreLimits,
    call: Call,
}

/// The buffers through which Coffer and 1Password's WebAssembly core exchange data. They live for one call.
#[derive(Default)]
struct Call {
    input: Zeroizing<Vec<u8>>,
    /// The contents of all buffers. Addresses start at 1, because 0 is the empty buffer.
    memory: Zeroizing<Vec<u8>>,
    lengths: BTreeMap<u64, u64>,
    output: (u64, u64),
    error: u64,
    status: u16,
    /// Why an HTTP request of 1Password's core got no response. If the call fails, this replaces the core's own error.
    outage: Option<String>,
}

#[derive(Deserialize)]
struct HttpRequest {
    url: String,
    method: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

impl Host {
    pub(super) fn new(context: ProviderContext, http: HttpClient, runtime: Handle) -> Self {
        let limits = StoreLimitsBuilder::new().memory_size(MEMORY_LIMIT).build();
        Self { context, http, runtime, limits, call: Call::default() }
    }

    pub(super) fn begin(&mut self, input: SecretBytes) {
        self.call = Call { input: input.expose().to_vec().into(), ..Call::default() };
    }

    pub(super) fn finish(&mut self, code: i32) -> Result<Reply> {
        let mut call = std::mem::take(&mut self.call);
        match (code, call.error, call.output) {
            (0, 0, (address, length)) => Ok(Reply::Output(call.bytes(address, length)?.to_vec().into())),
            (_, 0, _) => Err(Error::new(format!("exit code {code}"))),
            (_, error, _) => Ok(Reply::Failure(match call.outage.take() {
                Some(outage) => outage.into(),
                None => call.buffer(error)?.to_vec().into(),
            })),
        }
    }

    fn send(&mut self, request: u64, body: u64) -> Result<u64> {
        let invalid = || Error::new("invalid HTTP request");
        let HttpRequest { url, method, headers } =
            serde_json::from_slice(self.call.buffer(request)?).map_err(|_| invalid())?;
        if !is_allowed(&url) {
            return Err(Error::new("the token's sign-in address is not in a domain of 1Password"));
        }

        let method =
            method.map_or(Ok(Method::GET), |name| name.to_uppercase().parse()).map_err(|_| invalid())?;
        // The core numbers the requests of a session, so none can be repeated.
        let request = Request::new(method, url).idempotent(false).body(self.call.buffer(body)?.to_vec());
        let request =
            headers.iter().fold(request, |request, (name, value)| request.secret_header(name, value));

        match self.runtime.block_on(self.http.send("Request", request)) {
            Ok(response) => {
                self.call.status = response.status;
                self.call.share(response.body.expose())
            }
            // A trap would lose the login, which takes seconds to repeat.
            Err(error) => {
                self.call.status = 500;
                self.call.outage = Some(error.to_string());
                self.call.share(b"{}")
            }
        }
    }

    fn random(&mut self, length: u64) -> Result<u64> {
        let address = self.call.allocate(length)?;
        let filled = self.context.random().fill(self.call.bytes(address, length)?);
        filled.map(|()| address).map_err(|error| Error::new(error.to_string()))
    }
}

impl Call {
    fn allocate(&mut self, length: u64) -> Result<u64> {
        if length == 0 {
            return Ok(0);
        }
        let address = self.memory.len() as u64 + 1;
        self.memory.resize(range(address - 1, length, MEMORY_LIMIT)?.end, 0);
        self.lengths.insert(address, length);
        Ok(address)
    }

    fn length(&self, address: u64) -> u64 {
        self.lengths.get(&address).copied().unwrap_or_default()
    }

    fn bytes(&mut self, address: u64, length: u64) -> Result<&mut [u8]> {
        let range = range(address.saturating_sub(1), length, self.memory.len())?;
        Ok(&mut self.memory[range])
    }

    fn buffer(&mut self, address: u64) -> Result<&mut [u8]> {
        self.bytes(address, self.length(address))
    }

    fn share(&mut self, content: &[u8]) -> Result<u64> {
        let address = self.allocate(content.len() as u64)?;
        self.store(address, content).map(|()| address)
    }

    fn store(&mut self, address: u64, content: &[u8]) -> Result<()> {
        self.bytes(address, content.len() as u64).map(|bytes| bytes.copy_from_slice(content))
    }

    fn load(&mut self, address: u64, length: u64) -> Result<u64> {
        Ok(little_endian(self.bytes(address, length)?))
    }

    fn load_input(&self, offset: u64, length: u64) -> Result<u64> {
        Ok(little_endian(&self.input[range(offset, length, self.input.len())?]))
    }
}

/// Defines the host functions that 1Password's WebAssembly core imports: those of the plugin framework Extism for
/// buffers, input, output and HTTP, and then randomness and time.
pub(super) fn linker(engine: &Engine) -> Result<Linker<Host>> {
    const ENV: &str = "extism:host/env";
    let now = |caller: Caller<'_>| caller.data().context.clock().now().as_millisecond();
    let length = |caller: Caller<'_>, address: u64| caller.data().call.length(address);
    let mut linker = Linker::new(engine);
    linker
        .func_wrap(ENV, "alloc", |mut caller: Caller<'_>, length: u64| {
            caller.data_mut().call.allocate(length)
        })?
        .func_wrap(ENV, "free", |_: u64| ())?
        .func_wrap(ENV, "length", length)?
        .func_wrap(ENV, "length_unsafe", length)?
        .func_wrap(ENV, "load_u8", |mut caller: Caller<'_>, at: u64| {
            caller.data_mut().call.load(at, 1).map(|byte| byte as u32)
        })?
        .func_wrap(ENV, "load_u64", |mut caller: Caller<'_>, at: u64| caller.data_mut().call.load(at, 8))?
        .func_wrap(ENV, "store_u8", |mut caller: Caller<'_>, at: u64, byte: u32| {
            caller.data_mut().call.store(at, &[byte as u8])
        })?
        .func_wrap(ENV, "store_u64", |mut caller: Caller<'_>, at: u64, word: u64| {
            caller.data_mut().call.store(at, &word.to_le_bytes())
        })?
        .func_wrap(ENV, "input_length", |caller: Caller<'_>| caller.data().call.input.len() as u64)?
        .func_wrap(ENV, "input_load_u8", |caller: Caller<'_>, at: u64| {
            caller.data().call.load_input(at, 1).map(|byte| byte as u32)
        })?
        .func_wrap(ENV, "input_load_u64", |caller: Caller<'_>, at: u64| caller.data().call.load_input(at, 8))?
        .func_wrap(ENV, "output_set", |mut caller: Caller<'_>, at: u64, length: u64| {
            caller.data_mut().call.output = (at, length)
        })?
        .func_wrap(ENV, "error_set", |mut caller: Caller<'_>, at: u64| caller.data_mut().call.error = at)?
        .func_wrap(ENV, "http_request", |mut caller: Caller<'_>, request: u64, body: u64| {
            caller.data_mut().send(request, body)
        })?
        .func_wrap(ENV, "http_status_code", |caller: Caller<'_>| u32::from(caller.data().call.status))?
        // The Go SDK does not pass response headers either.
        .func_wrap(ENV, "http_headers", || 0_u64)?
        .func_wrap("op-extism-core", "random_fill_imported", |mut caller: Caller<'_>, length: u32| {
            caller.data_mut().random(length.into())
        })?
        .func_wrap("op-now", "unix_time_milliseconds_imported", now)?
        .func_wrap("zxcvbn", "unix_time_milliseconds_imported", now)?
        .func_wrap("op-time", "utc_offset_seconds", || 0_u64)?;
    Ok(linker)
}

fn range(start: u64, length: u64, limit: usize) -> Result<Range<usize>> {
    let end = start.checked_add(length).filter(|end| *end <= limit as u64);
    Ok(start as usize..end.ok_or_else(|| Error::new("a buffer is out of bounds"))? as usize)
}

fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte))
}

/// Whether `url` is HTTPS in a domain of 1Password. The host comes from the token, which a store's author chooses.
fn is_allowed(url: &str) -> bool {
    let Some((host, _)) = url.strip_prefix("https://").and_then(|rest| rest.split_once('/')) else {
        return false;
    };
    host.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-'))
        && DOMAINS.iter().any(|domain| host.ends_with(domain))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_to_1password_is_allowed() {
        assert!(is_allowed("https://acme.1password.com/api?") && is_allowed("https://a-b.ent.1password.eu/"));
        for url in [
            "http://acme.1password.com/",
            "https://acme.1password.com:8443/",
            "https://acme.1password.com.mock.test/",
            "https://acme.1password.com@mock.test/",
            "https://mock.test#.1password.com/",
            "https://mock.test/.1password.com/",
        ] {
            assert!(!is_allowed(url), "{url}");
        }
    }
}
