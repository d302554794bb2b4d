//! A signed `GetUser` request, which Infisical sends to Oracle Cloud to verify an identity.

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey,
};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use coffer_types::SecretBytes;
use md5::{Digest as _, Md5};
use serde_json::{Value as Json, json};

use super::login::read;
use super::spec::Oci;
use crate::contract::{ProviderContext, Result, config};
use crate::credentials::encrypted_key;
use crate::credentials::jwt::RsaKey;
use crate::credentials::oauth::is_host_label;

pub(super) async fn proof(auth: &Oci, context: &ProviderContext) -> Result<Json> {
    let user = read(context, &auth.user_id).await?;
    let region = read(context, &auth.region).await?;
    let tenancy = read(context, &auth.tenancy_id).await?;
    let fingerprint = read(context, &auth.fingerprint).await?;
    if !is_host_label(&region) {
        return Err(config("invalid OCI region"));
    }

    let pem = context.secret(&auth.private_key).await?;
    let key = match auth.private_key_passphrase.as_ref().filter(|selector| !selector.name.is_empty()) {
        Some(selector) => {
            let der = decrypt(&pem, context.secret(selector).await?.expose());
            let key = der.and_then(|der| RsaKey::from_der(der.expose()).ok());
            key.ok_or_else(|| {
                config("cannot decrypt privateKey: wrong passphrase, or not an AES-encrypted RSA key")
            })?
        }
        None => RsaKey::from_pem(pem.expose())?,
    };

    let host = format!("identity.{region}.oraclecloud.com");
    let date = context.clock().now().strftime("%a, %d %b %Y %H:%M:%S GMT").to_string();
    let signed = format!("date: {date}\n(request-target): get /20160918/users/{user}\nhost: {host}");
    let signature = BASE64_STANDARD.encode(key.sign(signed.as_bytes())?);
    let authorization = format!(
        "Signature version=\"1\",headers=\"date (request-target) host\",\
         keyId=\"{tenancy}/{user}/{fingerprint}\",algorithm=\"rsa-sha256\",signature=\"{signature}\""
    );
    Ok(json!({"userOcid": user, "headers": {"host": host, "date": date, "authorization": authorization}}))
}

/// The DER of a key in encrypted PKCS#8, in OpenSSL's traditional encrypted PEM, or in plain PEM.
fn decrypt(pem: &SecretBytes, passphrase: &[u8]) -> Option<SecretBytes> {
    let block = pem::parse(pem).ok()?;
    if block.tag() == "ENCRYPTED PRIVATE KEY" {
        return encrypted_key::decrypt(block.contents(), passphrase);
    }
    let mut data = zeroize::Zeroizing::new(block.contents().to_vec());
    let Some(info) = block.headers().get("DEK-Info") else { return Some(data.to_vec().into()) };
    let (cipher, iv) = info.split_once(',')?;
    let (algorithm, length) = match cipher.trim() {
        "AES-128-CBC" => (&AES_128, 16),
        "AES-192-CBC" => (&AES_192, 24),
        "AES-256-CBC" => (&AES_256, 32),
        _ => return None,
    };
    let iv: [u8; 16] =
        data_encoding::HEXUPPER_PERMISSIVE.decode(iv.trim().as_bytes()).ok()?.try_into().ok()?;
    let mut key = Md5::digest([passphrase, &iv[..8]].concat()).to_vec();
    key.extend(Md5::digest([&key[..], passphrase, &iv[..8]].concat()));
    let key =
        PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(algorithm, &key[..length]).ok()?).ok()?;
    Some(key.decrypt(&mut data, DecryptionContext::Iv128(iv.into())).ok()?.to_vec().into())
}
