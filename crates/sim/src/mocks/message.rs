//! HTTP messages as mocks see them.

use http::HeaderMap;
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// A received request.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// The method.
    pub method: String,
    /// The host, without the port.
    pub host: String,
    /// The path, still percent-encoded.
    pub path: String,
    /// The query, still percent-encoded.
    pub query: String,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Vec<u8>,
    /// Identifies the connection; 0 if the request came without a socket.
    pub connection: u64,
}

impl Request {
    pub(super) fn new(request: http::Request<Vec<u8>>, connection: u64) -> Self {
        let (head, body) = request.into_parts();
        let authority = head.headers.get("host").and_then(|host| host.to_str().ok());
        let host = head.uri.host().or_else(|| authority?.split(':').next());
        Self {
            method: head.method.to_string(),
            host: host.unwrap_or_default().to_owned(),
            path: head.uri.path().to_owned(),
            query: head.uri.query().unwrap_or_default().to_owned(),
            headers: head.headers,
            body,
            connection,
        }
    }

    /// The decoded segments of the path.
    pub fn segments(&self) -> Vec<String> {
        let segments = self.path.split('/').skip(1);
        segments.map(|segment| percent_decode_str(segment).decode_utf8_lossy().into_owned()).collect()
    }

    /// The value of a header; empty if it is absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The bearer token; empty if there is none.
    pub fn bearer(&self) -> &str {
        self.header("authorization").strip_prefix("Bearer ").unwrap_or_default()
    }

    /// A decoded query parameter.
    pub fn parameter(&self, name: &str) -> Option<String> {
        field(self.query.as_bytes(), name)
    }

    /// A decoded field of a form body.
    pub fn form(&self, name: &str) -> Option<String> {
        field(&self.body, name)
    }

    /// The JSON body; null if it is not JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// The message of a unary gRPC call; `None` if this is not one.
    pub fn grpc<M: prost::Message + Default>(&self) -> Option<M> {
        let ([0, length @ ..], message) = self.body.split_first_chunk::<5>()? else { return None };
        let valid = self.method == "POST"
            && self.header("content-type").starts_with("application/grpc")
            && self.header("te") == "trailers"
            && u32::from_be_bytes(*length) as usize == message.len();
        M::decode(message).ok().filter(|_| valid)
    }

    /// Method, host, path and the decoded query parameters in sorted order.
    pub fn line(&self) -> String {
        let parameters = form_urlencoded::parse(self.query.as_bytes());
        let mut parameters: Vec<_> = parameters.map(|(name, value)| format!("{name}={value}")).collect();
        parameters.sort();
        let separator = if parameters.is_empty() { "" } else { "?" };
        format!("{} {}{}{separator}{}", self.method, self.host, self.path, parameters.join("&"))
    }

    /// [`Request::line`] and the body. A JSON body is printed with sorted keys.
    pub fn summary(&self) -> String {
        match self.json() {
            _ if self.body.is_empty() => self.line(),
            Value::Null => format!("{} {}", self.line(), self.body.escape_ascii()),
            mut body => {
                body.sort_all_objects();
                format!("{} {body}", self.line())
            }
        }
    }
}

fn field(encoded: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(encoded).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// A response to send.
#[derive(Clone, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// A response without headers.
    pub fn new(status: u16, body: impl Into<Vec<u8>>) -> Self {
        Self { status, headers: HeaderMap::new(), body: body.into() }
    }

    /// A JSON response.
    pub fn json(status: u16, body: &Value) -> Self {
        Self::new(status, body.to_string()).header("content-type", "application/json")
    }

    /// A successful gRPC response. The server sends its status as a trailer.
    pub fn grpc(message: &impl prost::Message) -> Self {
        let message = message.encode_to_vec();
        let body = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
        Self::new(200, body).header("content-type", "application/grpc").header("grpc-status", "0")
    }

    /// A failed gRPC call. `message` is ASCII.
    pub fn grpc_error(code: u8, message: &str) -> Self {
        let response = Self::new(200, "").header("content-type", "application/grpc");
        response.header("grpc-status", &code.to_string()).header("grpc-message", message)
    }

    /// Adds a header.
    ///
    /// # Panics
    /// If the name or the value is invalid.
    #[must_use]
    pub fn header(mut self, name: &str, value: &str) -> Self {
        let name: http::HeaderName = name.parse().expect("a header name");
        self.headers.append(name, value.parse().expect("a header value"));
        self
    }
}
