//! Rendered YAML, and positions in a file.

use coffer_template::yaml::{diagnose, position, string_map};

/// Upstream formats every YAML float with `strconv.FormatFloat(value, 'g', -1, 32)`.
#[test]
fn floats_become_the_strings_of_upstream() {
    for (scalar, expected) in [
        ("12345678.0", "1.2345678e+07"),
        ("123456789.0", "1.2345679e+08"),
        ("1e6", "1e+06"),
        ("100000.0", "100000"),
        ("0.00001", "1e-05"),
        ("-0.0", "-0"),
        ("1_000.5", "1000.5"),
        ("0890000000", "8.9e+08"),
        ("98765432109876543210", "9.8765435e+19"),
        ("1e300", "+Inf"),
        ("-.inf", "-Inf"),
        (".nan", "NaN"),
        ("!!float 12345678", "1.2345678e+07"),
        ("&anchor 2e7 # comment", "2e+07"),
        ("12345678", "12345678"),
        ("'1.0'", "1.0"),
        ("!!str 1.0", "1.0"),
        ("1e999", "1e999"),
        ("-inf", "-inf"),
    ] {
        let map = string_map(format!("é: é\na: {scalar}\nb: 1.50").as_bytes()).unwrap();
        let text = |key: &str| String::from_utf8_lossy(map[key].expose()).into_owned();
        assert_eq!([text("a"), text("b")], [expected, "1.5"], "{scalar}");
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
