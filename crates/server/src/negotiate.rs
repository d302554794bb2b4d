//! Content negotiation: the media type and shape of a response, and the media type of a request body.

use std::borrow::Cow;

use coffer_types::Status;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};

/// A media type that objects are read and written in.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Media {
    /// `application/json`.
    #[default]
    Json,
    /// `application/yaml`.
    Yaml,
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
}

impl Media {
    /// Every media type, in the order of preference.
    pub(crate) const ALL: [Media; 3] = [Media::Json, Media::Yaml, Media::Protobuf];

    /// The `Content-Type` of an object or list in this media type.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }

    /// The `Content-Type` of a watch in this media type.
    pub(crate) fn stream_name(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Yaml => "application/yaml;stream=watch",
            Self::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        }
    }
}

/// The representation that a client selects with the `as` parameter of `Accept`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) enum Shape {
    /// The object itself.
    #[default]
    Object,
    /// A Table, with the rows that kubectl prints.
    Table(MetaVersion),
    /// A PartialObjectMetadata, which has only the metadata of one object.
    Partial(MetaVersion),
    /// A PartialObjectMetadataList, which has only the metadata of a list's objects.
    PartialList(MetaVersion),
}

/// The version of `meta.k8s.io` in which a client wants a Table or partial metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum MetaVersion {
    V1,
    V1Beta1,
}

impl MetaVersion {
    /// The `apiVersion` of the response: `meta.k8s.io/v1` or `meta.k8s.io/v1beta1`.
    pub(crate) fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "meta.k8s.io/v1",
            Self::V1Beta1 => "meta.k8s.io/v1beta1",
        }
    }
}

/// The format of a response, as negotiated from the `Accept` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Accepted {
    pub(crate) media: Media,
    pub(crate) shape: Shape,
    /// Whether an `Accept` parameter asks for indented JSON.
    pub(crate) pretty: bool,
}

/// The media types and shapes that an endpoint can respond with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offers {
    /// Objects of a built-in kind, and their Table and metadata.
    BuiltIn,
    /// Objects of a custom resource: no protobuf, except for their metadata.
    Custom,
    /// Any media type, but no Table or partial metadata. This is for discovery documents and Status.
    Plain,
}

/// One clause of an `Accept` header.
struct Clause<'a> {
    kind: &'a str,
    subtype: &'a str,
    quality: f32,
    parameters: Vec<(&'a str, &'a str)>,
}

/// Negotiates the format of a response from the `Accept` header, or fails with 406.
pub(crate) fn accept(headers: &HeaderMap, offers: Offers) -> Result<Accepted, Status> {
    let header = joined(headers);
    if header.is_empty() {
        return Ok(Accepted::default());
    }
    choose(&header, &Media::ALL, offers).ok_or_else(not_acceptable)
}

/// Negotiates the format of a watch from the `Accept` header. Watches are never YAML.
pub(crate) fn accept_stream(headers: &HeaderMap, offers: Offers) -> Result<Accepted, Status> {
    let header = joined(headers);
    if header.is_empty() {
        return Ok(Accepted::default());
    }
    choose(&header, &[Media::Json, Media::Protobuf], offers).ok_or_else(|| {
        // For custom resources, upstream lists the streaming media types only to a client that requested YAML.
        if offers == Offers::Custom && choose(&header, &[Media::Yaml], offers).is_none() {
            return not_acceptable();
        }
        Status::new(
            406,
            "NotAcceptable",
            "only the following media types are accepted: application/json;stream=watch, \
             application/vnd.kubernetes.protobuf;stream=watch",
        )
    })
}

/// Returns the format of the best clause in `header` that one of the `offered` media types satisfies.
fn choose(header: &str, offered: &[Media], offers: Offers) -> Option<Accepted> {
    // The fast path for what clients usually send. In a header without parameters, no clause outranks a first one
    // that names a media type.
    if let Some(media) = offered.iter().copied().find(|media| is_first(header, *media))
        && (media != Media::Protobuf || offers != Offers::Custom)
    {
        return Some(Accepted { media, ..Accepted::default() });
    }

    for clause in clauses(header) {
        for media in offered.iter().copied() {
            let (kind, subtype) = media.name().split_once('/').unwrap_or_default();
            let fits = match (clause.kind, clause.subtype) {
                ("*", "*") => true,
                (wanted, "*") => wanted == kind,
                (wanted, wanted_subtype) => wanted == kind && wanted_subtype == subtype,
            };
            if fits && let Some(accepted) = clause.format_in(media, offers) {
                return Some(accepted);
            }
        }
    }
    None
}

/// Whether a header begins with exactly this media type, and has no parameters.
fn is_first(header: &str, media: Media) -> bool {
    let rest = header.strip_prefix(media.name());
    rest.is_some_and(|rest| rest.is_empty() || (rest.starts_with(',') && !rest.contains(';')))
}

/// Applies the early check of upstream's router: one clause of `Accept` must name a served media type or `*/*`. If
/// the resource is `watchable`, the 406 also lists the media types of watches.
pub(crate) fn routable(headers: &HeaderMap, watchable: bool) -> Result<(), Status> {
    let header = joined(headers);
    let fits = |clause: &str| {
        let media = clause.split(';').next().unwrap_or_default().trim();
        media == "*/*" || Media::ALL.iter().any(|one| one.name() == media)
    };
    if header.is_empty() || header.split(',').any(fits) {
        return Ok(());
    }

    let streams = if watchable {
        ", application/json;stream=watch, application/vnd.kubernetes.protobuf;stream=watch"
    } else {
        ""
    };
    let mut status = Status::new(
        406,
        "NotAcceptable",
        format!(
            "406: Not Acceptable\n\nAvailable representations: application/json, application/yaml, \
             application/vnd.kubernetes.protobuf{streams}"
        ),
    );
    status.details = Some(Box::default());
    Err(status)
}

/// Fails with 406 unless `Accept` allows `content_type`, the media type of the requested document, or one of the API's
/// media types.
pub(crate) fn routable_as(headers: &HeaderMap, content_type: &str) -> Result<(), Status> {
    let is_own = |clause: &str| clause.split(';').next().map(str::trim) == content_type.split(';').next();
    if joined(headers).split(',').any(is_own) { Ok(()) } else { routable(headers, false) }
}

fn not_acceptable() -> Status {
    Status::new(
        406,
        "NotAcceptable",
        "only the following media types are accepted: application/json, application/yaml, \
         application/vnd.kubernetes.protobuf",
    )
}

/// Returns all `Accept` headers as one comma-separated list.
fn joined(headers: &HeaderMap) -> Cow<'_, str> {
    let mut values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let first = Cow::Borrowed(values.next().unwrap_or_default());
    values.fold(first, |joined, value| Cow::Owned(format!("{joined},{value}")))
}

/// Parses the clauses of an `Accept` header and sorts the best first: by quality, then concrete types before
/// wildcards, then as written.
fn clauses(header: &str) -> Vec<Clause<'_>> {
    let mut clauses: Vec<Clause<'_>> = header.split(',').filter_map(Clause::parse).collect();
    clauses.sort_by(|left, right| {
        right
            .quality
            .total_cmp(&left.quality)
            .then_with(|| (left.kind == "*").cmp(&(right.kind == "*")))
            .then_with(|| (left.subtype == "*").cmp(&(right.subtype == "*")))
    });
    clauses
}

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let media = parts.next().filter(|media| !media.is_empty())?;
        let (kind, subtype) = match media.split_once('/') {
            Some((kind, subtype)) => (kind.trim(), subtype.trim()),
            None if media == "*" => ("*", "*"),
            None => return None,
        };

        let mut clause = Self { kind, subtype, quality: 1.0, parameters: Vec::new() };
        for part in parts {
            let (key, value) =
                part.split_once('=').map_or((part, ""), |(key, value)| (key.trim(), value.trim()));
            if key == "q" {
                clause.quality = value.parse().unwrap_or(1.0);
            } else {
                clause.parameters.push((key, value));
            }
        }
        Some(clause)
    }

    fn parameter(&self, key: &str) -> &str {
        self.parameters.iter().find(|(name, _)| *name == key).map_or("", |(_, value)| value)
    }

    /// Returns the format that this clause requests in `media`, or `None` if the endpoint does not offer it.
    fn format_in(&self, media: Media, offers: Offers) -> Option<Accepted> {
        let names_version = ["g", "v"].iter().any(|key| self.parameters.iter().any(|(name, _)| name == key));
        let shape = match self.parameter("as") {
            // A group or version without `as` requests a conversion, which no endpoint offers.
            "" if names_version || !self.parameter("sv").is_empty() => return None,
            "" => Shape::Object,
            kind => {
                if offers == Offers::Plain || self.parameter("g") != "meta.k8s.io" {
                    return None;
                }
                let version = match self.parameter("v") {
                    "v1" => MetaVersion::V1,
                    "v1beta1" => MetaVersion::V1Beta1,
                    _ => return None,
                };
                match kind {
                    "Table" if media != Media::Protobuf => Shape::Table(version),
                    "PartialObjectMetadata" => Shape::Partial(version),
                    "PartialObjectMetadataList" => Shape::PartialList(version),
                    _ => return None,
                }
            }
        };

        if offers == Offers::Custom && media == Media::Protobuf && shape == Shape::Object {
            return None;
        }
        let stream = self.parameter("stream");
        if !stream.is_empty() && stream != "watch" {
            return None;
        }
        let pretty = self.parameter("pretty") == "1";
        Some(Accepted { media, shape, pretty })
    }
}

/// Returns the media type of a request body, or fails with 415. A body without a `Content-Type` is JSON.
pub(crate) fn content_type(headers: &HeaderMap, offers: Offers) -> Result<Media, Status> {
    let text = headers.get(CONTENT_TYPE).map_or("", |value| value.to_str().unwrap_or("?"));
    let media = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let found = match media.as_str() {
        "" => Some(Media::Json),
        name => Media::ALL.into_iter().find(|media| media.name() == name),
    };
    match found {
        Some(Media::Protobuf) if offers == Offers::Custom => Err(unsupported()),
        Some(media) => Ok(media),
        None => Err(unsupported()),
    }
}

fn unsupported() -> Status {
    Status::new(
        415,
        "UnsupportedMediaType",
        "the body of the request was in an unknown format - accepted media types include: application/json, \
         application/yaml, application/vnd.kubernetes.protobuf",
    )
}

/// Whether a JSON response is indented. `?pretty` decides if it is present. Otherwise the response is indented if
/// `Accept` requests it, or if the client is curl, Wget or a browser.
pub(crate) fn pretty(query: &crate::query::Query, headers: &HeaderMap, accepted: &Accepted) -> bool {
    if accepted.media != Media::Json {
        return false;
    }
    if let Some(pretty_value) = query.first("pretty") {
        return matches!(pretty_value, "1" | "true");
    }
    let agent =
        headers.get(http::header::USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    accepted.pretty || ["curl", "Wget", "Mozilla/5.0"].iter().any(|start| agent.starts_with(start))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

    fn chosen(header: &str, offers: Offers) -> String {
        let mut headers = HeaderMap::new();
        if !header.is_empty() {
            headers.insert(ACCEPT, header.parse().expect("header"));
        }
        match accept(&headers, offers) {
            Ok(accepted) => format!("{:?} {:?}", accepted.media, accepted.shape),
            Err(status) => status.code.to_string(),
        }
    }

    #[test]
    fn accept_headers_choose_as_upstream() {
        for (header, expected) in [
            ("", "Json Object"),
            ("*/*", "Json Object"),
            ("application/json", "Json Object"),
            ("application/yaml", "Yaml Object"),
            (PROTOBUF, "Protobuf Object"),
            ("application/vnd.kubernetes.protobuf,application/json", "Protobuf Object"),
            ("application/json;q=0.5,application/yaml", "Yaml Object"),
            ("text/html", "406"),
            ("text/html, */*;q=0.1", "Json Object"),
            ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", "Json Table(V1)"),
            ("application/json;as=Table;v=v1beta1;g=meta.k8s.io", "Json Table(V1Beta1)"),
            ("application/json;as=Table;v=v2;g=meta.k8s.io,application/json", "Json Object"),
            ("application/json;as=Table;v=v2;g=meta.k8s.io", "406"),
            ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io", "406"),
            ("application/json;as=Foo;v=v1;g=meta.k8s.io", "406"),
            (
                "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1,application/json",
                "Protobuf PartialList(V1)",
            ),
            ("application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1", "Json Partial(V1)"),
            ("application/json;stream=watch", "Json Object"),
            ("application/json;stream=foo", "406"),
            ("application/json;profile=nopeer", "Json Object"),
            ("application/cbor", "406"),
        ] {
            assert_eq!(chosen(header, Offers::BuiltIn), expected, "{header}");
        }
    }

    #[test]
    fn custom_resources_have_no_protobuf_but_their_metadata_has() {
        for (header, expected) in [
            (PROTOBUF, "406"),
            ("application/vnd.kubernetes.protobuf,application/json", "Json Object"),
            ("*/*", "Json Object"),
            (
                "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;g=meta.k8s.io;v=v1",
                "Protobuf Partial(V1)",
            ),
        ] {
            assert_eq!(chosen(header, Offers::Custom), expected, "{header}");
        }
    }

    #[test]
    fn bodies_are_read_by_their_content_type() {
        for (header, offers, expected) in [
            ("", Offers::BuiltIn, Ok(Media::Json)),
            ("application/json; charset=utf-8", Offers::BuiltIn, Ok(Media::Json)),
            ("application/yaml", Offers::BuiltIn, Ok(Media::Yaml)),
            (PROTOBUF, Offers::BuiltIn, Ok(Media::Protobuf)),
            (PROTOBUF, Offers::Custom, Err(415)),
            ("text/plain", Offers::BuiltIn, Err(415)),
            ("application/cbor", Offers::BuiltIn, Err(415)),
        ] {
            let mut headers = HeaderMap::new();
            if !header.is_empty() {
                headers.insert(CONTENT_TYPE, header.parse().expect("header"));
            }
            assert_eq!(content_type(&headers, offers).map_err(|status| status.code), expected, "{header}");
        }
    }
}
