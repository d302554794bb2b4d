//! What the parser reports about a line. No variant can hold text from the file.

use std::fmt;

/// A [`Problem`] or a [`Warning`], with its location.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AtLine<T> {
    /// The line's number, from 1. For a value of several lines, it is the first.
    pub line: usize,
    /// What was found there.
    pub finding: T,
}

impl<T: fmt::Display> fmt::Display for AtLine<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {}: {}", self.line, self.finding)
    }
}

/// Why a line is rejected. Each message ends with the remedy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The bytes are in another encoding.
    #[error("the text is not UTF-8; save the file as UTF-8")]
    NotUtf8,
    /// The file is binary, or UTF-16 without a byte order mark.
    #[error("no variable can have a NUL byte; save the file as UTF-8")]
    NulByte,
    /// A carriage return is not part of a line end.
    #[error("only python-dotenv ends a line at a lone carriage return; save the file with LF or CRLF")]
    CarriageReturn,
    /// The line has no `=`.
    #[error("expected NAME=VALUE; start a comment with #, and put a value of several lines in quotes")]
    NoAssignment,
    /// The line is the end of unquoted base64 that has several lines.
    #[error("this looks like the end of the base64 value above; join the lines of that value")]
    WrappedValue,
    /// The name cannot be a key of a Secret.
    #[error("the name is not a valid key; use 1 to 253 of the characters A-Z, a-z, 0-9, '_', '-' and '.'")]
    InvalidName,
    /// The file ends within quotes.
    #[error("the quote is never closed; add the closing quote, with no backslash before it")]
    UnclosedQuote,
    /// Something other than a comment follows the closing quote.
    #[error("text follows the closing quote; put the whole value in the other kind of quotes")]
    TextAfterQuote,
    /// The value has `$NAME`, `${NAME}` or `$$` outside single quotes.
    #[error("Compose expands this $, and Node.js does not; write the final value in single quotes")]
    Interpolation,
    /// An unquoted value has a `#` that does not follow a space.
    #[error(
        "Node.js starts a comment at this #, and Compose does not; quote the value, or put a plain space before #"
    )]
    HashInValue,
    /// A `#` follows `=`, with or without blanks.
    #[error("Node.js starts a comment at this #, and Compose a value; quote the value, even if it is empty")]
    CommentWithoutValue,
    /// An unquoted value starts with a backtick.
    #[error("only Node.js takes a backtick for a quote; use single or double quotes")]
    Backtick,
    /// An unquoted value starts or ends with white space other than a space or a tab.
    #[error(
        "only some readers trim the invisible character around this value; remove it, or quote the value"
    )]
    UnusualSpace,
    /// Double quotes contain an escape such as `\t` or `\"`.
    #[error("only some readers decode escapes other than \\n; write the final value in single quotes")]
    EscapeInDoubleQuotes,
    /// Single quotes contain `\\` or `\'`.
    #[error(
        "only some readers decode \\\\ and \\' in single quotes; use double quotes for ', and none for \\\\"
    )]
    EscapeInSingleQuotes,
}

/// Why an accepted line may not have the value that its author expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Warning {
    /// The name is assigned again, and the last value counts, as in every reader.
    #[error("this value replaces that of line {earlier}, which has the same name")]
    Repeated {
        /// The line of the previous assignment.
        earlier: usize,
    },
    /// Single quotes contain `${NAME}`, which python-dotenv expands however it is written.
    #[error("${{...}} stays as it is, as in Compose and Node.js; python-dotenv would expand it")]
    LiteralReference,
    /// A value of several lines has Windows' line ends.
    #[error("the lines of this value end with LF, as in Node.js and python-dotenv; Compose would keep CRLF")]
    WindowsLineEnds,
}
