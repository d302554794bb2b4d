//! A server on a socket, and clients that speak raw TLS to it.

use std::net::SocketAddr;
use std::sync::Arc;

use coffer_auth::pki::{self, Files, Wanted};
use coffer_runtime::serve::Certificate;
use coffer_server::api::ApiServer;
use coffer_server::serve::tls::certified;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::client::TlsStream;

/// A server that listens on a local TLS port, with the CA that verifies it.
pub(crate) struct Listening {
    pub(crate) address: SocketAddr,
    ca: Vec<u8>,
    pub(crate) api: ApiServer,
    pub(crate) certificate: Arc<Certificate>,
}

/// Parses the server's certificate chain and private key from `files`.
pub(crate) fn certificate(files: &Files) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let chain = CertificateDer::pem_slice_iter(files["server.crt"].expose()).collect::<Result<_, _>>();
    let key = PrivateKeyDer::from_pem_slice(files["server.key"].expose());
    (chain.expect("a chain"), key.expect("a key"))
}

/// Generates a new CA, and the keys and certificates of a server.
pub(crate) fn files() -> Files {
    let mut files = Files::new();
    let now = coffer_types::time::Timestamp::now();
    pki::complete(&mut files, &Wanted::default(), now).expect("complete");
    files
}

/// Serves `api` on a free local port, with new certificates.
pub(crate) async fn listening(api: ApiServer) -> Listening {
    let files = files();
    let (chain, key) = certificate(&files);
    let certificate = Arc::new(Certificate::fixed(certified(chain, key).expect("a certificate")));

    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let serving = api.clone();
    let own = Arc::clone(&certificate);
    tokio::spawn(async move { serving.serve(listener, own).await.expect("serves") });
    Listening { address, ca: files["ca.crt"].expose().to_vec(), api, certificate }
}

impl Listening {
    /// Opens a TLS connection that offers only `protocol` by ALPN.
    pub(crate) async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        let mut roots = rustls::RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(&self.ca).expect("a CA")).expect("a root");
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let mut config = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![protocol.to_vec()];

        let socket = TcpStream::connect(self.address).await.expect("connects");
        let name = ServerName::try_from("127.0.0.1").expect("a name");
        tokio_rustls::TlsConnector::from(Arc::new(config)).connect(name, socket).await.expect("shakes hands")
    }

    /// Sends raw HTTP/1.1 on a new connection, and returns all that the server sends until it closes the connection.
    pub(crate) async fn send_bytes(&self, request: &[u8]) -> Vec<u8> {
        let mut stream = self.connect(b"http/1.1").await;
        stream.write_all(request).await.expect("sends");
        read_until_closed(&mut stream).await
    }

    /// Like [`Self::send_bytes`], with strings.
    pub(crate) async fn send(&self, request: &str) -> String {
        String::from_utf8_lossy(&self.send_bytes(request.as_bytes()).await).into_owned()
    }
}

/// Reads until the server closes the connection.
pub(crate) async fn read_until_closed(stream: &mut TlsStream<TcpStream>) -> Vec<u8> {
    let mut answer = Vec::new();

    // The server may close without a TLS `close_notify`, which is a read error.
    let _read = stream.read_to_end(&mut answer).await;
    answer
}
