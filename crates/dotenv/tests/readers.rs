//! Compares the parser with what Node.js, python-dotenv and Docker Compose have read from the same files.
//! `peers/dotenv/record.py` writes the files and the recording.

use std::collections::BTreeMap;

use coffer_dotenv::{EnvFile, Problem, Warning, parse};
use serde::Deserialize;

/// python-dotenv gives `None` to a name without `=`.
type Values = BTreeMap<String, Option<String>>;

/// A file, and the result of each reader that has accepted it.
#[derive(Debug, Deserialize)]
struct Case {
    text: String,
    node: Values,
    python: Option<Values>,
    compose: Option<Values>,
}

impl Case {
    fn all() -> Vec<Self> {
        let json = flate2::read::GzDecoder::new(&include_bytes!("readers.json.gz")[..]);
        serde_json::from_str(&std::io::read_to_string(json).expect("gzipped text")).expect("a recording")
    }

    fn readers_agree(&self) -> bool {
        self.python.as_ref() == Some(&self.node) && self.compose == self.python
    }

    /// Whether the file has something that Node.js misreads in a way that no author can intend.
    fn trips_node(&self) -> bool {
        // Node.js takes a byte order mark for a part of the first name.
        let has_marked_name = self.text.starts_with("\u{feff}FIRST");
        let trips = |line: &str| {
            // After `NAME= `, the next line becomes the value. After `export NAME=`, `export` stays in the name.
            let is_empty = line.split_once('=').is_some_and(|(_, value)| value.trim().is_empty());
            is_empty && (!line.ends_with('=') || line.starts_with("export "))
        };
        has_marked_name || self.text.lines().any(trips)
    }

    /// The number of the line that a problem has to be reported for. All other assignments of a file are plain.
    fn suspect_line(&self) -> usize {
        let assigns_tested_name =
            |line: &&str| line.trim_start().trim_start_matches("export").trim_start().starts_with('A');
        let lines = Vec::from_iter(self.text.lines());
        let index = lines.iter().position(assigns_tested_name);
        // A few written lines have another name, and directly follow the first assignment.
        1 + index.unwrap_or_else(|| 1 + lines.iter().position(|line| line.contains("FIRST")).expect("a line"))
    }
}

fn values(file: &EnvFile) -> Values {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).ok();
    file.values.iter().map(|(name, value)| (name.clone(), text(value.expose()))).collect()
}

#[test]
fn an_accepted_file_has_the_values_of_every_reader_that_no_warning_names() {
    let mut compared_with_all = 0;
    for case in Case::all() {
        let Ok(file) = parse(case.text.as_bytes()) else { continue };
        let ours = values(&file);
        let warns = |warning| file.warnings.iter().any(|found| found.finding == warning);

        assert!(case.node == ours || case.trips_node(), "{case:?}");
        assert!(case.python.as_ref() == Some(&ours) || warns(Warning::LiteralReference), "{case:?}");
        assert!(case.compose.as_ref() == Some(&ours) || warns(Warning::WindowsLineEnds), "{case:?}");
        // No exception applies where Node.js and python-dotenv agree.
        assert!(case.node == ours || case.python.as_ref() != Some(&case.node), "{case:?}");
        compared_with_all += usize::from(case.readers_agree());
    }
    assert!(1500 < compared_with_all, "only {compared_with_all} files were compared");
}

#[test]
fn a_file_is_rejected_only_if_the_readers_disagree_and_then_with_its_line() {
    let mut rejected = 0;
    for case in Case::all() {
        let Err(problems) = parse(case.text.as_bytes()) else { continue };

        let fits_in_secret = case.node.keys().all(|name| name.is_ascii());
        // After an unclosed backtick, Node.js keeps trailing blanks, unless they happen to end the file.
        let agrees_by_position = problems[0].finding == Problem::Backtick
            && problems[0].line == case.text.trim_end().lines().count();
        assert!(!case.readers_agree() || !fits_in_secret || agrees_by_position, "{case:?}: {problems:?}");
        assert_eq!(problems[0].line, case.suspect_line(), "{case:?}: {problems:?}");
        rejected += 1;
    }
    assert!(500 < rejected, "only {rejected} files were rejected");
}

#[test]
fn every_problem_of_a_file_is_reported_with_its_line() {
    let lines = [
        ("A=\"two\nlines\"", None),
        ("hidden", Some(Problem::NoAssignment)),
        ("hid/den=", Some(Problem::InvalidName)),
        ("..data=hidden", Some(Problem::InvalidName)),
        ("A='hid\nden' too", Some(Problem::TextAfterQuote)),
        ("A=$hidden", Some(Problem::Interpolation)),
        ("A=hid#den", Some(Problem::HashInValue)),
        ("A= # hidden", Some(Problem::CommentWithoutValue)),
        ("A=`hidden`", Some(Problem::Backtick)),
        ("A=hidden\u{a0}", Some(Problem::UnusualSpace)),
        (r#"A="hid\"den""#, Some(Problem::EscapeInDoubleQuotes)),
        (r"A='hid\\den'", Some(Problem::EscapeInSingleQuotes)),
        ("A='hid\r\r\nden'", Some(Problem::CarriageReturn)),
        ("A=\"hidden\nnot checked", Some(Problem::UnclosedQuote)),
    ];
    let mut text = String::new();
    let mut expected = Vec::new();
    for (line, problem) in lines {
        expected.extend(problem.map(|problem| (text.lines().count() + 1, problem)));
        text += &format!("{line}\n");
    }

    let problems = parse(text.as_bytes()).expect_err("invalid");
    assert_eq!(Vec::from_iter(problems.iter().map(|it| (it.line, it.finding))), expected);
}

#[test]
fn a_file_that_is_not_text_is_rejected_at_its_first_such_line() {
    for (bytes, expected) in [
        (&b"A=1\nB=caf\xe9\nC=\xff"[..], Problem::NotUtf8),
        (b"A=1\nB=\0\nC=\0", Problem::NulByte),
        (b"A=1\r\n# comment\rB=2\r\n", Problem::CarriageReturn),
    ] {
        let problems = parse(bytes).expect_err("not text");
        assert_eq!(Vec::from_iter(problems.iter().map(|it| (it.line, it.finding))), [(2, expected)]);
    }
}

#[test]
fn the_end_of_wrapped_base64_is_not_taken_for_a_name() {
    for (width, next_line, is_rejected) in [
        (64, "hidden==", true),
        (76, "hiddenX=", true),
        (64, "API=", false),
        (64, "debug=", false),
        (63, "hidden==", false),
    ] {
        let text = format!("KEY={}\n{next_line}\n", "a".repeat(width));

        let problem = parse(text.as_bytes()).err().map(|problems| (problems[0].line, problems[0].finding));
        assert_eq!(problem, is_rejected.then_some((2, Problem::WrappedValue)), "{text}");
    }
}

#[test]
fn a_repeated_name_keeps_its_last_value_with_a_warning() {
    let file = parse(b"A=first\n\nexport A=last\n").expect("valid");

    assert_eq!(file.values["A"].expose(), b"last");
    let warnings = Vec::from_iter(file.warnings.iter().map(|it| (it.line, it.finding)));
    assert_eq!(warnings, [(3, Warning::Repeated { earlier: 1 })]);
}
