//! Rendered YAML, and positions in a file.

use coffer_template::yaml::{diagnose, position, string_map};

#[test]
fn numbers_and_booleans_keep_their_text() {
    let plain = "12345678.0 1e6 -0.0 1_000.5 0890000000 007123 0x1F +5 98765432109876543210 1e300 -.inf .nan no On 12:30";
    let marked = [
        ("!!float 12345678", "12345678"),
        ("&anchor 2e7 # comment", "2e7"),
        ("'1.0'", "1.0"),
        ("!!str 1.0", "1.0"),
        ("~", ""),
    ];
    for (scalar, expected) in plain.split(' ').map(|it| (it, it)).chain(marked) {
        let map = string_map(format!("é: é\na: {scalar}\n010: 1.50").as_bytes()).unwrap();
        let text = |key: &str| String::from_utf8_lossy(map[key].expose()).into_owned();
        assert_eq!([text("a"), text("010")], [expected, "1.50"], "{scalar}");
    }
}

#[test]
fn a_syntax_error_has_a_position_and_a_cause_but_no_content() {
    for (stream, expected) in [
        ("a:\n\tb: CANARY\n  c: d", "line 2, column 1: a tab indents this line"),
        ("a: b\nurl: {{ .CANARY }}", "line 2, column 7: a key is not a string"),
        ("a: @CANARY", "line 1, column 4: a value cannot start"),
        ("a: b: CANARY", "line 1, column 5: mapping values are not allowed"),
    ] {
        let message = diagnose(stream).unwrap();
        assert!(message.starts_with(expected) && !message.contains("CANARY"), "{message}");
    }
    assert_eq!(diagnose("a: [b]"), None);
}

#[test]
fn a_path_has_a_position() {
    let path = ["a", "1", "c"].map(str::to_owned);
    let stream = "a: 1\n---\nz: {y: [x]}\na:\n- c: 1\n- b: 1\n  c: 2";
    assert_eq!(position(stream, 1, &path).unwrap(), "line 7, column 3");
    assert_eq!(position(stream, 0, &path), None);
}
