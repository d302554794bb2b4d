//! The generators that need no service.

use std::collections::BTreeSet;

use coffer_providers::registry;
use serde_json::{Value as Json, json};

use crate::world::{WithSpec as _, World, shown};

async fn run(world: &World, kind: &str, spec: Json) -> Result<Json, String> {
    let generated = registry::generator(kind).unwrap().issue(&spec, &world.context()).await;
    generated.map(|generated| shown(&generated.data)).map_err(|error| error.to_string())
}

async fn value(kind: &str, spec: Json, key: &str) -> String {
    run(&World::default(), kind, spec).await.unwrap()[key].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn passwords_have_the_requested_composition() {
    let cases = [
        (Json::Null, (12, 6, 6)),
        (json!({"length": 43}), (23, 10, 10)),
        (json!({"length": 26, "digits": 0, "symbols": 0, "noUpper": true}), (26, 0, 0)),
        (
            json!({"length": 99, "digits": 2, "symbols": 9, "symbolCharacters": "-§", "allowRepeat": true}),
            (88, 2, 9),
        ),
    ];
    for (spec, expected) in cases {
        let password = value("Password", spec.clone(), "password").await;
        let count = |class: fn(&char) -> bool| password.chars().filter(class).count();
        let symbols = count(|symbol| symbol.is_ascii_punctuation() || *symbol == '§');
        assert_eq!(
            (count(char::is_ascii_alphabetic), count(char::is_ascii_digit), symbols),
            expected,
            "{spec}"
        );
        let repeats = password.chars().collect::<BTreeSet<_>>().len() < count(|_| true);
        assert_eq!(repeats, spec["allowRepeat"] == true, "{spec}");
        assert!(spec["noUpper"] != true || count(char::is_ascii_uppercase) == 0);
    }
}

#[tokio::test]
async fn every_digit_reaches_every_position_of_a_password() {
    let keys: Vec<String> = (0..2000).map(|key| key.to_string()).collect();
    let passwords =
        run(&World::default(), "Password", json!({"length": 4, "secretKeys": keys})).await.unwrap();
    let characters = keys.iter().flat_map(|key| passwords[key].as_str().unwrap().char_indices());
    assert_eq!(characters.filter(|(_, digit)| digit.is_ascii_digit()).collect::<BTreeSet<_>>().len(), 40);
}

#[tokio::test]
async fn passwords_are_encoded_with_padding() {
    let cases = [
        ("raw", "????"),
        ("base64", "Pz8/Pw=="),
        ("base64url", "Pz8_Pw=="),
        ("base32", "H47T6PY="),
        ("hex", "3f3f3f3f"),
    ];
    for (encoding, expected) in cases {
        let mut spec =
            json!({"length": 4, "digits": 0, "symbols": 4, "symbolCharacters": "?", "allowRepeat": true});
        spec["encoding"] = encoding.into();
        assert_eq!(value("Password", spec, "password").await, expected);
    }
}

#[tokio::test]
async fn impossible_specs_are_rejected() {
    let world = World::default();
    let cases = [
        ("Password", json!({"digits": 20}), "must be less than total length"),
        ("Password", json!({"length": 44}), "number of digits exceeds available digits"),
        ("Password", json!({"symbolCharacters": "-------"}), "number of symbols exceeds available symbols"),
        ("Password", json!({"secretKeys": ["a", "a"]}), "secretKeys must be non-empty and unique"),
        ("Password", json!({"length": i64::MAX}), "at most 65536 characters"),
        ("Password", json!({"digits": -1}), "must not be negative"),
        ("SSHKey", json!({"keyType": "dsa"}), "unable to generate SSH key: unsupported key type: dsa"),
        ("SSHKey", json!({"keySize": 512}), "must have 2048"),
        ("SSHKey", json!({"comment": "a\nb"}), "single line"),
        ("MFA", json!({"secret": world.secret("otp", "seed", "hunter2!")}), "the seed is not base32"),
        ("MFA", json!({"secret": {"name": "otp", "key": "x"}}), "secret key x does not exist"),
        ("MFA", json!({"secret": {}, "length": 19}), "at most 18"),
    ];
    for (kind, spec, expected) in cases {
        let error = run(&world, kind, spec).await.unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[tokio::test]
async fn uuids_are_random_and_fake_values_fixed() {
    let uuid = value("UUID", Json::Null, "uuid").await;
    assert_eq!(uuid.split('-').map(str::len).collect::<Vec<_>>(), [8, 4, 4, 4, 12]);
    assert_eq!(&uuid[14..15], "4");
    assert_ne!(uuid, value("UUID", json!({}), "uuid").await);
    assert_eq!(value("Fake", json!({"data": {"a": "b"}}), "a").await, "b");
}

#[tokio::test]
async fn one_time_passwords_match_rfc_6238_and_eso() {
    const RFC_SEED: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ\n";
    let cases = [
        (RFC_SEED, 8, "1970-01-01T00:00:59Z", "94287082", "1"),
        (RFC_SEED, 8, "2005-03-18T01:58:29Z", "07081804", "1"),
        (RFC_SEED, 8, "2009-02-13T23:31:30Z", "89005924", "30"),
        (RFC_SEED, 8, "2603-10-11T11:33:20Z", "65353130", "10"),
        ("asdf qwer zxcv fghj rtyu ghjk lk", 0, "1970-01-01T00:00:59Z", "338356", "1"),
        ("ABCDEFGHIJKLMNOPQRSTUVWXYZ", 0, "2005-03-18T01:58:31Z", "074850", "29"),
    ];
    for (seed, length, when, token, left) in cases {
        let world = World::default();
        let spec = json!({"secret": world.secret("otp", "seed", seed), "length": length, "when": when});
        assert_eq!(run(&world, "MFA", spec).await, Ok(json!({"token": token, "timeLeft": left})));
    }
}

#[tokio::test]
async fn a_one_time_password_has_the_hash_that_its_spec_names() {
    // The seeds and codes of RFC 6238, appendix B.
    for (algorithm, length, token) in [
        ("SHA256", 32, Some("46119246")),
        ("sha512", 64, Some("90693936")),
        ("sha512_256", 32, None),
        ("md5", 20, None),
    ] {
        let world = World::default();
        let seed = data_encoding::BASE32.encode(&b"1234567890".repeat(7)[..length]);
        let spec = json!({"secret": world.secret("otp", "seed", seed), "length": 8, "when": "1970-01-01T00:00:59Z", "algorithm": algorithm});
        assert_eq!(
            run(&world, "MFA", spec).await.ok(),
            token.map(|token| json!({"token": token, "timeLeft": "1"}))
        );
    }
}

#[tokio::test]
async fn a_prefix_and_a_suffix_surround_the_encoded_password() {
    let spec = json!({"length": 12, "encoding": "hex", "prefix": "GK-", "suffix": "-END"});
    let password = value("Password", spec, "password").await;
    let inner = password.strip_prefix("GK-").and_then(|rest| rest.strip_suffix("-END")).unwrap();
    assert_eq!(data_encoding::HEXLOWER.decode(inner.as_bytes()).unwrap().len(), 12);
    run(&World::default(), "Password", json!({"prefix": "x".repeat(65_536)})).await.unwrap_err();
}

#[cfg(feature = "peers")]
mod peers {
    use super::*;

    #[tokio::test]
    async fn openssh_signs_and_verifies_with_generated_keys() {
        let cases = [
            (json!({}), "2048 ", "no comment (RSA)"),
            (json!({"keyType": "ecdsa"}), "256 ", "(ECDSA)"),
            (json!({"keyType": "ecdsa", "keySize": 384}), "384 ", "(ECDSA)"),
            (json!({"keyType": "ecdsa", "keySize": 521}), "521 ", "(ECDSA)"),
            (json!({"keyType": "ed25519", "comment": "deploy key"}), "256 ", "deploy key (ED25519)"),
        ];
        for (spec, bits, kind) in cases {
            let keys = run(&World::default(), "SSHKey", spec).await.unwrap();
            let directory = tempfile::tempdir().unwrap();
            let key = tempfile::NamedTempFile::new_in(&directory).unwrap();
            std::fs::write(&key, keys["privateKey"].as_str().unwrap()).unwrap();
            let keygen = |arguments: &[&str]| {
                let mut command = std::process::Command::new(coffer_sim::peers::program("ssh-keygen"));
                command.args(arguments).env_remove("SSH_AUTH_SOCK").current_dir(&directory);
                let output = command.output().unwrap();
                assert!(
                    output.status.success(),
                    "{arguments:?}: {}",
                    String::from_utf8_lossy(&output.stderr)
                );
                String::from_utf8(output.stdout).unwrap()
            };
            let path = key.path().to_str().unwrap();
            assert_eq!(keygen(&["-y", "-f", path]), keys["publicKey"]);
            std::fs::write(directory.path().join("public"), keys["publicKey"].as_str().unwrap()).unwrap();
            let summary = keygen(&["-l", "-f", "public"]);
            assert!(summary.starts_with(bits) && summary.trim_end().ends_with(kind), "{summary}");
            let signature = keygen(&["-Y", "sign", "-n", "test", "-f", path]);
            std::fs::write(directory.path().join("signature"), signature).unwrap();
            keygen(&["-Y", "check-novalidate", "-n", "test", "-s", "signature"]);
        }
    }
}
