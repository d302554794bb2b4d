//! What a store or generator declares about itself, for `coffer providers`, the manual and error messages.

use serde::Serialize;

/// How a store's response proves that a key does not exist, or why it cannot. It decides whether a caller can tell a
/// missing key from a failed read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Evidence {
    /// The service has its own error for a missing key, which no proxy sends.
    OwnError,
    /// The service lists what the login may see, so a key that is not listed counts as missing.
    Listing,
    /// The response does not prove absence, for the given reason.
    Inconclusive(&'static str),
}

impl Evidence {
    /// A missing key gets a bare 404.
    pub const LIKE_PROXY: Self = Self::Inconclusive("its 404 looks like that of a proxy");
    /// A missing key and a forbidden one get the same response.
    pub const LIKE_DENIAL: Self = Self::Inconclusive("it sends the same response for a forbidden one");
    /// No response is known to mean only that a key is missing.
    pub const UNSPECIFIC: Self = Self::Inconclusive("it has no error that is known to mean only that");
}

/// How a store or generator was verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tested {
    /// The most realistic kind of server that it was tested against.
    pub witness: Witness,
    /// The details of those tests, in Markdown. They continue the words "Tested against:".
    pub details: &'static str,
}

/// Something that a store or generator can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Operation {
    /// Reading a secret, for an ExternalSecret's `data` and `dataFrom.extract`.
    Read,
    /// Searching for secrets, for an ExternalSecret's `dataFrom.find`.
    Find,
    /// Writing a secret, for a PushSecret.
    Push,
    /// Creating values, for an ExternalSecret's `generatorRef`.
    Generate,
}

impl Operation {
    /// Returns the operation's name as it appears in JSON output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Find => "find",
            Self::Push => "push",
            Self::Generate => "generate",
        }
    }
}

/// What an implementation was tested against.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum Witness {
    /// It was tested against the real server.
    RealServer,
    /// It was tested against another project's imitation of the service.
    Emulator,
    /// It was tested against this project's imitation of the service, which can share a misunderstanding with the
    /// client.
    Mock,
    /// It uses no service, so its tests need no server.
    Local,
}

impl Witness {
    /// Returns a short description for a table's cell.
    pub fn summary(self) -> &'static str {
        match self {
            Self::RealServer => "the real server",
            Self::Emulator => "an emulator; never run against the real service",
            Self::Mock => "a mock; never run against the real service",
            Self::Local => "local tests; it uses no service",
        }
    }
}
