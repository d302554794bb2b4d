//! Hashes, password hashes and AES.
//!
//! A salted result stays the same while its input does, because a change of the Secret restarts its pods. `bcrypt` and
//! `htpasswd` first look for a fitting hash in the Secret, which ESO or an earlier release may have salted.

use aws_lc_rs::cipher::{
    AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey, PaddedBlockEncryptingKey,
    UnboundCipherKey,
};
use aws_lc_rs::digest::{self, SHA1_FOR_LEGACY_USE_ONLY as SHA1, SHA256, SHA512};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::hmac;

use super::Type::{Str, Uint32};
use super::encoding::{from_base64, to_base64};
use super::{Function, Outcome, function, random, variadic};
use crate::context::Context;
use crate::error::Fallible;
use crate::value::Value;

/// The cost of one bcrypt hash in steps, the unit of a render's limit on computation. One render can afford about 50.
const BCRYPT_STEPS: usize = 95_000;
/// The cost of one `derivePassword` call in steps. One render can afford about 10.
const SCRYPT_STEPS: usize = 475_000;
/// The size of the table that scrypt builds with the parameters of `derivePassword`.
const SCRYPT_MEMORY: usize = 32 << 20;

pub(super) const FUNCTIONS: &[Function] = &[
    function("sha1sum", &[Str], |c, a| sum(c, &SHA1, a[0])),
    function("sha256sum", &[Str], |c, a| sum(c, &SHA256, a[0])),
    function("sha512sum", &[Str], |c, a| sum(c, &SHA512, a[0])),
    function("adler32sum", &[Str], |c, a| c.string(adler2::adler32_slice(a[0].bytes()).to_string())),
    function("bcrypt", &[Str], |c, a| bcrypt(c, None, a[0].bytes())),
    // External Secrets 0.16 takes two arguments; later versions add the algorithm.
    variadic("htpasswd", &[Str, Str], Str, htpasswd),
    function("encryptAES", &[Str, Str], encrypt),
    function("decryptAES", &[Str, Str], decrypt),
    function("derivePassword", &[Uint32, Str, Str, Str, Str], derive_password),
];

fn sum<'a>(context: &'a Context<'a>, algorithm: &'static digest::Algorithm, text: Value<'a>) -> Outcome<'a> {
    context.string(data_encoding::HEXLOWER.encode(digest::digest(algorithm, text.bytes()).as_ref()))
}

/// How many bcrypt hashes from the Secret's earlier content a call tests against its password before it computes a new
/// one. More than one lets it skip hashes that others have added. Each test takes as long as a new hash.
const EARLIER_HASHES: usize = 3;

/// Returns an earlier hash that matches the password, so that the Secret does not change, or else a new one.
fn bcrypt<'a>(context: &'a Context<'a>, user: Option<&[u8]>, password: &[u8]) -> Outcome<'a> {
    if 72 < password.len() {
        return Err("bcrypt cannot hash a password of more than 72 bytes".into());
    }

    context.spend(BCRYPT_STEPS)?;
    let salt = salt(context, user)?;
    for earlier in std::iter::from_fn(|| context.engine.draws.as_ref()?.take_hash(user)).take(EARLIER_HASHES)
    {
        if str::from_utf8(earlier.expose()).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
        {
            return context.string(earlier.expose());
        }
    }

    let hash = bcrypt::hash_with_salt(password, 10, salt).map_err(|_| "bcrypt failed")?;
    context.string(hash.format_for_version(bcrypt::Version::TwoA))
}

/// The salt of the next hash. It must not depend on the password, or a guess could be tested without running bcrypt.
fn salt(context: &Context<'_>, user: Option<&[u8]>) -> Fallible<[u8; 16]> {
    let Some(seed) = &context.engine.salt_seed else { return random::bytes(context) };
    // A user's hash does not change when another user is added before it.
    let position = if user.is_some() { 0 } else { context.salts.replace(context.salts.get() + 1) };
    Ok(derive(seed.as_bytes(), &[context.name.as_bytes(), &position.to_be_bytes(), user.unwrap_or_default()]))
}

/// The first 16 bytes of the HMAC-SHA256 of `parts`.
fn derive(key: &[u8], parts: &[&[u8]]) -> [u8; 16] {
    let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    parts.iter().for_each(|part| mac.update(part));
    let tag = mac.sign();
    std::array::from_fn(|at| tag.as_ref()[at])
}

fn htpasswd<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let user = arguments[0].bytes();
    let password = arguments[1].bytes();
    context.string(match arguments[2..] {
        [_, _, ..] => return Err("too many arguments".into()),
        _ if user.contains(&b':') => return Err("the user name cannot contain a colon".into()),
        [Value::Str(b"sha")] => {
            [user, b":{SHA}", to_base64(digest::digest(&SHA1, password).as_ref()).as_bytes()].concat()
        }
        _ => [user, b":", bcrypt(context, Some(user), password)?.bytes()].concat(),
    })
}

/// Derives the key of `encryptAES` and `decryptAES` as sprig does: it is the password itself, truncated or padded with
/// zeros to 32 bytes.
fn aes_key(password: Value<'_>) -> Result<UnboundCipherKey, Unspecified> {
    let key: [u8; 32] = std::array::from_fn(|at| password.bytes().get(at).copied().unwrap_or(0));
    UnboundCipherKey::new(&AES_256, &key)
}

fn encrypt<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let mut buffer = arguments[1].bytes().to_vec();
    if buffer.is_empty() {
        return Ok(Value::EMPTY);
    }

    // As in AES-SIV, the vector is a MAC of the text, which reveals only whether two texts are equal.
    let iv = derive(arguments[0].bytes(), &[b"encryptAES", &buffer]);
    aes_key(arguments[0])
        .and_then(PaddedBlockEncryptingKey::cbc_pkcs7)
        .and_then(|key| key.less_safe_encrypt(&mut buffer, EncryptionContext::Iv128(iv.into())))
        .map_err(|_| "encryption failed")?;
    context.string(to_base64(&[&iv[..], &buffer].concat()))
}

fn decrypt<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    const FAILED: &str = "the password is wrong or the ciphertext is damaged";
    if arguments[1].bytes().is_empty() {
        return Ok(Value::EMPTY);
    }

    let mut buffer = from_base64(arguments[1].bytes()).ok_or("illegal base64 data")?;
    let (iv, blocks) =
        buffer.split_first_chunk_mut::<16>().filter(|(_, blocks)| !blocks.is_empty()).ok_or(FAILED)?;
    let length = aes_key(arguments[0])
        .and_then(PaddedBlockDecryptingKey::cbc_pkcs7)
        .and_then(|key| key.decrypt(blocks, DecryptionContext::Iv128((*iv).into())))
        .map_err(|_| FAILED)?
        .len();
    Ok(Value::Str(&context.keep(buffer)?[16..16 + length]))
}

/// Implements the Master Password algorithm, whose specification fixes the templates and alphabets.
fn derive_password<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let [kind, password, user, site] = [1, 2, 3, 4].map(|at| arguments[at].bytes());
    let Some(templates) = templates(kind) else {
        return Err("the password type must be maximum, long, medium, short, basic or pin".into());
    };
    context.fits(SCRYPT_MEMORY)?;
    context.spend(SCRYPT_STEPS)?;

    let scoped =
        |name: &[u8]| [&b"com.lyndir.masterpassword"[..], &(name.len() as u32).to_be_bytes(), name].concat();
    let mut key = vec![0; 64];
    let cost = scrypt::Params::new(15, 8, 2).map_err(|_| "scrypt failed")?;
    scrypt::scrypt(password, &scoped(user), &cost, &mut key).map_err(|_| "scrypt failed")?;
    let message = [&scoped(site)[..], &(arguments[0].int() as u32).to_be_bytes()].concat();
    let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, context.keep(key)?), &message);

    let template = templates.split(' ').cycle().nth(seed.as_ref()[0].into()).unwrap_or_default();
    let characters = template.bytes().map(alphabet).zip(&seed.as_ref()[1..]);
    context.string(characters.map(|(set, pick)| set[usize::from(*pick) % set.len()]).collect::<Vec<_>>())
}

/// Returns the space-separated templates for a password type. Each letter selects an [`alphabet`].
fn templates(kind: &[u8]) -> Option<&'static str> {
    Some(match kind {
        b"maximum" => "anoxxxxxxxxxxxxxxxxx axxxxxxxxxxxxxxxxxno",
        b"long" => {
            "CvcvnoCvcvCvcv CvcvCvcvnoCvcv CvcvCvcvCvcvno CvccnoCvcvCvcv CvccCvcvnoCvcv CvccCvcvCvcvno \
             CvcvnoCvccCvcv CvcvCvccnoCvcv CvcvCvccCvcvno CvcvnoCvcvCvcc CvcvCvcvnoCvcc CvcvCvcvCvccno \
             CvccnoCvccCvcv CvccCvccnoCvcv CvccCvccCvcvno CvcvnoCvccCvcc CvcvCvccnoCvcc CvcvCvccCvccno \
             CvccnoCvcvCvcc CvccCvcvnoCvcc CvccCvcvCvccno"
        }
        b"medium" => "CvcnoCvc CvcCvcno",
        b"short" => "Cvcn",
        b"basic" => "aaanaaan aannaaan aaannaaa",
        b"pin" => "nnnn",
        _ => return None,
    })
}

fn alphabet(class: u8) -> &'static [u8] {
    const ALL: &[u8] = b"AEIOUaeiouBCDFGHJKLMNPQRSTVWXYZbcdfghjklmnpqrstvwxyz0123456789!@#$%^&*()";
    match class {
        b'v' => &ALL[5..10],
        b'C' => &ALL[10..31],
        b'c' => &ALL[31..52],
        b'a' => &ALL[..52],
        b'n' => &ALL[52..62],
        b'o' => b"@&%?,=[]_:-+*$#!'^~;()/.",
        _ => ALL,
    }
}
