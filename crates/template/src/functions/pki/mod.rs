//! Keys, certificates and their containers.
//!
//! Library errors are replaced by fixed messages, because they can quote their input.
//! RSA and ECDSA keys and signatures take their randomness from the libraries.

mod chain;
mod issue;
mod jwk;
mod key;
mod pem;
mod pkcs12;
mod rounds;
mod salts;

use self::issue::Request;
use super::Type::{Certificate, Int, List, Str};
use super::{Function, function};
use crate::value::Value;

const NO_PASSWORD: Value<'static> = Value::EMPTY;

pub(super) const FUNCTIONS: &[Function] = &[
    function("filterPEM", &[Str, Str], |c, a| c.string(pem::filter(a[0].bytes(), a[1].bytes())?)),
    function("filterCertChain", &[Str, Str], |c, a| c.string(chain::filter(c, a[0].bytes(), a[1].bytes())?)),
    function("certSANs", &[Str], chain::alternative_names),
    function("jwkPublicKeyPem", &[Str], |c, a| c.string(jwk::public_pem(a[0].bytes())?)),
    function("jwkPrivateKeyPem", &[Str], |c, a| c.string(jwk::private_pem(c, a[0].bytes())?)),
    function("rsaDecrypt", &[Str, Str, Str, Str], key::rsa_decrypt),
    function("pkcs12key", &[Str], |c, a| pkcs12::key(c, NO_PASSWORD, a[0])),
    function("pkcs12keyPass", &[Str, Str], |c, a| pkcs12::key(c, a[0], a[1])),
    function("pkcs12cert", &[Str], |c, a| pkcs12::certificates(c, NO_PASSWORD, a[0])),
    function("pkcs12certPass", &[Str, Str], |c, a| pkcs12::certificates(c, a[0], a[1])),
    function("pemToPkcs12", &[Str, Str], |c, a| pkcs12::key_store(c, a, 1)),
    function("pemToPkcs12Pass", &[Str, Str, Str], |c, a| pkcs12::key_store(c, a, 1)),
    function("fullPemToPkcs12", &[Str, Str], |c, a| pkcs12::key_store(c, a, usize::MAX)),
    function("fullPemToPkcs12Pass", &[Str, Str, Str], |c, a| pkcs12::key_store(c, a, usize::MAX)),
    function("pemTruststoreToPKCS12", &[Str], pkcs12::trust_store),
    function("pemTruststoreToPKCS12Pass", &[Str, Str], pkcs12::trust_store),
    function("genPrivateKey", &[Str], key::generate),
    function("buildCustomCert", &[Str, Str], issue::custom),
    function("genCA", &[Str, Int], |c, a| Request::authority(c, a)?.sign(None, None)),
    function("genCAWithKey", &[Str, Int, Str], |c, a| Request::authority(c, a)?.sign(None, Some(a[2]))),
    function("genSelfSignedCert", &[Str, List, List, Int], |c, a| Request::leaf(c, a)?.sign(None, None)),
    function("genSelfSignedCertWithKey", &[Str, List, List, Int, Str], |c, a| {
        Request::leaf(c, a)?.sign(None, Some(a[4]))
    }),
    function("genSignedCert", &[Str, List, List, Int, Certificate], |c, a| {
        Request::leaf(c, a)?.sign(Some(a[4]), None)
    }),
    function("genSignedCertWithKey", &[Str, List, List, Int, Certificate, Str], |c, a| {
        Request::leaf(c, a)?.sign(Some(a[4]), Some(a[5]))
    }),
];
