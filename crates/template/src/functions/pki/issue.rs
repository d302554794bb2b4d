//! Issues certificates.

use std::time::Duration;

use aws_lc_rs::rsa::KeySize;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType,
};

use super::chain;
use super::key::{Key, UNREADABLE};
use super::pem::{self, Blocks};
use crate::context::Context;
use crate::error::Fallible;
use crate::functions::encoding::from_base64;
use crate::functions::{Outcome, Type, random};
use crate::text::utf8;
use crate::value::{ListType, Value};

/// A certificate that is ready to be signed.
pub(super) struct Request<'a> {
    context: &'a Context<'a>,
    parameters: CertificateParams,
}

impl<'a> Request<'a> {
    /// Prepares a CA certificate. The arguments are a common name and a lifetime in days.
    pub(super) fn authority(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Fallible<Self> {
        let mut parameters = parameters(context, arguments[0].bytes(), arguments[1].int())?;
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.key_usages.push(KeyUsagePurpose::KeyCertSign);
        Ok(Self { context, parameters })
    }

    /// Prepares a leaf certificate. The arguments are a common name, IP addresses, DNS names and days.
    pub(super) fn leaf(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Fallible<Self> {
        let mut parameters = parameters(context, arguments[0].bytes(), arguments[3].int())?;
        parameters.is_ca = IsCa::ExplicitNoCa;

        let text = |value: &Value<'a>| -> Fallible<String> {
            context.spend(16 + value.bytes().len())?;
            Ok(utf8(Type::Str.accept(*value)?.bytes()).into_owned())
        };
        for name in arguments[2].items() {
            let name = text(name)?.try_into().map_err(|_| "error processing alternate dns name")?;
            parameters.subject_alt_names.push(SanType::DnsName(name));
        }
        for address in arguments[1].items() {
            parameters
                .subject_alt_names
                .push(SanType::IpAddress(text(address)?.parse().map_err(|_| "error parsing ip")?));
        }
        Ok(Self { context, parameters })
    }

    /// Signs the certificate with `issuer`, or else with its own key. An RSA key is generated if `key` is `None`.
    pub(super) fn sign(self, issuer: Option<Value<'a>>, key: Option<Value<'a>>) -> Outcome<'a> {
        let Self { context, mut parameters } = self;
        let key = match key {
            Some(text) => Key::from_pem(context, text.bytes())?,
            None => Key::generate_rsa(context, KeySize::Rsa2048)?,
        };
        let signer = |key: &Key| KeyPair::try_from(key.0.expose()).map_err(|_| UNREADABLE);

        let certificate = match issuer {
            Some(Value::Certificate([certificate, issuer_key])) => {
                let der = Blocks(certificate.bytes()).first()?;
                let issuer_key = signer(&Key::from_pem(context, issuer_key.bytes())?)?;
                let matches_certificate = *chain::parse(der.expose())?.public_key().subject_public_key.data
                    == *issuer_key.public_key_raw();
                if !matches_certificate {
                    return Err(
                        "error creating certificate: the CA's key does not match its certificate".into()
                    );
                }
                let issuer = Issuer::from_ca_cert_der(&der.expose().into(), issuer_key)
                    .map_err(|_| chain::MALFORMED)?;
                parameters.use_authority_key_identifier_extension = true;
                parameters.signed_by(&signer(&key)?, &issuer)
            }
            _ => parameters.self_signed(&signer(&key)?),
        };

        let certificate = certificate.map_err(|_| "error creating certificate")?;
        pair(context, pem::encode("CERTIFICATE", certificate.der()), key.traditional_pem().ok_or(UNREADABLE)?)
    }
}

fn parameters(context: &Context<'_>, name: &[u8], days: i64) -> Fallible<CertificateParams> {
    let now = context.engine.clock.now().as_second();
    let date = |seconds: i64| match u64::try_from(seconds) {
        Ok(since_1970) if seconds <= jiff::Timestamp::MAX.as_second() => {
            Ok(rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(since_1970))
        }
        _ => Err("the validity is outside the years 1970 to 9999"),
    };

    let mut parameters = CertificateParams::default();
    parameters.not_before = date(now)?;
    parameters.not_after = date(days.saturating_mul(86_400).saturating_add(now))?;
    parameters.serial_number = Some(random::bytes::<16>(context)?.to_vec().into());
    parameters.distinguished_name = DistinguishedName::new();
    if !name.is_empty() {
        parameters.distinguished_name.push(DnType::CommonName, utf8(name));
    }
    parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
    parameters.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(parameters)
}

/// Implements `buildCustomCert`, whose arguments are a certificate and a key, each as base64 of PEM.
pub(super) fn custom<'a>(context: &'a Context<'a>, arguments: &[Value<'a>]) -> Outcome<'a> {
    let certificate = from_base64(arguments[0].bytes()).ok_or("unable to decode base64 certificate")?;
    let key = from_base64(arguments[1].bytes()).ok_or("unable to decode base64 private key")?;
    chain::parse(Blocks(&certificate).first()?.expose())?;
    Key::from_pem(context, &key)?;
    pair(context, certificate, key)
}

fn pair<'a>(context: &'a Context<'a>, certificate: Vec<u8>, key: Vec<u8>) -> Outcome<'a> {
    Ok(Value::Certificate(
        context.list(ListType::Strings, [context.string(certificate)?, context.string(key)?])?.items(),
    ))
}
