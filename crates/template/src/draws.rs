//! Records the results of random calls, called *draws*, so that a later render can repeat them.
//!
//! Storing a random seed would not be enough, because RSA and ECDSA keys use their libraries' own randomness.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use aws_lc_rs::digest::{self, SHA256};
use coffer_types::SecretBytes;

use crate::context::{Context, ENTRY};
use crate::error::Fallible;
use crate::format;
use crate::functions::Function;
use crate::value::{ListType, Value};

/// The name prefixes of the template functions that return a new certificate and its key.
const CERTIFICATES: [&str; 3] = ["genCA", "genSelfSignedCert", "genSignedCert"];
/// The name prefixes of the functions that return a new password, token or key.
const CREDENTIALS: [&str; 6] =
    ["randAlpha", "randAscii", "randBytes", "randNumeric", "uuidv4", "genPrivateKey"];
/// The name prefixes of the functions whose result is random but not a credential.
const SALTED: [&str; 8] = [
    "bcrypt",
    "htpasswd",
    "encryptAES",
    "pemToPkcs12",
    "fullPemToPkcs12",
    "pemTruststoreToPKCS12",
    "randInt",
    "shuffle",
];

/// The version and the cost that templates use. A hash with a higher cost could take hours to check.
const BCRYPT_PREFIX: &[u8] = b"$2a$10$";
const BCRYPT_LENGTH: usize = 60;

fn has_prefix_in(prefixes: &[&str], name: &str) -> bool {
    prefixes.iter().any(|prefix| name.starts_with(prefix))
}

/// Remembers what random template functions, such as `randAlphaNum`, have returned, so that rendering again gives the
/// same output. Clones share the record.
///
/// A call is identified by the template's name, the function, its arguments, and the number of such calls before it.
#[derive(Clone, Default)]
pub struct Draws(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The results of earlier renders, by call identifier.
    known: BTreeMap<String, SecretBytes>,
    /// The results of the random calls in the current series of renders, by call identifier.
    used: BTreeMap<String, SecretBytes>,
    /// How often each combination of template, function and arguments has been called in the current series of renders.
    counts: BTreeMap<String, usize>,
    /// The bcrypt hashes of an earlier output that no call has tried yet, each after its user name, if any.
    hashes: Vec<(Vec<u8>, SecretBytes)>,
}

impl Draws {
    /// Creates a record that repeats the results in `known`, which came from [`Self::used`].
    pub fn new(known: BTreeMap<String, SecretBytes>) -> Self {
        Self(Arc::new(Mutex::new(State { known, ..State::default() })))
    }

    /// Lets `bcrypt` and `htpasswd` return a hash from an earlier `output` if it matches their password.
    pub fn reuse_hashes(&self, output: &[u8]) {
        for start in memchr::memmem::find_iter(output, BCRYPT_PREFIX) {
            let Some(hash) = output.get(start..start + BCRYPT_LENGTH) else { continue };
            let before = output[..start].strip_suffix(b":").unwrap_or_default();
            let user = before.rsplit(|byte| byte.is_ascii_whitespace() || b"\"',=".contains(byte)).next();
            self.state().hashes.push((user.unwrap_or_default().to_vec(), hash.to_vec().into()));
        }
    }

    /// Removes and returns the next earlier hash of `user`, or of any user if that is `None`.
    pub(crate) fn take_hash(&self, user: Option<&[u8]>) -> Option<SecretBytes> {
        let hashes = &mut self.state().hashes;
        let position = hashes.iter().position(|(owner, _)| user.is_none_or(|user| owner.ends_with(user)))?;
        Some(hashes.remove(position).1)
    }

    /// Returns the result of each random call since the last [`Engine::rewind`](crate::Engine::rewind), so that it can
    /// be saved and repeated in later renders.
    pub fn used(&self) -> BTreeMap<String, SecretBytes> {
        self.state().used.clone()
    }

    /// Whether `call`, a key of [`Self::used`], generated a password or a key rather than a salt.
    pub fn is_credential(call: &str) -> bool {
        has_prefix_in(&CREDENTIALS, call) || has_prefix_in(&CERTIFICATES, call)
    }

    pub(crate) fn rewind(&self) {
        let State { known, used, counts, .. } = &mut *self.state();
        known.append(used);
        counts.clear();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Calls `function`. A random function's result is recorded, or repeated if it is already known.
    pub(crate) fn invoke<'a>(
        &self,
        context: &'a Context<'a>,
        name: &str,
        function: &Function,
        arguments: &[Value<'a>],
    ) -> Fallible<Value<'a>> {
        if !Self::is_credential(name) && !has_prefix_in(&SALTED, name) {
            return function.invoke(context, arguments);
        }

        let call = self.identify(context, name, arguments)?;
        let known = self.state().known.get(&call).cloned();
        let result = match known {
            Some(result) => result,
            None => encode(function.invoke(context, arguments)?),
        };

        context.allocate(ENTRY + call.len())?;
        let value = decode(context, name, result.expose())?;
        self.state().used.insert(call, result);
        Ok(value)
    }

    /// Returns a call's identifier: the function, a hash of template name and arguments, and a sequence number.
    fn identify<'a>(
        &self,
        context: &'a Context<'a>,
        name: &str,
        arguments: &[Value<'a>],
    ) -> Fallible<String> {
        let mut hash = digest::Context::new(&SHA256);
        for argument in [Value::Str(context.name.as_bytes())].iter().chain(arguments) {
            // Stored identifiers have Go's text for nil.
            let bytes = if argument.is_nil() { &b"<nil>"[..] } else { format::to_bytes(context, *argument)? };
            context.scan(bytes)?;
            hash.update(&(bytes.len() as u64).to_be_bytes());
            hash.update(bytes);
        }

        let call = format!("{name}-{}", data_encoding::HEXLOWER.encode(&hash.finish().as_ref()[..16]));
        let position = *self.state().counts.entry(call.clone()).and_modify(|count| *count += 1).or_default();
        Ok(format!("{call}-{position}"))
    }
}

/// Serializes the result of a random function. A certificate and its key are separated by a zero byte.
fn encode(value: Value<'_>) -> SecretBytes {
    match value {
        Value::Int(number, _) => number.to_string().into(),
        Value::Certificate([certificate, key]) => [certificate.bytes(), key.bytes()].join(&0).into(),
        _ => value.bytes().to_vec().into(),
    }
}

/// Reverses [`encode`] for a result of the function `name`.
fn decode<'a>(context: &'a Context<'a>, name: &str, result: &[u8]) -> Fallible<Value<'a>> {
    const DAMAGED: &str = "the recorded result is damaged";
    if name == "randInt" {
        let number = str::from_utf8(result).ok().and_then(|text| text.parse().ok());
        return Ok(Value::from_int(number.ok_or(DAMAGED)?));
    }
    if !has_prefix_in(&CERTIFICATES, name) {
        return context.string(result);
    }
    let end = memchr::memchr(0, result).ok_or(DAMAGED)?;
    let pair = [context.string(&result[..end])?, context.string(&result[end + 1..])?];
    Ok(Value::Certificate(context.list(ListType::Strings, pair)?.items()))
}
