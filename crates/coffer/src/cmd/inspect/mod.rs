//! `coffer inspect`: one stored value explained.

pub(crate) mod flags;
pub(crate) mod output;

use std::io::{IsTerminal as _, Read};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use coffer_config::encryption::Transformers;
use coffer_control_plane::encryption;
use coffer_control_plane::routes::at_rest;
use coffer_control_plane::routes::stored::INSPECT;
use coffer_keys::inspect::{Explained, Opened, Stored, dump, explain, reveal};
use coffer_runtime::api::percent_encode;
use coffer_runtime::random::SystemRandom;
use coffer_store::key::{KeyError, clean_prefix};
use coffer_store::kv::{RangeRequest, Revision};
use coffer_types::SecretBytes;
use coffer_types::random::Random;
use coffer_types::terminal::escaped;

use self::flags::Inspect;
use crate::exit::{Exit, Failure};
use crate::flags::storage::StoreFlags;
use crate::flags::{Global, Output};
use crate::print::{self, put, put_secret, say};
use crate::stored::{self, Location};

/// The size limit of an input file. It is above etcd's limit on requests, so a larger file is the wrong one.
const LARGEST_VALUE: u64 = 64 << 20;

/// The description of a value from etcd, and its plaintext if that is available.
type Found = (Explained, Option<SecretBytes>);

/// Describes a value from etcd. Exits with 1 if it is unreadable or under another object's etcd key, and with 4 if it
/// is not recognized.
pub(crate) async fn run(global: &Global, flags: &Inspect) -> Result<Exit, Failure> {
    inspect(global, flags).await.map_err(stored::sanitized)
}

async fn inspect(global: &Global, flags: &Inspect) -> Result<Exit, Failure> {
    let etcd_key = flags.key.as_deref().unwrap_or_default();
    let reader = Reader::new(&flags.store, flags.config.as_deref()).await?;
    if let Some(file) = &flags.file {
        return show(global, flags, &reader.file(file, etcd_key)?);
    }

    if etcd_key.is_empty() {
        return Err(Failure::usage("no etcd key was specified")
            .next("for example: coffer inspect /registry/secrets/NAMESPACE/NAME --etcd-servers URL"));
    }
    let location = stored::open(global, &flags.store).await?;
    if flags.reveal && matches!(location, Location::Server(_)) {
        return Err(Failure::usage("a running server does not reveal stored values")
            .next("get the object: kubectl get secret NAME -o yaml, or stop the server first"));
    }

    let (found, _) = reader.find(&location, etcd_key).await?.ok_or_else(|| missing(etcd_key))?;
    let exit = show(global, flags, &found)?;
    if let Location::Server(server) = &location {
        let Explained { resource, provider, key, .. } = &found.0;
        stored::require_loaded(
            stored::drift(server).await.ok().flatten().as_ref(),
            &[(resource, provider, key)],
        )?;
    }
    Ok(exit)
}

/// The revision of a Secret's stored copy, and the state of the key that encrypts it.
#[derive(serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Written {
    pub(super) revision: Revision,
    /// Whether the encryption key exists only in a server's memory, so that a restart would lose it.
    #[serde(default)]
    pub(super) only_in_memory: bool,
}

/// Describes the stored copy of one Secret, for a command that uses the kubeconfig for something else.
pub(super) async fn secret(
    global: &Global,
    store: &StoreFlags,
    config: Option<&Path>,
    namespace: &str,
    name: &str,
) -> Result<Option<(Explained, Written)>, Failure> {
    let reader = Reader::new(store, config).await?;
    let direct = global.unconnected();
    let location = stored::open(if store.api_server { global } else { &direct }, store).await?;

    for root in reader.roots() {
        let found = reader.find(&location, &format!("{root}secrets/{namespace}/{name}")).await?;
        let Some(((explained, _), revision)) = found else { continue };
        let Location::Server(server) = &location else {
            return Ok(Some((explained, Written { revision, only_in_memory: false })));
        };
        let mut path = format!("{}?resource=secrets&namespace=", at_rest::PATH);
        percent_encode(namespace, &mut path);
        path.push_str("&name=");
        percent_encode(name, &mut path);
        return Ok(Some((explained, stored::query(server, &path).await?)));
    }
    Ok(None)
}

/// Reads and describes values from etcd, with the etcd prefix and the encryption keys that the flags name.
struct Reader<'a> {
    root: String,
    config: Option<&'a Path>,
    transformers: Option<Transformers>,
}

impl<'a> Reader<'a> {
    async fn new(store: &StoreFlags, config: Option<&'a Path>) -> Result<Self, Failure> {
        let random: Arc<dyn Random> = Arc::new(SystemRandom::new());
        let root = clean_prefix(&store.etcd.etcd_prefix).map_err(invalid_prefix)?;
        Ok(Self { root, config, transformers: encryption::readers(config, &random).await? })
    }

    /// Returns the etcd prefixes to search: the configured one, and OpenShift's if that is the default.
    fn roots(&self) -> Vec<&str> {
        [&[&*self.root][..], stored::other_prefixes(self.root.trim_end_matches('/'))].concat()
    }

    fn stored<'v>(&'v self, etcd_key: &'v str, value: &'v [u8]) -> Stored<'v> {
        let prefix = self.roots().into_iter().find(|root| etcd_key.starts_with(root)).unwrap_or(&self.root);
        Stored { etcd_key, value, prefix, transformers: self.transformers.as_ref() }
    }

    /// Reads and explains the value at `etcd_key`. Also returns its revision, which is 0 if it came from a
    /// running server.
    async fn find(&self, location: &Location, etcd_key: &str) -> Result<Option<(Found, Revision)>, Failure> {
        let value = match location {
            Location::File(backup) => backup.value(etcd_key.as_bytes()).map_err(stored::unreadable)?,
            Location::Store(kv) => {
                let request =
                    RangeRequest { start: Bytes::from(etcd_key.to_owned()), ..RangeRequest::default() };
                let found = kv.range(request).await;
                let found = found
                    .map_err(|error| Failure::unreachable(format!("the store did not respond: {error}")))?;
                found.items.first().map(|item| (item.mod_revision, SecretBytes::new(item.value.to_vec())))
            }
            Location::Server(server) => {
                stored::reject_keys(self.config)?;
                let mut path = format!("{INSPECT}?key=");
                percent_encode(etcd_key, &mut path);
                let found: Option<Explained> = stored::query(server, &path).await?;
                return Ok(found.map(|explained| ((explained, None), 0)));
            }
        };
        let Some((revision, value)) = value else { return Ok(None) };
        Ok(Some((explain(&self.stored(etcd_key, value.expose())).map_err(invalid_prefix)?, revision)))
    }

    /// Explains the value in `file`, which has the output of `etcdctl get`.
    fn file(&self, file: &Path, etcd_key: &str) -> Result<Found, Failure> {
        let unusable = |error: &dyn std::fmt::Display| {
            Failure::unreachable(format!("cannot read {}: {error}", file.display()))
                .next("specify a file with the output of `etcdctl get KEY`, or - for standard input")
        };
        let content = read(file).map_err(|error| unusable(&error))?;
        let dumped =
            dump::parse(&self.stored(etcd_key, content.expose())).map_err(|error| unusable(&error))?;
        let found = explain(&self.stored(&dumped.etcd_key, dumped.value.expose())).map_err(invalid_prefix)?;
        if !found.0.readable() && dumped.etcd_key.is_empty() {
            say(
                "coffer: aesgcm and KMS need the value's etcd key to decrypt it\n  specify it: /registry/secrets/NAMESPACE/NAME",
            );
        }
        Ok(found)
    }
}

/// Prints the plaintext with `--reveal` and otherwise the description, and returns the exit code for the value.
fn show(global: &Global, flags: &Inspect, (explained, plain): &Found) -> Result<Exit, Failure> {
    if flags.reveal && explained.readable() && explained.recognised() {
        let Some(plain) = plain else {
            return Err(Failure::usage("the value is encrypted, and no key is available")
                .next("specify the EncryptionConfiguration that has its key: --config FILE"));
        };
        match reveal(plain) {
            Some(document) => put_secret(&document)?,
            None if std::io::stdout().is_terminal() => {
                put_secret(&format!("{}\n", plain.expose().escape_ascii()).into())?
            }
            None => put_secret(plain)?,
        }
        return Ok(Exit::Done);
    }

    put(&match global.output {
        Output::Table => output::render(explained, print::paint(global.color)),
        Output::Json | Output::Yaml | Output::Csv => print::document(explained, global.output)?,
        Output::Name => escaped(&explained.etcd_key) + "\n",
    })?;
    Ok(match &explained.opened {
        None if explained.recognised() => Exit::Done,
        None => Exit::Undetermined,
        Some(Opened::Readable { object: Some(object), .. }) if !object.misplaced => Exit::Done,
        Some(_) => Exit::Problem,
    })
}

fn read(file: &Path) -> std::io::Result<SecretBytes> {
    let input: Box<dyn Read> = if file.as_os_str() == "-" {
        Box::new(std::io::stdin())
    } else {
        Box::new(std::fs::File::open(file)?)
    };
    let mut content = Vec::new();
    if LARGEST_VALUE < input.take(LARGEST_VALUE + 1).read_to_end(&mut content)? as u64 {
        return Err(std::io::Error::other(format!("it is larger than {} MiB", LARGEST_VALUE >> 20)));
    }
    Ok(SecretBytes::new(content))
}

fn invalid_prefix(error: KeyError) -> Failure {
    Failure::usage(format!("--etcd-prefix: {error}"))
}

fn missing(etcd_key: &str) -> Failure {
    Failure::unreachable(format!("{etcd_key} is not in the store"))
        .next("a Secret's key is /registry/secrets/NAMESPACE/NAME; list all with: etcdctl get --prefix --keys-only /registry/")
}
