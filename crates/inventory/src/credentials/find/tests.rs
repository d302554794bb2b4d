//! The classification of whole Secrets.

use std::hash::RandomState;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, date_time_ymd};

use super::{Found, MAX_PER_KEY, credentials};
use crate::credentials::validity::{MAX_JWT_BYTES, MAX_KUBECONFIG_BYTES};

/// 2030-01-01.
const EXPIRY: i64 = 1_893_456_000;
const RANDOM: &str = "q7Zk2Lw9Xb4Tn8Rv3Yc6Hd1M";

fn find(data: &[(&str, &str)]) -> Vec<Found> {
    let data = data.iter().map(|(key, text)| ((*key).to_owned(), text.as_bytes().to_vec().into())).collect();
    credentials("app", &data, &RandomState::new())
}

/// Asserts what is found, with each credential as `KEY[:LINE] KIND[ EXPIRY]`.
#[track_caller]
fn check(data: &[(&str, &str)], expected: &str) {
    let describe = |it: &Found| {
        let line = it.line.map(|line| format!(":{line}")).unwrap_or_default();
        let expiry = match it.validity.expires {
            _ if it.validity.is_unreadable => " unreadable".to_owned(),
            Some(EXPIRY) => " 2030".to_owned(),
            Some(other) => format!(" {other}"),
            None => String::new(),
        };
        format!("{}{line} {}{expiry}", it.key, it.kind.name())
    };
    let keys = Vec::from_iter(data.iter().map(|it| it.0));
    assert_eq!(Vec::from_iter(find(data).iter().map(describe)).join(", "), expected, "{keys:?}");
}

fn jwt(claims: &str) -> String {
    format!("{}.{}.c2ln", URL_SAFE_NO_PAD.encode(r#"{"alg":"HS256"}"#), URL_SAFE_NO_PAD.encode(claims))
}

/// A certificate that expires in `year`, and its private key.
fn certificate(year: i32, is_ca: IsCa) -> (String, String) {
    let mut parameters = CertificateParams::default();
    parameters.not_after = date_time_ymd(year, 1, 1);
    parameters.is_ca = is_ca;
    let key = KeyPair::generate().unwrap();
    (parameters.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

#[test]
fn the_name_and_the_form_of_a_value_decide() {
    for (key, value, expected) in [
        ("password", "a b\n", "password"),
        ("PGPASSWORD", "1234", "password"),
        ("db-pass", "{x:y@z", "password"),
        ("password", "#;/x", "password"),
        ("SECRET_KEY_BASE", "x", "key"),
        ("apiKey", "x", "token"),
        ("AWS_SECRET_ACCESS_KEY", "x", "access-key"),
        ("erlang-cookie", "x", "key"),
        ("stripe", RANDOM, "token"),
        ("auth", "ann:$2y$05$abcdefghijklmnopqrstuv", "password-hash"),
        ("url", "postgres://app:pw@db/app", "password"),
        ("url", "https://hooks.example.com/services/T0/q7Zk2Lw9Xb4Tn8Rv3Yc6Hd1M", "token"),
        (".dockerconfigjson", r#"{"auths":{"r":{"password":"one","auth":"dTpvbmU="}}}"#, "password"),
        (".dockerconfigjson", r#"{"auths":{}}"#, ""),
        ("peppers", r#"{"1":"q7Zk2Lw9Xb4Tn8Rv3Yc6Hd1M"}"#, "key"),
        ("users.py", "def a(password):\n  b = User(password=password, token=c[\"token\"])\n", ""),
        ("users.py", "User(password=\"admin\")", "password"),
        ("DB_PASSWORD_CMD", "python3 -c 'a_pass = urllib.parse.quote(input()); b'", ""),
        ("local_users", "ann:one", "password"),
        ("hook", "MyVeryOwnClassNameForThis", ""),
        ("password", "", ""),
        ("password", "${FROM_ELSEWHERE}", ""),
        ("token", "/run/secrets/token", ""),
        ("USE_PASSWORD", "true", ""),
        ("username", "app", ""),
        ("client-id", RANDOM, ""),
        ("public-key", RANDOM, ""),
        ("TOKEN_URL", "https://example.com/token", ""),
        ("KEYCLOAK_REALM", "shop", ""),
        ("replica", "shop-postgresql-read-0.shop.svc.cluster.local", ""),
        ("start.sh", "#!/bin/sh\nPASSWORD=$1\nTOKEN=\"$(cat /t)\"\necho the password is set\n", ""),
        ("settings.py", "SECRET_KEY = os.getenv('A')\n# password = example\ntoken = None\n", ""),
    ] {
        check(
            &[(key, value)],
            &if expected.is_empty() { String::new() } else { format!("{key} {expected}") },
        );
    }
    check(&[("accesskey", "id"), ("secretkey", "x")], "secretkey key");
    check(&[("accesskey", "x"), ("account", "a")], "accesskey key");
    check(
        &[("app.ini", "; a\r\npassword = one\r\nsigning_key = two\r\n")],
        "app.ini:2 password, app.ini:3 key",
    );
    check(&[("keystore.p12", "0\0"), ("truststore.jks", "0\0")], "keystore.p12 keystore unreadable");
}

#[test]
fn a_password_is_found_in_a_statement_unless_it_is_a_variable() {
    for text in [
        "CREATE USER app WITH PASSWORD 'PW';",
        "create user app identified with sha256 by 'PW';",
        "define( 'DB_PASSWORD', 'PW' );",
        "$a = ['db_password' => 'PW'];",
        "mysqldump -u root -pPW shop",
        "curl -s -u admin:PW https://example.com",
        "docker login --password PW r",
        "db:5432:shop:app:PW\r",
        r#""app" "PW""#,
    ] {
        let file = |value| format!("#!/bin/sh\n{}\necho \"password: changed\"\n", text.replace("PW", value));
        let found = find(&[("file", &file("s3cret")), ("password", "s3cret")]);
        assert!(matches!(&found[..], [one, other] if one.identity == other.identity), "{text}");
        assert!(find(&[("file", &file("${FROM_OUTSIDE}"))]).is_empty(), "{text}");
    }
}

#[test]
fn the_credentials_of_one_line_are_numbered() {
    let found = find(&[("a", r#"{"r":{"password":"one"},"s":{"password":"two"}}"#), ("password", "x")]);
    assert_eq!(Vec::from_iter(found.iter().map(|it| it.position)), [Some(1), Some(2), None]);
}

#[test]
fn a_password_and_the_url_that_contains_it_have_one_identity() {
    let found =
        find(&[("other-password", "x"), ("password", "p@ss\n"), ("url", "mysql://app:p%40ss@db/app")]);
    assert!(found[1].identity == found[2].identity && found[0].identity != found[1].identity);
    let odd = find(&[("password", "{a:b@c"), ("url", "mysql://app:%7Ba%3Ab%40c@db/app")]);
    assert_eq!(odd[0].identity, odd[1].identity);
    assert!(found[2].can_be_set_up && !found[0].can_be_set_up);
}

#[test]
fn a_jwt_has_the_expiry_of_its_claims() {
    let padded = |length| jwt(&format!(r#"{{"exp":{EXPIRY},"a":"{}"}}"#, "a".repeat(length)));
    for (value, expected) in [
        (jwt(r#"{"sub":"ann","exp":1893456000}"#), "t jwt 2030"),
        (format!("Bearer {}\n", jwt(r#"{"exp":1893456000.5}"#)), "t jwt 2030"),
        (format!("a: b\ntoken: \"{}\"\n", jwt(r#"{"exp":5}"#)), "t:2 jwt 5"),
        (jwt(r#"{"sub":"ann"}"#), "t jwt"),
        (jwt(r#"{"exp":"soon"}"#), "t jwt unreadable"),
        (jwt(r#"{"exp":1893456000000}"#), "t jwt unreadable"),
        (jwt("{") + ".a.b", "t jwt unreadable"),
        (jwt(r#"{"exp":5}"#)[..25].to_owned(), "t jwt unreadable"),
        (padded(MAX_JWT_BYTES / 2), "t jwt 2030"),
        (padded(MAX_JWT_BYTES), "t jwt unreadable"),
    ] {
        check(&[("t", &value)], expected);
    }
}

#[test]
fn a_certificate_counts_with_its_key_and_an_authority_alone_does_not() {
    let (leaf, key) = certificate(2030, IsCa::NoCa);
    let (authority, _) = certificate(2040, IsCa::Ca(BasicConstraints::Unconstrained));
    check(&[("ca.crt", &authority), ("tls.crt", &leaf), ("tls.key", &key)], "tls.crt certificate 2030");
    check(&[("ca.pem", &authority), ("server.pem", &leaf), ("key", &key)], "server.pem certificate 2030");
    check(
        &[("all.pem", &format!("{authority}{key}{leaf}").replace('\n', "\r\n"))],
        "all.pem certificate 2030",
    );
    check(&[("ca.crt", &authority), ("ssh-privatekey", &key)], "ssh-privatekey private-key");
    for year in [2020, 2040] {
        let (pinned, _) = certificate(year, IsCa::NoCa);
        check(&[("all.pem", &format!("{pinned}{leaf}{key}"))], "all.pem certificate 2030");
    }
    check(&[("ca.crt", &authority)], "");
    check(&[("tls.crt", &leaf.replace("MII", "AAA"))], "tls.crt certificate unreadable");
    check(&[("tls.crt", "placeholder")], "tls.crt certificate unreadable");

    let account = serde_json::json!({"private_key_id": RANDOM, "private_key": key});
    check(&[("account.json", &account.to_string())], "account.json private-key");
    let cluster = serde_json::json!({"certData": STANDARD.encode(&leaf), "keyData": STANDARD.encode(&key)});
    check(&[("config", &cluster.to_string())], "config certificate 2030");
}

#[test]
fn a_certificate_is_the_one_that_is_served_and_ends_with_its_best_chain() {
    let [root, old_root, issuer, leaf] =
        ["root", "old root", "issuer", "leaf"].map(|name| (name, KeyPair::generate().unwrap()));
    let parameters = |name: &str, year| {
        let mut parameters = CertificateParams::default();
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters.not_after = date_time_ymd(year, 1, 1);
        parameters.is_ca =
            if name == "leaf" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        parameters
    };
    let signed = |(name, key): &(&str, KeyPair), year, (signer, signing_key): &(&str, KeyPair)| {
        let issuer = Issuer::new(parameters(signer, year), signing_key);
        parameters(name, year).signed_by(key, &issuer).unwrap().pem()
    };

    let served = signed(&leaf, 2040, &issuer);
    for (chain, authority) in [
        (vec![served.clone(), signed(&issuer, 2030, &root)], signed(&root, 2050, &root)),
        (vec![served.clone(), signed(&issuer, 2045, &root)], signed(&root, 2030, &root)),
        (
            vec![served, signed(&issuer, 2020, &old_root), signed(&issuer, 2030, &root)],
            signed(&root, 2050, &root),
        ),
        (vec![signed(&leaf, 2030, &root), signed(&leaf, 2020, &root)], signed(&old_root, 2020, &old_root)),
        (vec![signed(&leaf, 2030, &root), signed(&leaf, 2040, &root)], signed(&root, 2050, &root)),
    ] {
        let data =
            [("ca.crt", &*authority), ("tls.crt", &chain.concat()), ("tls.key", &leaf.1.serialize_pem())];
        check(&data, "tls.crt certificate 2030");
    }
}

#[test]
fn a_stated_expiry_is_read_or_unknown() {
    let signature = |expiry: &str| format!("sv=2022-11-02&sp=r&{expiry}&sig=q7Zk%2Lw9Xb4T%3D");
    let registry = serde_json::json!({"auths": {"r": {"auth": STANDARD.encode(format!("robot:{}", jwt(r#"{"exp":5}"#)))}}});
    let pgp = format!(
        "-----BEGIN PGP PRIVATE KEY BLOCK-----\n\n{}\n-----END PGP PRIVATE KEY BLOCK-----",
        RANDOM.repeat(3)
    );
    for (key, value, expected) in [
        ("SAS_TOKEN", signature("se=2030-01-01T00%3A00%3A00Z"), "SAS_TOKEN token 2030"),
        ("URL", format!("https://a.example.com/b?{}", signature("se=2030-01-01")), "URL token 2030"),
        ("bus", format!("SharedAccessSignature sr=bus&sig=q7Zk&se={EXPIRY}"), "bus token 2030"),
        ("SAS_TOKEN", signature("si=policy"), "SAS_TOKEN token unreadable"),
        (".dockerconfigjson", registry.to_string(), ".dockerconfigjson jwt 5"),
        ("signing.asc", pgp, "signing.asc private-key unreadable"),
        ("ACCESS_TOKEN_EXPIRE_MINUTES", "30".to_owned(), ""),
    ] {
        check(&[(key, &value)], expected);
    }
}

#[test]
fn each_user_of_a_kubeconfig_is_a_credential() {
    let config =
        |user: &str| format!("clusters: []\ncontexts: []\ncurrent-context: a\nusers:\n- user: {user}\n");
    let (leaf, key) = certificate(2030, IsCa::NoCa);
    let [leaf, key] = [leaf, key].map(|it| STANDARD.encode(it));
    let token = format!("{{token: {}}}", jwt(r#"{"exp":5}"#));
    for (user, expected) in [
        (format!("{{client-certificate-data: {leaf}, client-key-data: {key}}}"), "c kubeconfig 2030"),
        (format!("{{client-certificate: /a, client-key-data: {key}}}"), "c:5 kubeconfig unreadable"),
        (format!("{token}\n- user: {{token: opaque}}"), "c:5 kubeconfig 5, c:6 kubeconfig"),
        ("{exec: {command: aws}}".to_owned(), ""),
        ("{token: [".to_owned(), "c:1 kubeconfig unreadable"),
        (format!("{token}\n#{}", "a".repeat(MAX_KUBECONFIG_BYTES)), "c:1 kubeconfig unreadable"),
    ] {
        check(&[("c", &config(&user))], expected);
    }
}

#[test]
fn the_credentials_beyond_the_limit_of_a_key_are_unreadable() {
    check(&[("values.yaml", &("password: null\n".repeat(100) + "token: abc"))], "values.yaml:101 token");
    for (lines, is_cut) in [(MAX_PER_KEY, false), (MAX_PER_KEY + 1, true), (5000, true)] {
        let found = find(&[(".env", &String::from_iter((0..lines).map(|it| format!("PASSWORD=p{it}\n"))))]);
        assert_eq!(found.len(), MAX_PER_KEY + usize::from(is_cut));
        assert_eq!(found.iter().any(|it| it.validity.is_unreadable), is_cut);
    }
}
