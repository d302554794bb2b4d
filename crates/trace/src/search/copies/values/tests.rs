//! The forms of a given value, and the texts in which a value is found.

use std::io::Read as _;

use coffer_inventory::secret::Secret;

use super::*;
use crate::fixtures::absent_secret;
use crate::search::copies::views::MAX_UNPACKED;

fn value(text: &str) -> Needle {
    Needle::new(text.as_bytes()).unwrap()
}

fn forms(file: &[u8]) -> Result<Vec<Needle>, InvalidValue> {
    Ok(Value::from_file(file)?.into_iter().flat_map(|it| it.0).collect())
}

#[test]
fn shell_quoting_hides_no_value() {
    for quoted in [r#"'it'"'"'s a secret'"#, r"'it'\''s a secret'"] {
        let script = format!("export PASSWORD={quoted}\nrun");
        for text in [&script, &serde_json::json!([script]).to_string()] {
            assert!(value("it's a secret").is_in(&Views::new(text.as_bytes())), "{text}");
        }
        for file in [quoted, &script] {
            assert!(forms(file.as_bytes()).unwrap().contains(&value("it's a secret")), "{file}");
        }
    }
}

#[test]
fn a_private_key_is_found_whatever_became_of_its_line_ends() {
    let pem = |own: &str, end: &str| {
        let lines = [
            "-----BEGIN PRIVATE KEY-----",
            &"A".repeat(64),
            &own.repeat(32),
            "e==",
            "-----END PRIVATE KEY-----",
        ];
        lines.join(end)
    };
    let fingerprint = "f0".repeat(32);
    for file in [format!("{}\nfingerprint: {fingerprint}", pem("b1", "\n")), pem("b1", "\\n")] {
        let search = ValueSearch::new(Value::from_file(file.as_bytes()).unwrap());
        let needles = search.needles(&absent_secret(), &ReferenceTable::built_in());
        for end in ["\n\n  ", " ", ""] {
            assert!(needles.finds_old(pem("b1", end).as_bytes()), "{end:?}");
            assert!(!needles.finds_old((pem("c2", end) + &fingerprint).as_bytes()), "{end:?}");
        }
    }
}

#[test]
fn a_pasted_line_stands_for_its_value() {
    for file in [
        "STRIPE_KEY=pasted-001",
        "export PW='pasted-001'\n",
        "pasted-001%",
        "`pasted-001`",
        "\"pasted-001\",",
        "a.b=pasted-001%",
        "# the old one\npasted-001",
        "#\n# the old ones\npasted-001\npasted-002",
        "cGFzdGVkLTAwMQ==%",
    ] {
        assert!(forms(file.as_bytes()).unwrap().contains(&value("pasted-001")), "{file}");
    }
}

#[test]
fn names_and_comments_are_no_values() {
    let needles = |file: &str| {
        let search = ValueSearch::new(Value::from_file(file.as_bytes()).unwrap());
        search.needles(&absent_secret(), &ReferenceTable::built_in())
    };
    let mut wrong = Vec::new();
    for (file, other) in [
        ("# prod\nDB_PASSWORD=old-value-1\nSMTP_PASSWORD=", "SMTP_PASSWORD="),
        ("[database]\npassword=old-value-1", "[database]"),
        ("old-value-1\nold=value-2", "value-3"),
        ("# the password replaced in May\nold-value-1", "replaced"),
        ("# the password replaced in May\nold-value-1\nold-value-2", "replaced"),
        ("old-value-1\n# until 2026-05-01", "2026-05-01"),
        ("old-value-1\nold-value-2\n# until 2026-05-01", "2026-05-01"),
    ] {
        let needles = needles(file);
        assert!(needles.finds_old(b"old-value-1"), "{file}");
        if needles.finds_old(other.as_bytes()) || needles.has_unclear_value() {
            wrong.push(file);
        }
    }
    assert_eq!(wrong, [""; 0]);
    assert!(needles("old=value-1\nq83vEjRWeJCrze8SNFZ4kA==").finds_old(b"q83vEjRWeJCrze8SNFZ4kA=="));
    assert!(needles("# the header\nBearer old-value-1").finds_old(b"old-value-1"));
}

#[test]
fn no_listed_value_is_dropped_silently() {
    let needles = |file: &str| {
        let search = ValueSearch::new(Value::from_file(file.as_bytes()).unwrap());
        search.needles(&absent_secret(), &ReferenceTable::built_in())
    };
    let lines = ["old-value-1", "Xk3=9fLq2p", "#k39fLq2pa", "[k39fLq2pb", ";k39fLq2pc"];
    let list = needles(&lines.join("\n"));
    assert_eq!(lines.map(|it| list.finds_old(it.as_bytes())), [true; 5]);
    assert!(!list.has_unclear_value());
    for file in ["Xk3=9fLq2p\n#k39fLq2pa", "old-value-1\nshort", "old-value-1\npassword: old-value-2"] {
        assert!(needles(file).has_unclear_value(), "{file}");
    }
}

#[test]
fn a_plain_password_inside_a_given_value_is_searched_for() {
    for file in ["postgres://app:kqzvmwhtrbxa@db/x", r#"{"user":"app","password":"kqzvmwhtrbxa"}"#] {
        assert!(forms(file.as_bytes()).unwrap().contains(&value("kqzvmwhtrbxa")), "{file}");
    }
}

#[test]
fn each_given_value_has_to_be_found_once() {
    let files = ["listed-001\nlisted-002", "'single-001'"];
    let search = ValueSearch::new(files.map(|it| Value::from_file(it.as_bytes()).unwrap()).concat());
    let needles = || search.needles(&absent_secret(), &ReferenceTable::built_in());
    for text in ["single-001", "listed-002", "listed-001"] {
        assert!(search.has_unfound_value() && needles().finds_old(text.as_bytes()), "{text}");
    }
    assert!(!search.has_unfound_value());
}

#[test]
fn a_file_is_found_through_the_value_of_a_key() {
    let search = ValueSearch::new(Value::from_file(b"DB_PW=named-001\nLEVEL=info").unwrap());
    let data = SecretMap::from_iter([("DB_PW".to_owned(), "named-002".to_owned().into())]);
    let secret = Some(Secret { data, ..Secret::default() });
    search.needles(&Subject { secret, ..absent_secret() }, &ReferenceTable::built_in());
    for (text, is_unfound) in [("A=named-002\0", true), ("A=named-001\0", false)] {
        search.note(text.as_bytes());
        assert_eq!(search.has_unfound_value(), is_unfound, "{text}");
    }
}

#[test]
fn a_value_is_found_in_urls_json_and_base64() {
    let password = value("p@ss&\"w0rd\n");
    let auth = |user: &str| format!(r#"{{"auth":"{}"}}"#, STANDARD.encode(format!("{user}:p@ss&\"w0rd")));
    let found = [
        "x=p@ss&\"w0rd",
        "<p>p@ss&amp;&quot;w0rd</p>",
        "db://u:p%40ss%26%22w0rd@h",
        r#"{"p":"p@ss\u0026\"w0rd"}"#,
        &auth("a"),
        &auth("ab"),
        &auth("abc"),
    ];
    for text in found {
        assert!(password.is_in(&Views::new(text.as_bytes())), "{text}");
    }
    for text in ["p@ss&\"w0r", "\\", "\\u12", "%", ""] {
        assert!(!password.is_in(&Views::new(text.as_bytes())), "{text}");
    }
}

#[test]
fn a_value_is_found_under_three_encodings() {
    let is_found = |text: &str| value("Ab12&x@Q9%z").is_in(&Views::new(text.as_bytes()));
    let url = "pg://u:Ab12&x%40Q9%25z@h/db";
    let encoded = |text: &str| STANDARD.encode(text);
    let go = format!(r#"{{"dsn":"{}"}}"#, url.replace('&', r"\u0026"));
    let long = encoded(&format!("{}Ab12&x@Q9%z", "-".repeat(51)));
    for text in [
        go.clone(),
        encoded(url),
        encoded(&go),
        encoded(&encoded(url)),
        serde_json::json!([go]).to_string(),
        format!("[alembic]\nurl = {}\n", url.replace('%', "%%")),
        "password = Ab12&x@Q9%%z".to_owned(),
        format!("a: |\n  {}\n  {}\n", &long[..76], &long[76..]),
        url.replace('&', "&amp;"),
        url.replace('&', "&#38;"),
        url.replace('&', "&#x26;"),
    ] {
        assert!(is_found(&text), "{text}");
    }
    assert!(!is_found(&encoded(&encoded(&go))));
}

#[test]
fn a_value_is_found_in_forms_and_with_doubled_characters() {
    for text in ["?password=it%27s+%24ecret", "p: 'it''s $ecret'", "P=it's $$ecret"] {
        assert!(value("it's $ecret").is_in(&Views::new(text.as_bytes())), "{text}");
    }
    assert!(value("odbc}secret").is_in(&Views::new(b"Uid=app;Pwd={odbc}}secret};")));
}

#[test]
fn a_value_is_found_in_gzip_and_indented() {
    let key = value("BEGIN\n  abc\nEND\n");
    let mut packed = Vec::new();
    let file = "key: |\r\n    BEGIN\r\n      abc\r\n    END\r\n".as_bytes();
    flate2::read::GzEncoder::new(file, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
    assert!(key.is_in(&Views::new(file)) && key.is_in(&Views::new(&packed)));
}

#[test]
fn the_keys_of_an_object_share_the_limit_of_gzip() {
    let packed = |size: u64| {
        let mut packed = Vec::new();
        let text = std::io::repeat(b'-').take(size);
        flate2::read::GzEncoder::new(text, flate2::Compression::fast()).read_to_end(&mut packed).unwrap();
        SecretBytes::new(packed)
    };
    let data = SecretMap::from_iter(
        [("a", MAX_UNPACKED - 100), ("b", 100), ("c", 100)].map(|(key, size)| (key.to_owned(), packed(size))),
    );
    let views = Views::of(&data).into_iter().map(|(_, it)| (it.is_cut, value("--------").is_in(&it)));
    assert_eq!(Vec::from_iter(views), [(false, true), (false, true), (true, false)]);
}

#[test]
fn a_file_can_come_from_windows_or_a_manifest() {
    let utf16 = Vec::from_iter("\u{feff}pässword\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    for file in ["\u{feff}pässword\r\n".as_bytes(), &utf16, STANDARD.encode("pässword\n").as_bytes()] {
        assert!(forms(file).unwrap().contains(&value("pässword")));
    }
}

#[test]
fn a_whole_secret_is_rejected_and_an_excerpt_is_decoded() {
    let encoded = STANDARD.encode("s3cret-001");
    for file in [
        format!("apiVersion: v1\ndata:\n  a: {encoded}\nkind: Secret\n"),
        format!(r#"{{"items":[{{"data":{{"a":"{encoded}"}},"kind": "Secret"}}]}}"#),
        format!(r#"{{"a":"{encoded}"}}"#),
    ] {
        assert!(matches!(forms(file.as_bytes()), Err(InvalidValue::Manifest)), "{file}");
    }
    for file in [format!("  password: {encoded}\n"), r#"{"user":"app","password":"s3cret-001"}"#.to_owned()] {
        assert!(forms(file.as_bytes()).unwrap().contains(&value("s3cret-001")), "{file}");
    }
}

#[test]
fn the_last_field_of_a_file_is_searched_for_too() {
    for file in [
        "Bearer s3cret-001",
        "h:5432:db:app:s3cret-001",
        "id,key\nA1,s3cret-001",
        "Key  Needle\npassword  s3cret-001\n",
        "password  Other-002\nsecret_id  s3cret-001\n",
    ] {
        let found = forms(file.as_bytes()).unwrap();
        assert!(
            found.contains(&value("s3cret-001")) && found.iter().any(Needle::has_unnamed_fields),
            "{file}"
        );
    }
}

#[test]
fn a_weak_credential_counts_only_if_it_was_replaced() {
    for (key, old, new, expected) in [
        ("password", "supersecret", "s3cret-002", true),
        ("url", "pg://app:supersecret@h", "pg://app:s3cret-002@h", true),
        ("url", "pg://app:supersecret@h", "pg://app:supersecret@other", false),
        ("password", "s3cret-001", "weak", false),
        ("password", "q7Rw-3[k2I^{4E%Ln<Bm:0@O", "s3cret-002", false),
        ("DB_PASSWORD", "q7Rw:0@Ok2I-4E.Ln_Bm3", "s3cret-002", false),
        ("value", "q7Rw:0@Ok2I^{4E%Ln<Bm-3[", "s3cret-002", false),
        ("db-secret", "app:weak@tcp(db:3306)/shop?tls=true", "s3cret-002", true),
        ("login", "robot$ci:weak@registry;ssl=true", "s3cret-002", true),
        ("env", "DSN='app:weak@db'", "s3cret-002", true),
        ("port", "5432", "5433", false),
    ] {
        let (old, new) = (SecretBytes::from(old.to_owned()), SecretBytes::from(new.to_owned()));
        assert_eq!(replaces_weak(key, &old, Some(&new)), expected, "{key}");
    }
}

#[test]
fn a_password_that_is_base64_by_chance_has_no_fields() {
    let has_fields = |file: &[u8]| Value::from_file(file).unwrap()[0].has_unnamed_fields();
    assert!(!has_fields(STANDARD.encode(b"\xff\x01 a:b,\x80cdefgh").as_bytes()));
    assert!(has_fields(STANDARD.encode("Bearer s3cret-001").as_bytes()));
}

#[test]
fn a_file_can_come_from_jq() {
    for file in [format!("\"{}\"\n", STANDARD.encode("pass\"word")), r#""pass\"word""#.to_owned()] {
        assert!(forms(file.as_bytes()).unwrap().contains(&value("pass\"word")), "{file}");
    }
    assert!(forms(b"'hunter2'").is_err());
}

#[test]
fn a_file_can_come_from_a_clouds_command_a_url_or_a_login_in_base64() {
    let login = serde_json::json!({"username": "app", "password": "old&value/1"}).to_string();
    for file in [
        serde_json::json!({"Name": "db", "SecretString": login}).to_string(),
        serde_json::json!({"Name": "db", "SecretBinary": STANDARD.encode(&login)}).to_string(),
        serde_json::json!({"Parameter": {"Value": "old&value/1", "Version": 1}}).to_string(),
        serde_json::json!(login).to_string(),
        "old%26value%2F1".to_owned(),
        STANDARD.encode("app:old&value/1"),
    ] {
        assert!(forms(file.as_bytes()).unwrap().contains(&value("old&value/1")), "{file}");
    }
}

#[test]
fn a_file_can_have_quotes_or_several_values() {
    for (file, part) in [("\"ab:cd@efgh1234\"", "ab:cd@efgh1234"), ("s3cret-001\ns3cret-002\n", "s3cret-002")]
    {
        assert!(forms(file.as_bytes()).unwrap().contains(&value(part)), "{file}");
    }
    let key = "-----BEGIN PRIVATE KEY-----\nabcdefgh1\n-----END PRIVATE KEY-----";
    let wrapped = format!("{}\n{}", "Z".repeat(76), "B".repeat(11) + "A");
    assert!(!forms(wrapped.as_bytes()).unwrap().contains(&value(&"Z".repeat(76))));
    let tokens = ["a1", "b2"].map(|it| it.repeat(32));
    assert!(forms(tokens.join("\n").as_bytes()).unwrap().contains(&value(&tokens[0])));
    let list = "s3cret-001\n".repeat(MAX_LINES + 1);
    assert!(matches!(forms(list.as_bytes()), Err(InvalidValue::TooMany)));
    for file in [key, "LOG_LEVEL=info\nREGION=europe"] {
        assert_eq!(forms(file.as_bytes()).unwrap(), [value(file)]);
    }
}

#[test]
fn the_password_inside_a_value_is_searched_for_too() {
    for text in
        ["pg://app:p%40ssw0rd@h/a@b", "Server=h;Password=p@ssw0rd;", "app:p@ssw0rd@tcp(h:1)/a", "'p@ssw0rd'"]
    {
        assert!(forms(text.as_bytes()).unwrap().contains(&value("p@ssw0rd")), "{text}");
    }
    assert!(
        ["https://example.com:8443/a@b", "pg://app:postgres@h"].iter().all(|it| value(it).parts().is_empty())
    );
}

#[test]
fn short_values_and_words_are_ignored() {
    let searched = ["5432", "hunter2\n", "postgres", "PRODUCTION", "hunter22", "correcthorsebattery"]
        .map(|text| Needle::distinctive(&text.to_owned().into()).is_some());
    assert_eq!(searched, [false, false, false, false, true, true]);
}

#[test]
fn an_old_value_counts_unless_the_new_one_explains_it() {
    let needles = |current: &[(&str, &str)]| Needles {
        current: current.iter().map(|(key, text)| ((*key).to_owned(), value(text))).collect(),
        old: vec![(Some("password".to_owned()), value("value-001"))],
        ..Needles::default()
    };
    let extended = needles(&[("password", "value-0012")]);
    let moved = needles(&[("password", "value-002"), ("previous", "value-001")]);
    let given = Needles { old: vec![(None, value("value-001"))], ..needles(&[("password", "value-0012")]) };
    for (needles, texts, is_old) in [
        (&extended, ["value-0012", ""], false),
        (&extended, ["value-0012 value-001", ""], true),
        (&moved, ["value-001", "value-002"], false),
        (&moved, ["value-001", ""], true),
        (&given, ["value-0012", ""], false),
        (&given, ["value-001", ""], true),
        (&needles(&[("renamed", "value-001")]), ["value-001", ""], false),
    ] {
        let entries = texts.map(|text| ("k", Views::new(text.as_bytes())));
        assert_eq!(!needles.search(&entries).old.is_empty(), is_old, "{texts:?}");
    }
}

#[test]
fn the_end_of_a_pem_block_in_json_is_no_old_value() {
    let file = |key: &str| {
        let pem = format!("-----BEGIN PRIVATE KEY-----\n{key}\n-----END PRIVATE KEY-----\n");
        serde_json::json!({"type": "service_account", "private_key": pem, "client_email": "a@b.test"})
            .to_string()
    };
    let old = file(&format!("{}\ne==", "b1".repeat(32)));
    let new = file(&"c2".repeat(32));
    let replaced = crate::search::copies::fields::replaced(old.as_bytes(), &[new.as_bytes()]);
    assert!(!replaced.is_empty() && replaced.iter().all(|it| memmem::find(new.as_bytes(), it).is_none()));
}

#[test]
fn the_text_after_an_old_value_does_not_turn_it_into_the_new_one() {
    let [old, new] = ["first-001", "first-001@"].map(|it| Needle::new(it.as_bytes()).unwrap());
    for (text, expected) in
        [("db://a:first-001@db", true), ("db://a:first-001@@db", false), ("first-001@", false)]
    {
        assert_eq!(old.is_outside(Some(&new), &Views::new(text.as_bytes())), expected, "{text}");
    }
}

#[test]
fn an_unchanged_user_does_not_make_a_url_unchanged() {
    let url = |signature: &str| format!("abfss://prod-data-container1@h/?sig={signature}").into();
    assert!(!has_same_credentials(&url("1"), &url("2")));
}

#[test]
fn a_credential_that_a_second_key_has_kept_is_an_old_value_there() {
    type Data<'a> = &'a [(&'a str, &'a str)];
    const OLD: &str = "pg://app:value-001@db";
    const NEW: &str = "pg://app:value-002@db";
    let cases: [(Data<'_>, Data<'_>, &[&str]); 8] = [
        (&[("url", OLD), ("cache", OLD)], &[("url", NEW), ("cache", OLD)], &["cache"]),
        // The record of an ExternalSecret that merges has only its own keys.
        (&[("url", OLD)], &[("url", NEW), ("cache", OLD)], &["cache"]),
        (&[("url", OLD)], &[("url", NEW), ("report", "jdbc:pg://db?password=value-001")], &["report"]),
        (&[("password", "value-001")], &[("password", "value-002"), ("PGPASS", "value-001")], &["PGPASS"]),
        (&[("url", OLD)], &[("url", NEW), ("previous-url", OLD)], &[]),
        (&[("url", OLD)], &[("renamed", OLD)], &[]),
        (&[("url", OLD), ("spare", NEW)], &[("url", NEW), ("spare", OLD)], &[]),
        (&[("owner", "shop_001")], &[("owner", "shop_002"), ("schema", "shop_001")], &[]),
    ];
    let data = |entries: Data<'_>| -> SecretMap {
        entries.iter().map(|(key, text)| ((*key).to_owned(), (*text).to_owned().into())).collect()
    };
    for (before, after, expected) in cases {
        let mut secret = Secret { data: data(after), ..Secret::default() };
        secret.lifetimes.retained.push(data(before));
        let subject = Subject { secret: Some(secret), ..absent_secret() };
        let needles = ValueSearch::default().needles(&subject, &ReferenceTable::built_in());
        assert_eq!(needles.search(&Views::of(&data(after))).old, expected, "{after:?}");
    }
}

#[test]
fn each_old_value_of_a_secret_with_many_keys_is_found() {
    let data = |version: &str| -> SecretMap {
        let entry =
            |number| (format!("url-{number}"), format!("pg://app:{version}-value-{number}@db").into());
        (0..2 * MAX_REMEMBERED).map(entry).collect()
    };
    let mut secret = Secret { data: data("new"), ..Secret::default() };
    secret.lifetimes.retained.push(data("old"));
    let subject = Subject { secret: Some(secret), ..absent_secret() };
    let needles = ValueSearch::default().needles(&subject, &ReferenceTable::built_in());

    let texts =
        [("a", "old-value-999"), ("b", "b2xkLXZhbHVlLTk5OQ=="), ("c", "new-value-999"), ("d", "other")];
    let found = needles.search(&texts.map(|(key, text)| (key, Views::new(text.as_bytes()))));
    assert_eq!(found.old, ["a", "b"]);
    assert_eq!(found.current, ["c"]);
}
