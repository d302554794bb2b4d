//! A conversion or admission webhook that listens on a local TLS port.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base64::Engine as _;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::{Value, json};
use tokio::net::TcpListener;

/// Converts the objects of a ConversionReview to an `apiVersion`. An error becomes the message of a failed review.
type Convert = dyn Fn(&str, Vec<Value>) -> Result<Vec<Value>, String> + Send + Sync;

/// Builds the review that is returned, from the request's path and the review that was sent.
type Handler = dyn Fn(&str, Value) -> Value + Send + Sync;

/// A running webhook.
pub(crate) struct Hook {
    pub(crate) port: u16,
    /// The webhook's self-signed certificate, encoded as a `caBundle`.
    pub(crate) bundle: String,
    calls: Arc<AtomicUsize>,
    handler: Arc<Mutex<Arc<Handler>>>,
}

impl Hook {
    /// Starts a conversion webhook.
    pub(crate) async fn start(
        convert: impl Fn(&str, Vec<Value>) -> Result<Vec<Value>, String> + Send + Sync + 'static,
    ) -> Self {
        Self::with_handler(move |_, review| converted(&review, &convert)).await
    }

    /// Starts a webhook whose certificate is valid for 127.0.0.1 and for the Service `hook` in `default`. If `handler`
    /// returns `null`, the call hangs.
    pub(crate) async fn with_handler(handler: impl Fn(&str, Value) -> Value + Send + Sync + 'static) -> Self {
        let names = vec!["127.0.0.1".to_owned(), "hook.default.svc".to_owned()];
        let certified = rcgen::generate_simple_self_signed(names).expect("a certificate");
        let key = PrivatePkcs8KeyDer::from(certified.signing_key.serialize_der());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_no_client_auth()
            .with_single_cert(vec![certified.cert.der().clone()], key.into())
            .expect("a configuration");
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(config));

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let hook = Self {
            port: listener.local_addr().expect("an address").port(),
            bundle: base64::engine::general_purpose::STANDARD.encode(certified.cert.pem()),
            calls: Arc::default(),
            handler: Arc::new(Mutex::new(Arc::new(handler))),
        };

        let calls = Arc::clone(&hook.calls);
        let handler = Arc::clone(&hook.handler);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.expect("a connection");
                let acceptor = acceptor.clone();
                let calls = Arc::clone(&calls);
                let handler = Arc::clone(&handler);
                tokio::spawn(async move {
                    let Ok(stream) = acceptor.accept(stream).await else { return };
                    let service =
                        hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
                            let calls = Arc::clone(&calls);
                            let handler = Arc::clone(&*handler.lock());
                            async move {
                                let path = request.uri().path().to_owned();
                                let body = request.into_body().collect().await.expect("a body").to_bytes();
                                calls.fetch_add(1, Ordering::SeqCst);
                                let review = serde_json::from_slice(&body).expect("a review");
                                let response = handler(&path, review);
                                if response.is_null() {
                                    std::future::pending::<()>().await;
                                }
                                let response = response.to_string();
                                Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(response))))
                            }
                        });
                    let io = TokioIo::new(stream);
                    let _served =
                        hyper::server::conn::http1::Builder::new().serve_connection(io, service).await;
                });
            }
        });
        hook
    }

    /// Replaces the conversion for all later calls.
    pub(crate) fn set_conversion(
        &self,
        convert: impl Fn(&str, Vec<Value>) -> Result<Vec<Value>, String> + Send + Sync + 'static,
    ) {
        *self.handler.lock() = Arc::new(move |_: &str, review: Value| converted(&review, &convert));
    }

    /// The number of reviews that the webhook has received.
    pub(crate) fn calls(&self) -> usize {
        self.calls.load(Ordering::SeqCst)
    }

    /// Builds a `clientConfig` that calls this webhook at `path`.
    pub(crate) fn client_config(&self, path: &str) -> Value {
        json!({"url": format!("https://127.0.0.1:{}{path}", self.port), "caBundle": self.bundle})
    }

    /// Builds the `spec.conversion` of a CRD that calls this webhook by its URL.
    pub(crate) fn conversion(&self) -> Value {
        json!({"strategy": "Webhook", "webhook": {
            "conversionReviewVersions": ["v1", "v1beta1"],
            "clientConfig": {"url": format!("https://127.0.0.1:{}/convert", self.port), "caBundle": self.bundle}}})
    }
}

/// Builds the ConversionReview that responds to `review`.
fn converted(review: &Value, convert: &Convert) -> Value {
    let request = &review["request"];
    let desired = request["desiredAPIVersion"].as_str().expect("a version");
    let objects = request["objects"].as_array().expect("objects").clone();
    let result = match convert(desired, objects) {
        Ok(objects) => {
            json!({"uid": request["uid"], "convertedObjects": objects, "result": {"status": "Success"}})
        }
        Err(message) => json!({"uid": request["uid"], "result": {"status": "Failure", "message": message}}),
    };
    json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": result})
}
