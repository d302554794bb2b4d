//! Uploading a file as `multipart/form-data`.

use coffer_types::SecretBytes;

use crate::client::Request;
use crate::contract::{ProviderContext, ProviderError, Result};

/// An encoded form.
pub(super) struct Form {
    boundary: String,
    body: SecretBytes,
}

impl Form {
    /// Encodes text `fields`, followed by `content` as the field `file`.
    pub(super) fn new(
        context: &ProviderContext,
        fields: &[(&'static str, &str)],
        filename: &str,
        content: &[u8],
    ) -> Result<Self> {
        let mut random = [0; 16];
        context.random().fill(&mut random).map_err(|error| ProviderError::retryable(error.to_string()))?;
        let boundary = data_encoding::HEXLOWER.encode(&random);
        let start = |name: &str| format!("--{boundary}\r\nContent-Disposition: form-data; name=\"{name}\"");
        let mut head = String::new();
        for (name, value) in fields {
            head.extend([start(name).as_str(), "\r\n\r\n", *value, "\r\n"]);
        }
        let filename = filename.replace(['"', '\\', '\r', '\n'], "_");
        head.extend([start("file").as_str(), "; filename=\"", filename.as_str(), "\"\r\n"]);
        head.push_str("Content-Type: application/octet-stream\r\n\r\n");
        let body = [head.as_bytes(), content, format!("\r\n--{boundary}--\r\n").as_bytes()].concat();
        Ok(Self { boundary, body: body.into() })
    }

    /// Makes the form the body of `request`.
    pub(super) fn attach(&self, request: Request) -> Request {
        let kind = format!("multipart/form-data; boundary={}", self.boundary);
        request.header("content-type", kind).body(self.body.clone())
    }
}
