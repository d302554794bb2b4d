//! The certificates that Go accepts, and those that it rejects.

use std::time::Duration;

use coffer_http::tls::{Bundle, Trust, Usage, key_pair};
use coffer_sim::peers::Pki;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::UnixTime;

type Issued = CertifiedIssuer<'static, KeyPair>;

/// Issues a certificate. Like the result of `openssl req -x509`, it is marked as a CA unless `change` says
/// otherwise.
fn issue(name: &str, issuer: Option<&Issued>, change: fn(&mut CertificateParams)) -> Issued {
    let mut parameters = CertificateParams::new([name.to_owned()]).expect("a name");
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut parameters);
    let key = KeyPair::generate().expect("a key");
    match issuer {
        Some(issuer) => Issued::signed_by(parameters, key, issuer),
        None => Issued::self_signed(parameters, key),
    }
    .expect("signed")
}

#[test]
fn servers_are_trusted_as_in_go() {
    let own = issue("vault", None, |_| {});
    let ca = issue("ca", None, |_| {});
    let middle = issue("middle", Some(&ca), |_| {});
    let leaf = issue("vault", Some(&middle), |it| it.is_ca = IsCa::ExplicitNoCa);
    let expired = issue("vault", None, |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1));
    let early = issue("vault", None, |it| it.not_before = rcgen::date_time_ymd(3001, 1, 1));
    let client =
        issue("vault", None, |it| it.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    let below = |issuer| issue("vault", Some(issuer), |_| {});

    for (case, bundle, server, expected) in [
        ("self-signed", &own, &own, "Ok"),
        ("a chain", &ca, &leaf, "Ok"),
        ("only the intermediate", &middle, &leaf, "Ok"),
        ("only the leaf", &leaf, &leaf, "Ok"),
        ("a leaf marked as a CA", &ca, &below(&middle), "Ok"),
        ("another name", &ca, &ca, "NotValidForName"),
        ("another key", &own, &issue("vault", None, |_| {}), "BadSignature"),
        ("another CA", &own, &leaf, "UnknownIssuer"),
        ("expired", &expired, &expired, "Expired"),
        ("not valid yet", &early, &early, "NotValidYet"),
        ("for clients", &client, &client, "Eku"),
        ("issued by an expired CA", &expired, &below(&expired), "UnknownIssuer"),
        ("issued by a trusted leaf", &leaf, &below(&leaf), "UnknownIssuer"),
    ] {
        let trust = Trust::new(Some(bundle.pem().as_bytes())).unwrap();
        let result = trust.verify_server_cert(
            server.der(),
            &[middle.der().clone()],
            &"vault".try_into().unwrap(),
            &[],
            UnixTime::now(),
        );
        assert!(format!("{result:?}").contains(expected), "{case}: {result:?}");
    }
}

#[test]
fn a_bundle_needs_one_valid_certificate() {
    let good = issue("ca", None, |_| {}).pem();
    for body in ["AAAA\n-----END CERTIFICATE-----\n", "!\n-----END CERTIFICATE-----\n"] {
        let bad = format!("# comment\n-----BEGIN CERTIFICATE-----\n{body}");
        assert!(Bundle::from_pem(bad.as_bytes()).is_err());
        assert!(Bundle::from_pem((bad + &good).replace('\n', "\r\n").as_bytes()).is_ok(), "{body}");
    }
}

#[test]
fn a_version_1_certificate_is_verified_in_full() {
    let directory = tempfile::tempdir().unwrap();
    let pki = Pki::create(directory.path());
    pki.certificate_v1("ann", "ann", &["dev"]);
    let read = |name| std::fs::read(pki.path(name)).unwrap();
    assert!(key_pair(&read("ann.crt"), &read("admin.key")).is_err());
    assert!(key_pair(b"junk", b"junk").is_err());

    let leaf = key_pair(&read("ann.crt"), &read("ann.key")).unwrap().cert.remove(0);
    assert_eq!(webpki::EndEntityCert::try_from(&leaf).err(), Some(webpki::Error::UnsupportedCertVersion));

    let bundle = Bundle::from_pem(&read("ca.crt")).unwrap();
    let verify = |der: &[u8], time| bundle.verify(der, &[], Usage::Client, time);
    assert_eq!(verify(&leaf, UnixTime::now()), Ok(()));
    assert!(verify(&leaf, UnixTime::since_unix_epoch(Duration::ZERO)).is_err());

    for index in 0..leaf.len() {
        let mut changed = leaf.to_vec();
        changed[index] ^= 1;
        assert!(verify(&changed, UnixTime::now()).is_err(), "byte {index}");
    }
}
