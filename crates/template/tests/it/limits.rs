//! Each limit from both sides, on a test thread's stack of 2 MiB.

use coffer_template::limits::{DEPTH, MEMORY, NESTING, OUTPUT, SOURCE, STEPS};

use coffer_template::{Data, Limit, Meter};

use crate::render;
use crate::support::engine;

fn fails(source: &str, expected: &str) {
    let message = render(source).map(|out| out.len()).expect_err(source).to_string();
    assert!(message.contains(expected), "{message}");
}

/// `source` renders at `most` and fails `margin` above it.
fn boundary(most: usize, margin: usize, expected: &str, source: impl Fn(usize) -> String) {
    render(&source(most)).unwrap();
    fails(&source(most + margin), expected);
}

#[test]
fn sizes_are_limited() {
    boundary(SOURCE, 1, "larger than 1 MiB", |size| "a".repeat(size));
    boundary(OUTPUT, 1, "output limit", |size| format!("{{{{ repeat {size} .a }}}}"));
    boundary(MEMORY - 4096, 4096, "memory limit", |size| format!("{{{{ $_ := repeat {size} .a }}}}"));
}

#[test]
fn steps_are_limited() {
    let body = "{{ continue }}".repeat(99);
    boundary(STEPS / 100 - 20, 20, "steps", |count| format!("{{{{ range {count} }}}}{body}{{{{ end }}}}"));
}

#[test]
fn nesting_is_limited_but_else_if_chains_are_not() {
    boundary(NESTING, 1, "nested deeper", |depth| "{{ if 1 }}".repeat(depth) + &"{{ end }}".repeat(depth));
    boundary(NESTING, 1, "nested deeper", |depth| {
        format!("{{{{ {}1{} }}}}", "(not ".repeat(depth), ")".repeat(depth))
    });
    let chain = ["{{ if 0 }}", &"{{ else if 0 }}".repeat(5000), "{{ else }}last{{ end }}"].concat();
    assert_eq!(render(&chain).unwrap(), "last");
}

#[test]
fn the_deepest_recursion_fits_the_stack() {
    let source = r#"{{ define "r" }}{{ if .n }}{{ template "r" set . "n" (sub .n 1) }}{{ else }}{{ DEEP }}{{ end }}{{ end }}
        {{ $v := 1 }}{{ range 199 }}{{ $v = list $v }}{{ end }}{{ template "r" dict "v" $v "n" COUNT }}"#;
    let deep = format!(
        "{}(print .v (toYaml (deepCopy .v))){}",
        "(not ".repeat(NESTING - 5),
        ")".repeat(NESTING - 5)
    );
    boundary(DEPTH / 2 - 1, 1, "maximum template depth", |count| {
        source.replace("DEEP", &deep).replace("COUNT", &count.to_string())
    });
}

#[test]
fn a_map_that_contains_itself_is_an_error() {
    for call in ["print", "toJson", "toYaml", "deepCopy", "deepEqual $d", "merge $d"] {
        fails(&format!(r#"{{{{ $d := dict }}}}{{{{ set $d "d" $d | {call} }}}}"#), "contains itself");
    }
}

#[test]
fn functions_that_multiply_their_input_are_limited() {
    for call in [
        "repeat 9223372036854775807 .b",
        "indent 9223372036854775807 .b",
        "until 9223372036854775807",
        "randBytes 9223372036854775807",
        "replace .a $s $s",
        "wrapWith 1 $s $s",
        "join $s (until 1000)",
        r#"regexReplaceAll ".+" (trunc 9999 $s) (repeat 9999 "$0")"#,
        "regexMatch $s $s",
        "regexReplaceAll .a $s .b",
        "fromJson (repeat 3 $s)",
        r#"printf (repeat 99 "%[1]s") $s"#,
    ] {
        fails(&format!("{{{{ $s := repeat 1000000 .a }}}}{{{{ $_ := {call} }}}}"), "exceeded");
    }
    fails("{{ $s := .a }}{{ range 64 }}{{ $s = print $s $s }}{{ end }}", "exceeded");
    fails("{{ $l := .rsa }}{{ range 64 }}{{ $l = list $l $l }}{{ end }}{{ $l }}", "exceeded");
}

fn metered(meter: &Meter, source: &str) -> Option<Limit> {
    let result = engine().with_meter(meter).render("t", source.as_bytes(), Data::Flat(&crate::golden::DATA));
    assert!(result.is_err() || meter.exceeded().is_none());
    meter.exceeded()
}

#[test]
fn renders_share_the_steps_of_a_meter_and_return_its_memory() {
    let meter = Meter::new(100_000, 2 << 20, 0);
    let renders = (0..100).take_while(|_| metered(&meter, "{{ $_ := repeat 1280000 .a }}").is_none());
    assert_eq!(renders.count(), 4);
    assert_eq!(meter.exceeded(), Some(Limit::Steps));
}

#[test]
fn a_cancelled_meter_fails_the_next_step() {
    let meter = Meter::default();
    meter.cancel();
    assert_eq!(metered(&meter, "text"), Some(Limit::Steps));
}

#[test]
fn expensive_work_exceeds_a_small_allowance() {
    let aliases = r#"{{ fromYaml (print "a: &a [1]\nb: [" (repeat 20 "*a,") "]") }}"#;
    for (source, limit) in [
        ("{{ bcrypt .a }}", Limit::Steps),
        (r#"{{ genCA "a" 1 }}"#, Limit::Steps),
        (r#"{{ regexMatch (print "(?i)" (repeat 20 `\pL`)) .a }}"#, Limit::Steps),
        (r#"{{ derivePassword 1 "pin" .a .a .a }}"#, Limit::Memory),
        (r#"{{ regexReplaceAll "" (repeat 500 .a) (repeat 9000 .a) }}"#, Limit::Memory),
        (r#"{{ regexMatch (repeat 400 "(a)") .a }}"#, Limit::Memory),
        (aliases, Limit::Memory),
        (&"{{1}}".repeat(5000), Limit::Memory),
    ] {
        assert_eq!(metered(&Meter::new(50_000, 2 << 20, 0), source), Some(limit), "{source:.80}");
    }
}

#[test]
fn the_templates_of_common_manifests_use_a_small_part_of_one_budget_together() {
    let meter = Meter::default();
    for record in crate::golden::records("manifests") {
        assert_eq!(metered(&meter, record["in"].as_str().unwrap()), None);
    }
    let used = STEPS - meter.steps_left();
    assert!(used < STEPS / 20, "{used} steps");
    let credentials = r#"{{ range 10 }}{{ htpasswd "user" $.a }}{{ end }}{{ $ca := genCA "ca" 1 }}
        {{ range 3 }}{{ $leaf := genSignedCert "leaf" nil nil 1 $ca }}
        {{ pemToPkcs12 $leaf.Cert $leaf.Key | b64dec | pkcs12key }}{{ end }}"#;
    assert_eq!(metered(&meter, credentials), None);
}
