//! The record of what has asked for values: digests of the settings and of each request. Pure.

/// The digest of the settings, followed by that of each request, with spaces between them. Only a new request counts,
/// because a manifest that replaces an object removes the annotations that commands have left.
#[derive(Clone, Copy)]
pub(crate) struct Stamp<'a>(pub(crate) &'a str);

impl<'a> Stamp<'a> {
    /// The text of a stamp.
    pub(crate) fn text(settings: &str, requests: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        requests.into_iter().fold(settings.to_owned(), |text, request| text + " " + request.as_ref())
    }

    pub(crate) fn requests(self) -> impl Iterator<Item = &'a str> {
        self.0.split(' ').skip(1)
    }

    pub(crate) fn has_settings_of(self, other: Self) -> bool {
        self.0.split(' ').next() == other.0.split(' ').next()
    }

    pub(crate) fn has_request_since(self, recorded: Self) -> bool {
        self.requests().any(|request| recorded.requests().all(|it| it != request))
    }

    /// Whether it asks for nothing that the `recorded` one has not.
    pub(crate) fn is_covered_by(self, recorded: Self) -> bool {
        self.has_settings_of(recorded) && !self.has_request_since(recorded)
    }
}
