//! The decoders with which `coffer credentials` reads the values of Secrets.

use std::hash::RandomState;

use coffer_inventory::credentials::find::{self, MAX_PER_KEY};
use coffer_inventory::credentials::validity::{self, Pem, Validity};
use jiff::Timestamp;

/// Any value, under each kind of key.
pub(crate) fn value(data: &[u8]) {
    for key in ["password", "config.yaml", "tls.crt"] {
        let secret = [(key.to_owned(), data.to_vec().into())].into_iter().collect();
        let found = find::credentials("name", &secret, &RandomState::new());
        assert!(found.len() <= MAX_PER_KEY + 1, "the credentials of a key are limited");
        for credential in found {
            assert!(credential.key == key, "only the key names a credential");
            check(credential.validity);
        }
    }
}

pub(crate) fn certificate(data: &[u8]) {
    let pem = Pem::find(data);
    pem.first_validity(&[&pem]).into_iter().for_each(check);
}

pub(crate) fn jwt(data: &[u8]) {
    for (token, validity) in validity::jwts(data) {
        assert!(validity::jwts(token).eq([(token, validity)]), "a token does not depend on its surroundings");
        check(validity);
    }
}

pub(crate) fn kubeconfig(data: &[u8]) {
    validity::kubeconfig(data).into_iter().flatten().for_each(|(_, validity)| check(validity));
}

fn check(Validity { issued, expires, is_unreadable }: Validity) {
    let mut times = issued.into_iter().chain(expires);
    assert!(times.all(|it| !is_unreadable && Timestamp::from_second(it).is_ok()), "each time can be printed");
}
