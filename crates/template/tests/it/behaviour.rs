//! Behaviour that the recorded engine lacks or that cannot be recorded. OpenSSL made the inputs.

use coffer_template::{Data, function_names, yaml};
use p12_keystore::Pkcs12Archive;

use crate::golden::DATA;
use crate::render;
use crate::support::engine;

#[test]
fn functions_added_after_the_recorded_version_work() {
    for (source, expected) in [
        (r#"{{ hexdec "4a6B" }}"#, "Jk"),
        (r#"{{ htpasswd "me" "password" "sha" }}"#, "me:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="),
        (
            r#"{{ print "junk" .leaf | certSANs }}"#,
            "[a.example 192.0.2.1 2001:db8::1 me@a.example https://a.example/x]",
        ),
        (r#"{{ print "junk" .leaf | filterPEM "certificate" | eq .leaf }}"#, "true"),
        (r#"{{ rsaDecrypt "None" "" "as is" "" }}"#, "as is"),
        (r#"{{ rsaDecrypt "RSA-OAEP" "SHA1" (b64dec .oaepSHA1) .rsa }}"#, "message"),
        (r#"{{ rsaDecrypt "RSA-OAEP" "None" (b64dec .oaepSHA256) .rsa }}"#, "message"),
        (r#"{{ rsaDecrypt "RSA-OAEP" "SHA512" (b64dec .oaepSHA512) .rsa }}"#, "message"),
    ] {
        assert_eq!(render(source).as_deref(), Ok(expected), "{source}");
    }
    assert!(render(r#"{{ rsaDecrypt "RSA-OAEP" "SHA1" (b64dec .oaepSHA512) .rsa }}"#).is_err());
}

#[test]
fn no_error_or_placeholder_becomes_a_value() {
    for source in [
        r#"{{ b64dec "pass-word!" }}"#,
        r#"{{ b32dec "pass-word!" }}"#,
        r#"{{ hexdec "4z" }}"#,
        r#"{{ hexdec "4" }}"#,
        r#"{{ bcrypt (repeat 73 "x") }}"#,
        r#"{{ htpasswd "a:b" "c" }}"#,
        r#"{{ derivePassword 1 "huge" "a" "b" "c" }}"#,
        r#"{{ fromYaml "a: [" | toJson }}"#,
        r#"{{ fromJson "{" }}"#,
        r#"{{ mustFromJson "{1:2}" }}"#,
        r#"{{ mustFromJson "[01]" }}"#,
        r#"{{ (fromJson `{"a":null}`).a }}"#,
        r#"{{ index (dict) "a" }}"#,
        r#"{{ index (dict) "a" | urlquery }}"#,
        r#"{{ fromJson "12345678901234567891" | int64 }}"#,
        r#"{{ printf "app:%s" (fromJson "null") }}"#,
        r#"{{ printf "%v" (fromJson "null") }}"#,
        r#"{{ fromJson "null" | toString | b64enc }}"#,
        r#"{{ print "a" (fromJson "null") }}"#,
        r#"{{ println (fromJson "null") }}"#,
        r#"{{ printf "%s" (fromJson "1.10") }}"#,
        r#"{{ printf "%d" .password }}"#,
        r#"{{ printf "%d" (list 1 .password) }}"#,
        r#"{{ printf "%s:%s" .password }}"#,
        r#"{{ printf "a" .password }}"#,
        r#"{{ printf (print .password "%") }}"#,
        r#"{{ printf "%[2]s" .password }}"#,
        r#"{{ printf "%*s" .password .a }}"#,
        r#"{{ printf "%.*s" .password .a }}"#,
        r#"{{ print .password "\xff" | toJson }}"#,
        r#"{{ dict "a" "\xff" | toYaml }}"#,
        r#"{{ fromJson "\"\xff\"" | default "d" }}"#,
    ] {
        let error = render(source).expect_err(source);
        assert!(!error.is_parse() && !error.to_string().contains("CANARY"), "{source}");
    }
    for source in [
        r#"{{ fromJson "{" | default "d" }}"#,
        r#"{{ (fromJson `{"a":null}`).a | default "d" }}"#,
        r#"{{ atoi "x" | default "d" }}"#,
        r#"{{ if hasKey (fromYaml "a: [") "Error" }}d{{ end }}"#,
    ] {
        assert_eq!(render(source).as_deref(), Ok("d"), "{source}");
    }
}

#[test]
fn a_decoded_number_keeps_its_text() {
    let json = r#"{"a":12345678901234567891,"b":[0.10,12345678],"c":"1 \" 2","d":1234567890123456789}"#;
    let yaml = "{a: 12345678901234567891, b: [0.10, 12345678], c: 007, d: 1234567890123456789, 5: x}";
    for (action, expected) in [
        ("$j.a", "12345678901234567891"),
        ("$y.a | quote", "\"12345678901234567891\""),
        ("join `,` $j.b", "0.10,12345678"),
        ("$y.b | toJson", "[0.10,12345678]"),
        ("$j.d | int64", "1234567890123456789"),
        ("$y.c", "007"),
        ("index $y `5`", "x"),
        ("toJson $j", json),
        ("pick $j `a` `d` | toYaml", "a: 12345678901234567891\nd: 1234567890123456789"),
        ("toYaml $j.b", "- 0.10\n- 12345678"),
        ("toYaml $j | fromYaml | toJson", json),
        ("list (fromJson `-1.0E+3`) `1.10` | toYaml", "- -1.0E+3\n- \"1.10\""),
        ("first $j.b | toYaml", "0.10"),
        ("print 1 2 `a` (first $j.b)", "1 2a0.10"),
        ("list `<&>` (first $j.b) | toRawJson", r#"["<&>",0.10]"#),
        ("eq (first $j.b) 0.1", "true"),
        ("printf `%.1f` (first $j.b)", "0.1"),
    ] {
        let source =
            format!("{{{{ $j := fromJson `{json}` }}}}{{{{ $y := fromYaml `{yaml}` }}}}{{{{ {action} }}}}");
        assert_eq!(render(&source).as_deref(), Ok(expected), "{action}");
    }
}

#[test]
fn a_long_number_from_to_yaml_is_not_rounded_in_a_manifest() {
    let document = render("{{ fromJson `[123456789012345678901, 5]` | toYaml }}").unwrap();
    let decoded = yaml::rendered_to_json(document.as_bytes(), |_| false);
    assert_eq!(decoded, Ok(serde_json::json!(["123456789012345678901", 5])));
}

#[test]
fn a_salted_result_changes_only_with_its_input() {
    let engine = engine();
    let render = |seed, source: &str| {
        engine.with_salt_seed(seed).render("t", source.as_bytes(), Data::Flat(&DATA)).unwrap()
    };
    for call in
        ["fullPemToPkcs12Pass .leaf .ec", "pemTruststoreToPKCS12Pass .root", "encryptAES .a", "bcrypt"]
    {
        let [first, again, other] =
            ["p", "p", "q"].map(|last| render("uid", &format!("{{{{ {call} `{last}` }}}}")));
        assert!(first == again && first != other, "{call}");
    }
    let two = render("other", "{{ bcrypt `p` }} {{ bcrypt `p` }}");
    let (one, another) = two.expose().split_at(60);
    assert!(
        one != &another[1..] && one != render("uid", "{{ bcrypt `p` }}").expose(),
        "no two hashes share a salt"
    );
}

#[test]
fn a_trust_store_keeps_certificates_with_the_same_subject() {
    let text = render(r#"{{ pemTruststoreToPKCS12Pass (print .root .root) "p" }}"#).unwrap();
    let archive =
        Pkcs12Archive::from_pkcs12(&data_encoding::BASE64.decode(text.as_bytes()).unwrap(), "p").unwrap();
    let entries: Vec<_> =
        archive.certs.iter().map(|bag| (bag.friendly_name.as_deref().unwrap(), bag.trusted)).collect();
    assert_eq!(entries, [("CN=root,O=Test", true), ("CN=root,O=Test#1", true)]);
}

#[test]
fn bcrypt_hashes_verify() {
    assert!(bcrypt::verify("two", &render("{{ bcrypt .b }}").unwrap()).unwrap());
}

#[test]
fn time_and_randomness_come_from_the_engine() {
    assert_eq!(render("{{ now }}").unwrap(), "2023-11-14 22:13:20 +0000 UTC");
    let random = "{{ randAlphaNum 20 }}{{ uuidv4 }}{{ randBytes 9 }}";
    assert_eq!(render(random).unwrap(), render(random).unwrap());
    let text = render(r#"{{ (genCAWithKey "ca" 2 .ec).Cert }}"#).unwrap();
    let (_, pem) = x509_parser::pem::parse_x509_pem(text.as_bytes()).unwrap();
    assert_eq!(pem.parse_x509().unwrap().validity().not_after.timestamp(), 1_700_000_000 + 2 * 86_400);
}

#[test]
fn delimiters_can_be_changed() {
    let out = engine().with_delimiters("<<", ">>").render("t", b"{{ .a }} <<- .b>>", Data::Flat(&DATA));
    assert_eq!(out.unwrap().expose(), b"{{ .a }}two");
}

#[test]
fn a_secret_template_reports_only_its_position() {
    let error = engine().check("t", b"\n  {{ CANARY }}").unwrap_err();
    assert_eq!((error.line(), error.column()), (2, 5));
    assert!(!error.without_source().contains("CANARY"));
}

#[test]
fn no_function_puts_a_value_into_an_error() {
    let mut failures = 0;
    for name in function_names() {
        for argument in
            [r#" (print "(%\n" .password)"#, " (list .password)", r#" (dict "userinfo" .password)"#]
        {
            for count in 1..=4 {
                if let Err(error) = render(&format!("{{{{ {name}{} }}}}", argument.repeat(count))) {
                    assert!(!error.to_string().contains("CANARY"), "{error}");
                    failures += usize::from(error.to_string().contains("error calling"));
                }
            }
        }
    }
    assert!(100 < failures, "only {failures} calls failed inside the function");
}

#[test]
fn yaml_errors_quote_nothing() {
    for document in ["a: *CANARY", "CANARY: [", "a: !!int CANARY", "? [CANARY]\n: b", "CANARY: [1]"] {
        let error = yaml::string_map(document.as_bytes()).unwrap_err();
        assert!(!error.contains("CANARY"), "{error}");
    }
}

#[test]
fn only_a_function_in_an_action_is_a_call() {
    let calls = |source: &str| engine().calls(source.as_bytes(), |name| name == "uuidv4").ok();
    assert_eq!(calls("{{/* a */}}{{ if .a }}{{ upper (uuidv4) }}{{ end }}"), Some(true));
    assert_eq!(calls(r#"uuidv4 {{/* uuidv4 */}}{{ print "uuidv4" .uuidv4 $uuidv4 }}"#), Some(false));
    assert_eq!(calls(r#"{{ "uuidv4 }}"#), None);
}
