//! A whole render, parsing included, compared with External Secrets' engine: `cargo xtask bench template`.
#![allow(clippy::print_stdout, reason = "the report")]

#[path = "../tests/it/support.rs"]
mod support;

use std::hint::black_box;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Instant;

use coffer_template::Data;

/// The required geometric mean of the speed-ups.
const TARGET: f64 = 20.0;
const ROUNDS: u32 = 50_000;

const CASES: &[(&str, &str)] = &[
    ("one value", "{{ .password }}"),
    ("database URL", "postgres://{{ .username }}:{{ .password | urlquery }}@{{ .host }}:{{ .port }}/app"),
    (
        "Docker config",
        r#"{"auths":{"{{ .host }}":{"auth":"{{ printf "%s:%s" .username .password | b64enc }}"}}}"#,
    ),
    ("JSON field", "{{ (.json | fromJson).port | int }}"),
    ("regexp", r#"{{ regexReplaceAll "^postgres(ql)?://" .url "jdbc:postgresql://" }}"#),
    ("env file", "{{ range $key, $value := . }}{{ $key | upper }}={{ $value | quote }}\n{{ end }}"),
];

fn main() -> ExitCode {
    // `cargo test --all-targets` also starts this program.
    if !std::env::args().any(|argument| argument == "--bench") {
        return ExitCode::SUCCESS;
    }
    let engine = support::engine();
    let data = support::data(support::VALUES);
    println!("{:<14} {:>10} {:>10} {:>9}", "template", "ESO µs", "Coffer µs", "speed-up");
    let mut product = 1.0;
    for (name, source) in CASES {
        let render =
            || engine.render("t", black_box(source.as_bytes()), Data::Flat(&data)).expect("a valid template");
        // The best of five alternating runs on each side.
        let mut theirs = f64::MAX;
        let mut ours = f64::MAX;
        for _ in 0..5 {
            theirs = theirs.min(upstream_seconds(source, render().expose()));
            let started = Instant::now();
            (0..ROUNDS).for_each(|_| drop(black_box(render())));
            ours = ours.min(started.elapsed().as_secs_f64() / f64::from(ROUNDS));
        }
        println!("{name:<14} {:>10.2} {:>10.2} {:>8.1}×", theirs * 1e6, ours * 1e6, theirs / ours);
        product *= theirs / ours;
    }
    let mean = product.powf(1.0 / CASES.len() as f64);
    println!("geometric mean {mean:.1}×, target {TARGET}×");
    if TARGET <= mean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn upstream_seconds(source: &str, expected: &[u8]) -> f64 {
    let program =
        PathBuf::from(std::env::var_os("COFFER_PEERS").expect("COFFER_PEERS is set")).join("bin/templates");
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    let output = Command::new(program)
        .args(["-root", root, "-bench", source])
        .output()
        .expect("the peer is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let report: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
    assert_eq!(report["out"].as_str().map(str::as_bytes), Some(expected), "the engines disagree");
    report["seconds"].as_f64().expect("a duration")
}
