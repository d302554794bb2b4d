//! Proxy selection and use.

use coffer_http::{Tls, request_url};
use coffer_sim::mocks::MockServer;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

fn selected(variables: &[(&str, &str)], url: &str) -> String {
    let proxies = Proxies::from_variables(|name| {
        variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string())
    });
    match proxies.select(&request_url(url).expect("a URL")) {
        Ok(proxy) => proxy.map(String::from).unwrap_or_default(),
        Err(error) => error.to_string(),
    }
}

#[test]
fn no_proxy_follows_go() {
    for (list, direct, proxied) in [
        ("", "localhost 127.0.0.2 [::1]", "a.test a.localhost"),
        ("b.test, *", "a.test 192.0.2.1", ""),
        (" A.test ,", "a.test x.A.test:1", "xa.test"),
        (".a.test,*.b.test", "x.a.test x.b.test", "a.test b.test"),
        ("a.test:443,:443", "a.test", "a.test:8200 b.test"),
        ("192.0.2.9/25,2001:db8::/64", "192.0.2.1 [2001:db8::1]", "192.0.2.128"),
        ("192.0.2.1:1,[2001:db8::1]:1,2001:db8::2", "192.0.2.1:1 [2001:db8::1]:1 [2001:db8::2]", "192.0.2.1"),
        (".2.1,https://a.test", "", "192.0.2.1 a.test"),
    ] {
        for (hosts, expected) in [(direct, ""), (proxied, "http://p:1/")] {
            for host in hosts.split_whitespace() {
                let variables = [("HTTPS_PROXY", "p:1"), ("no_proxy", list)];
                assert_eq!(selected(&variables, &format!("https://{host}")), expected, "{host} in {list}");
            }
        }
    }
}

#[test]
fn each_scheme_has_its_own_variable() {
    for (variables, expected) in [
        ([("HTTP_PROXY", "p"), ("ALL_PROXY", "p")], ""),
        ([("HTTPS_PROXY", "upper"), ("https_proxy", "lower")], "http://upper/"),
        ([("HTTPS_PROXY", ""), ("https_proxy", "socks5://p:1")], "socks5h://p:1"),
        (
            [("HTTPS_PROXY", "ftp://ann:hunter2@p"), ("NO_PROXY", "")],
            "HTTPS_PROXY is not a valid http, https or socks5 URL",
        ),
    ] {
        assert_eq!(selected(&variables, "https://a.test"), expected);
    }
}

#[tokio::test]
async fn https_is_tunnelled_and_only_the_proxy_sees_its_password() {
    let server = MockServer::https(always(Response::new(200, "value")));
    let target = server.url().replace("https://", "");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxies = Proxies::fixed(&format!("http://ann:p%40ss@{}", listener.local_addr().unwrap())).unwrap();
    let (sender, mut received) = tokio::sync::oneshot::channel();
    tokio::spawn(async move {
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while 2 < stream.read_line(&mut head).await.unwrap() {}
        sender.send(head).unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
        tokio::io::copy_bidirectional(&mut stream, &mut TcpStream::connect(target).await.unwrap()).await
    });

    let tls = Tls { authority: Some(server.ca_pem().into()), identity: None };
    assert_eq!(client(proxies, tls.into()).send(get(server.url())).await.unwrap().body.expose(), b"value");
    let head = received.try_recv().unwrap();
    assert!(head.starts_with("CONNECT 127.0.0.1:") && head.contains("Basic YW5uOnBAc3M="), "{head}");
    assert_eq!(server.requests()[0].request.header("proxy-authorization"), "");
}

#[tokio::test]
async fn a_direct_client_uses_no_proxy() {
    let [server, proxy] = ["server", "proxy"].map(|name| MockServer::http(always(Response::new(200, name))));
    let network = SystemNetwork::new(
        Proxies::fixed(proxy.url()).unwrap(),
        Arc::new(SimClock::new(Timestamp::UNIX_EPOCH)),
    );
    for (direct, expected) in [(false, "proxy"), (true, "server"), (false, "proxy")] {
        let client = network.client(Options { direct, ..Options::default() }).unwrap();
        assert_eq!(client.send(get(server.url())).await.unwrap().body.expose(), expected.as_bytes());
    }
}
