//! Lists that the API server sends in pages.
//!
//! No error quotes a response, which may have a Secret's values.

mod splitter;

use std::pin::Pin;

use coffer_types::SecretBytes;
use futures::{AsyncBufRead, AsyncBufReadExt as _};
use http::header::ACCEPT;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::{Client, Error};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use tokio_util::task::AbortOnDropHandle;

use self::splitter::Splitter;
use crate::api::percent_encode;
use crate::client::FewRetries;

const METADATA: &str = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// A reader of one paged list. It cannot be continued after an error.
pub struct Pages {
    client: Client,
    path: String,
    metadata_only: bool,
    /// Whether the first request gives up early on a busy server.
    pub(crate) has_few_retries: bool,
    /// The `continue` token of the page that is being read or comes next: empty for the first, and `None` after the
    /// last.
    token: Option<String>,
    open: Option<(Pin<Box<dyn AsyncBufRead + Send>>, Splitter)>,
    /// The version of the list, once a page is complete.
    pub(crate) resource_version: Option<String>,
}

#[derive(Deserialize)]
struct Page<'a> {
    #[serde(default)]
    metadata: ListMeta,
    /// The objects. The field may be null but not absent: a response that is no list does not prove that there are
    /// none.
    #[serde(borrow, deserialize_with = "Option::deserialize")]
    items: Option<Vec<&'a RawValue>>,
}

impl Pages {
    /// The list at `path`, whose query has the selectors and the `limit` of a page.
    pub fn new(client: &Client, path: String) -> Self {
        Self {
            client: client.clone(),
            path,
            metadata_only: false,
            has_few_retries: false,
            token: Some(String::new()),
            open: None,
            resource_version: None,
        }
    }

    /// Sets whether the server sends only the metadata of each object.
    #[must_use]
    pub fn metadata_only(self, metadata_only: bool) -> Self {
        Self { metadata_only, ..self }
    }

    /// The next object. It is decoded as it arrives, so memory does not grow with the size of a page.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        while self.token.is_some() {
            if let Some(item) = self.next_in_page().await? {
                return decode(item.expose()).map(Some);
            }
        }
        Ok(None)
    }

    /// The objects of the next page, for a caller that is too slow to keep a response open.
    pub async fn next_page<T: DeserializeOwned>(&mut self) -> Result<Option<Vec<T>>, Error> {
        if self.token.is_none() {
            return Ok(None);
        }
        let mut objects = Vec::new();
        while let Some(item) = self.next_in_page().await? {
            objects.push(decode(item.expose())?);
        }
        Ok(Some(objects))
    }

    /// Passes the JSON of each object to `visit` while the server encodes the next page. This is faster than
    /// [`Self::next`], and has two pages in memory.
    pub async fn read_ahead(
        mut self,
        visit: &mut (dyn FnMut(&RawValue) -> Result<(), Error> + Send),
    ) -> Result<(), Error> {
        let mut body = self.download()?.await?;
        loop {
            let page: Page<'_> = decode(body.expose())?;
            self.advance(page.metadata)?;
            let next = self.token.is_some().then(|| self.download()).transpose()?;
            let next = next.map(|download| AbortOnDropHandle::new(tokio::spawn(download)));

            page.items.into_iter().flatten().try_for_each(&mut *visit)?;
            let Some(next) = next else { return Ok(()) };
            body = next.await.map_err(|error| Error::Service(error.into()))??;
        }
    }

    fn download(&self) -> Result<impl Future<Output = Result<SecretBytes, Error>> + use<>, Error> {
        let client = self.client.clone();
        let request = self.request()?;
        Ok(async move { client.request_text(request).await.map(SecretBytes::from) })
    }

    async fn next_in_page(&mut self) -> Result<Option<SecretBytes>, Error> {
        let (mut body, mut splitter) = match self.open.take() {
            Some(open) => open,
            None => {
                let request = self.request()?;
                (Box::pin(self.client.request_stream(request).await?) as _, Splitter::default())
            }
        };

        while let mut chunk @ [_, ..] = body.fill_buf().await.map_err(|it| Error::Service(it.into()))? {
            let length = chunk.len();
            let item = splitter.next(&mut chunk);
            let consumed = length - chunk.len();
            body.consume_unpin(consumed);
            if item.is_some() {
                self.open = Some((body, splitter));
                return Ok(item);
            }
        }

        let Page { metadata, .. } = decode(splitter.finish().expose())?;
        self.advance(metadata).map(|()| None)
    }

    fn request(&self) -> Result<http::Request<Vec<u8>>, Error> {
        let mut path = self.path.clone();
        let mut request = http::Request::builder();
        if let Some(token) = self.token.as_deref().filter(|token| !token.is_empty()) {
            path.push_str(if path.contains('?') { "&continue=" } else { "?continue=" });
            percent_encode(token, &mut path);
        } else if self.has_few_retries {
            request = request.extension(FewRetries);
        }
        if self.metadata_only {
            request = request.header(ACCEPT, METADATA);
        }
        request.uri(path).body(Vec::new()).map_err(Error::HttpError)
    }

    /// Advances to the page that follows the one with this `metadata`.
    fn advance(&mut self, metadata: ListMeta) -> Result<(), Error> {
        let token = metadata.continue_.filter(|token| !token.is_empty());
        if token.is_some() && token == self.token {
            return Err(Error::Service("the server has sent the same page of a list twice".into()));
        }
        self.token = token;
        self.resource_version = metadata.resource_version.filter(|version| !version.is_empty());
        Ok(())
    }
}

/// Decodes JSON, with an error that does not quote it as serde's would.
pub fn decode<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json)
        .map_err(|_| Error::SerdeError(serde::de::Error::custom("unexpected content")))
}

#[cfg(test)]
mod tests {
    use kube::client::Body;
    use serde::de::IgnoredAny;

    use super::*;

    /// A list whose first page has one object.
    fn list(second: &'static str) -> Pages {
        let server = tower::service_fn(move |request: http::Request<Body>| {
            let body = match request.uri().query().unwrap() {
                "limit=1" => r#"{"items":[{}],"metadata":{"continue":"a&b"}}"#,
                "limit=1&continue=a%26b" => second,
                query => panic!("{query}"),
            };
            std::future::ready(http::Response::builder().body(Body::from(body.as_bytes().to_vec())))
        });
        Pages::new(&Client::new(server, ""), "/things?limit=1".to_owned())
    }

    #[tokio::test]
    async fn a_list_is_complete_only_with_its_whole_last_page() {
        for (second, expected) in [
            (r#"{"metadata":{"continue":""},"items":[{},{}]}"#, Some(3)),
            (r#"{"metadata":{},"items":null}"#, Some(1)),
            (r#"{"metadata":{},"items":[{}"#, None),
            (r#"{"metadata":{}}"#, None),
            (r#"{"metadata":{"continue":"a&b"},"items":[]}"#, None),
        ] {
            let mut pages = list(second);
            let mut count = 0;
            let streamed = loop {
                match pages.next::<IgnoredAny>().await {
                    Ok(Some(_)) => count += 1,
                    end => break end.ok().map(|_| count),
                }
            };
            assert_eq!(streamed, expected, "{second}");

            let mut count = 0;
            let mut visit = |_: &RawValue| {
                count += 1;
                Ok(())
            };
            let result = list(second).read_ahead(&mut visit).await;
            assert_eq!(result.ok().map(|()| count), expected, "{second}");
        }
    }
}
