//! PKCS#12 archives. They are read as raw bytes and written as base64.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use coffer_types::SecretBytes;
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, Pkcs12Archive, PrivateKey, PrivateKeyChain};

use super::chain::{self, Link, MALFORMED};
use super::key::{Key, UNREADABLE};
use super::pem::Blocks;
use super::{rounds, salts};
use crate::context::Context;
use crate::error::{Fallible, Fault};
use crate::functions::Outcome;
use crate::functions::encoding::to_base64;
use crate::text::utf8;
use crate::value::Value;

/// The cost of reading or writing one PKCS#12 archive in steps, the unit of a render's limit on computation.
const ARCHIVE_STEPS: usize = 100_000;
/// The cost in steps of each round of key derivation when an archive is read.
const ROUND_STEPS: usize = 2;
/// The name of the private key in a written PKCS#12 archive. Upstream leaves the key unnamed, and Java calls an unnamed
/// entry `1`.
const KEY_ALIAS: &str = "1";

pub(super) fn key<'a>(context: &'a Context<'a>, password: Value<'_>, archive: Value<'_>) -> Outcome<'a> {
    let archive = read(context, "pkcs12", password, archive)?;
    context.string(Key::from_der(archive.keys[0].key.as_der()).ok_or(UNREADABLE)?.pkcs8_pem())
}

/// Returns an archive's certificates as PEM: leaf first, or in the archive's order if they form no chain.
pub(super) fn certificates<'a>(
    context: &'a Context<'a>,
    password: Value<'_>,
    archive: Value<'_>,
) -> Outcome<'a> {
    let archive = read(context, "pkcs12 certificate", password, archive)?;
    let links = archive.certs.iter().map(|bag| Link::new(bag.cert.as_der())).collect::<Fallible<Vec<_>>>()?;
    context.string(chain::to_pem(match chain::order(context, &links) {
        Err(Fault::Invalid(_)) => links,
        ordered => ordered?,
    }))
}

fn read(
    context: &Context<'_>,
    what: &str,
    password: Value<'_>,
    archive: Value<'_>,
) -> Fallible<Pkcs12Archive> {
    let rounds = rounds::total(archive.bytes()).ok_or("pkcs12: scrypt is not supported; use PBKDF2")?;
    context.spend(rounds.saturating_mul(ROUND_STEPS).saturating_add(ARCHIVE_STEPS))?;
    let reason = match Pkcs12Archive::from_pkcs12(archive.bytes(), &utf8(password.bytes())) {
        Ok(archive) if archive.certs.is_empty() => "pkcs12: certificate missing",
        Ok(archive) if archive.keys.len() != 1 => "pkcs12: expected exactly one key bag",
        Ok(archive) => return Ok(archive),
        Err(_) => "the password is wrong or the value is not a PKCS#12 archive",
    };
    Err(format!("unable to decode {what} with password: {reason}").into())
}

/// Builds an archive from the arguments, which are certificates, a key and an optional password.
pub(super) fn key_store<'a>(
    context: &'a Context<'a>,
    arguments: &[Value<'a>],
    max_certificates: usize,
) -> Outcome<'a> {
    let certificates = from_pem(arguments[0].bytes(), max_certificates)?;
    let key = PrivateKey::from_der(Key::from_pem(context, arguments[1].bytes())?.0.expose())
        .map_err(|_| UNREADABLE)?;

    let id = digest(&SHA1_FOR_LEGACY_USE_ONLY, certificates.first().ok_or(MALFORMED)?.as_der());
    let mut store = KeyStore::new();
    store.add_entry(
        KEY_ALIAS,
        KeyStoreEntry::PrivateKeyChain(PrivateKeyChain::new(id.as_ref(), key, certificates)),
    );
    write(context, &store, arguments.get(2))
}

pub(super) fn trust_store<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let mut store = KeyStore::new();
    for (index, certificate) in from_pem(arguments[0].bytes(), usize::MAX)?.into_iter().enumerate() {
        // The alias is the subject in the order of RFC 2253. A renewed CA has the same subject as the old
        // one and must not replace it, so a repeated alias gets a suffix.
        let mut alias = certificate.subject().rsplit(", ").collect::<Vec<_>>().join(",");
        while store.entry(&alias).is_some() {
            alias = format!("{alias}#{index}");
        }
        store.add_entry(&alias, KeyStoreEntry::Certificate(certificate));
    }
    write(context, &store, arguments.get(1))
}

fn from_pem(text: &[u8], max_certificates: usize) -> Fallible<Vec<Certificate>> {
    let mut blocks = Blocks(text);
    let all: Option<Vec<_>> = blocks
        .by_ref()
        .take(max_certificates)
        .map(|block| Certificate::from_der(block.der.expose()).ok())
        .collect();
    Ok(all
        .filter(|all| all.len() == max_certificates || blocks.0.trim_ascii().is_empty())
        .ok_or(MALFORMED)?)
}

fn write<'a>(context: &'a Context<'a>, store: &KeyStore, password: Option<&Value<'a>>) -> Outcome<'a> {
    context.spend(ARCHIVE_STEPS)?;
    let password = utf8(password.map_or(b"", |password| password.bytes()));
    // One round suffices, because the archive is encrypted again.
    let archive = store.writer(&password).encryption_iterations(1).mac_iterations(1).write().ok();
    let archive = archive.and_then(|archive| salts::replace(SecretBytes::new(archive).expose(), &password));
    context.string(to_base64(&archive.ok_or("unable to encode pkcs12")?))
}
