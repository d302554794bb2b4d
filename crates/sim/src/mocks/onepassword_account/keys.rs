//! JSON Web Keys and the envelopes that they encrypt.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rsa::{OAEP_SHA1_MGF1SHA1, OaepPublicEncryptingKey, PrivateDecryptingKey};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde_json::{Value, json};
use x509_parser::der_parser::parse_der;

use crate::mocks::SigningKey;

const CONTENT_TYPE: &str = "b5+jwk+json";

/// An AES-256 key.
#[derive(Clone, Copy)]
pub(super) struct Key<'a> {
    pub(super) id: &'a str,
    pub(super) bytes: &'a [u8],
}

impl Key<'_> {
    pub(super) fn jwk(self) -> Value {
        json!({
            "alg": "A256GCM", "ext": true, "k": encode(self.bytes), "key_ops": ["encrypt", "decrypt"],
            "kty": "oct", "kid": self.id,
        })
    }

    pub(super) fn seal(self, content: &Value) -> Value {
        let mut data = content.to_string().into_bytes();
        let hash = digest(&SHA256, &data);
        let iv = &hash.as_ref()[..12];
        let nonce = Nonce::try_assume_unique_for_key(iv).expect("12 bytes");
        self.cipher().seal_in_place_append_tag(nonce, Aad::empty(), &mut data).expect("a short message");
        json!({"kid": self.id, "enc": "A256GCM", "cty": CONTENT_TYPE, "iv": encode(iv), "data": encode(&data)})
    }

    pub(super) fn open(self, envelope: &Value) -> Option<Value> {
        let decode = |name: &str| BASE64_URL_SAFE_NO_PAD.decode(envelope[name].as_str()?).ok();
        let (nonce, mut data) = (Nonce::try_assume_unique_for_key(&decode("iv")?).ok()?, decode("data")?);
        let content = self.cipher().open_in_place(nonce, Aad::empty(), &mut data).ok()?;
        serde_json::from_slice(content).ok().filter(|_| envelope["kid"] == self.id)
    }

    fn cipher(self) -> LessSafeKey {
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, self.bytes).expect("32 bytes"))
    }
}

/// The shared RSA test key as a private and a public JWK.
pub(super) fn rsa_jwks(id: &str) -> (Value, Value) {
    let pkcs8 = pkcs8();
    let (_, info) = parse_der(&pkcs8).expect("PKCS#8");
    let pkcs1 = info.as_sequence().and_then(|members| members[2].as_slice()).expect("PKCS#8");
    let (_, key) = parse_der(pkcs1).expect("PKCS#1");
    let numbers = &key.as_sequence().expect("PKCS#1")[1..];
    let jwk = |operation: &str, names: &[&str]| {
        let mut jwk =
            json!({"alg": "RSA-OAEP", "ext": true, "key_ops": [operation], "kty": "RSA", "kid": id});
        for (name, number) in names.iter().zip(numbers) {
            let bytes = number.as_slice().expect("an integer");
            jwk[name] = encode(bytes.strip_prefix(&[0]).unwrap_or(bytes)).into();
        }
        jwk
    };
    (jwk("decrypt", &["n", "e", "d", "p", "q", "dp", "dq", "qi"]), jwk("encrypt", &["n", "e"]))
}

/// Encrypts for the key of [`rsa_jwks`].
pub(super) fn rsa_seal(id: &str, content: &Value) -> Value {
    let public = PrivateDecryptingKey::from_pkcs8(&pkcs8()).expect("an RSA key").public_key();
    let key = OaepPublicEncryptingKey::new(public).expect("an RSA key");
    let mut buffer = vec![0; key.ciphertext_size()];
    let data = key.encrypt(&OAEP_SHA1_MGF1SHA1, content.to_string().as_bytes(), &mut buffer, None);
    json!({"kid": id, "enc": "RSA-OAEP", "cty": CONTENT_TYPE, "data": encode(data.expect("a short message"))})
}

pub(super) fn encode(bytes: &[u8]) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

fn pkcs8() -> Vec<u8> {
    pem::parse(&SigningKey::shared().private_pem).expect("PEM").into_contents()
}
