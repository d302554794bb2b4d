//! The files that `coffer import` reads.

use coffer_dotenv::parse;

/// A `.env` file.
pub(crate) fn file(data: &[u8]) {
    let file = match parse(data) {
        Ok(file) => file,
        Err(problems) => {
            let lines = 1..=data.split(|byte| *byte == b'\n').count();
            assert!(!problems.is_empty(), "a rejection has a cause");
            assert!(problems.iter().all(|problem| lines.contains(&problem.line)), "a problem names a line");
            return;
        }
    };

    let text = std::str::from_utf8(data).expect("an accepted file is text");
    if !text.contains('\r') && !text.starts_with('\u{feff}') {
        let from_windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        let again = parse(from_windows.as_bytes()).expect("the same file from Windows is accepted");
        assert!(again.values == file.values, "the same file from Windows has the same values");
    }
}
