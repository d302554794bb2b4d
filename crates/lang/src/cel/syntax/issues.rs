//! Compile errors with their positions, printed as upstream does.

use std::fmt;

/// One syntax or type error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Issue {
    /// The line, counted from 1, or -1 for an error about the whole expression.
    pub line: i32,
    /// The column in characters, counted from 0, or -1 for an error about the whole expression.
    pub column: i32,
    /// The error message.
    pub message: String,
}

/// The errors of an expression, which print with the source lines that they refer to.
#[derive(Clone, PartialEq, Eq)]
pub struct Issues {
    /// The errors in source order.
    pub issues: Vec<Issue>,
    source: String,
    total: usize,
}

/// The maximum number of issues that are kept and printed.
const MAX_ISSUES: usize = 100;
/// The maximum length of a source line that is quoted.
const MAX_SNIPPET_BYTES: usize = 16_384;
/// No further source lines are quoted once this many bytes have been.
const MAX_QUOTED_BYTES: usize = 2 * MAX_SNIPPET_BYTES;

/// A source text and its lines.
pub(crate) struct Source<'s> {
    pub(crate) text: &'s str,
    /// The offset in characters at which each line starts.
    starts: Vec<u32>,
}

impl<'s> Source<'s> {
    pub(crate) fn new(text: &'s str) -> Self {
        let mut starts = vec![0];
        if text.contains('\n') {
            for (position, character) in (0u32..).zip(text.chars()) {
                if character == '\n' {
                    starts.push(position + 1);
                }
            }
        }
        Self { text, starts }
    }

    /// Creates an issue at a character offset, or about the whole expression if there is none.
    pub(crate) fn issue(&self, offset: Option<u32>, message: impl Into<String>) -> Issue {
        let message = message.into();
        let Some(offset) = offset else { return Issue { line: -1, column: -1, message } };
        if self.text.is_empty() {
            return Issue { line: 1, column: -1, message };
        }
        let line = self.starts.partition_point(|start| *start <= offset);
        Issue { line: line as i32, column: (offset - self.starts[line - 1]) as i32, message }
    }

    pub(crate) fn issues(&self, mut issues: Vec<Issue>) -> Issues {
        let total = issues.len();
        issues.truncate(MAX_ISSUES);
        issues.sort_by_key(|issue| (issue.line, issue.column));
        Issues { issues, source: self.text.to_owned(), total }
    }
}

impl Issues {
    fn snippet(&self, line: i32) -> Option<String> {
        let index = usize::try_from(line).ok()?.checked_sub(1)?;
        if self.source.is_empty() {
            return None;
        }
        let snippet = self.source.split('\n').nth(index)?;
        (snippet.len() <= MAX_SNIPPET_BYTES).then(|| snippet.replace('\t', " "))
    }
}

impl fmt::Display for Issues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut quoted = 0;
        for (index, issue) in self.issues.iter().enumerate() {
            if index > 0 {
                formatter.write_str("\n")?;
            }
            write!(formatter, "ERROR: <input>:{}:{}: {}", issue.line, issue.column + 1, issue.message)?;

            let Some(snippet) = self.snippet(issue.line).filter(|_| quoted < MAX_QUOTED_BYTES) else {
                continue;
            };
            quoted += snippet.len();
            write!(formatter, "\n | {snippet}\n | ")?;
            let mut characters = snippet.chars();
            for character in characters.by_ref().take(usize::try_from(issue.column).unwrap_or(0)) {
                formatter.write_str(if character.is_ascii() { "." } else { "\u{ff0e}" })?;
            }
            let wide = characters.next().is_some_and(|character| !character.is_ascii());
            formatter.write_str(if wide { "\u{ff3e}" } else { "^" })?;
        }

        if self.total > MAX_ISSUES {
            write!(formatter, "\n{} more errors were truncated", self.total - MAX_ISSUES)?;
        }
        Ok(())
    }
}

impl fmt::Debug for Issues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl std::error::Error for Issues {}
