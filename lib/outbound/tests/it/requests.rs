//! Retries, redirects, timeouts and proxies.

use std::time::Duration;

use outbound::{Client, Error, Options, Trust};
use rustls::version::TLS13;

use crate::servers::{CLOSE, OK, STALL, client, http, https, options, proxy, tls_config};

#[test]
fn put_is_repeated_with_its_body_until_it_succeeds() {
    let server = http(&["503 Busy", CLOSE, OK]);
    let url = format!("http://{}/a?b", server.address);
    let mut response = client(Trust::Any, &[]).send("PUT", &url, &[("Host", "signed")], b"data").unwrap();
    assert_eq!((response.status, response.body(100).unwrap()), (200, b"body".to_vec()));
    let requests = server.requests();
    assert_eq!(requests.len(), 3);
    for request in requests {
        assert!(request.starts_with("PUT /a?b ") && request.ends_with("\r\n\r\ndata"), "{request}");
        assert!(request.contains("host: signed\r\n") && request.matches("host:").count() == 1, "{request}");
    }
}

#[test]
fn posts_redirects_and_long_waits_are_left_to_the_caller() {
    let cases: [(&str, &[&str], u16, Option<u64>); 3] = [
        ("POST", &["503 Busy\r\nRetry-After: 1", OK], 503, Some(1)),
        ("GET", &["429 Slow\r\nRetry-After: 3600", OK], 429, Some(3600)),
        ("GET", &["302 Found\r\nLocation: /other", OK], 302, None),
    ];
    for (method, script, status, seconds) in cases {
        let server = http(script);
        let response = client(Trust::Any, &[]).send(method, &format!("http://{}/", server.address), &[], &[]).unwrap();
        assert_eq!((response.status, response.retry_after()), (status, seconds.map(Duration::from_secs)));
        assert_eq!(server.requests().len(), 1);
    }
}

#[test]
fn stalled_server_times_out_and_the_error_omits_the_path() {
    let server = http(&[STALL]);
    let client = Client::new(Options { stall_timeout: Duration::from_millis(50), ..options(Trust::Any, &[]) }).unwrap();
    let error = client.send("POST", &format!("http://{}/secret", server.address), &[], b"x").unwrap_err();
    let text = os::text::chain(&error);
    assert!(matches!(error, Error::Transfer { .. }) && text.contains("timeout") && !text.contains("secret"), "{text}");
}

#[test]
fn total_timeout_ends_a_request_and_its_retries() {
    let server = http(&[STALL, OK]);
    let options = Options { total_timeout: Some(Duration::from_millis(500)), ..options(Trust::Any, &[]) };
    let url = format!("http://{}/", server.address);
    let text = os::text::chain(&Client::new(options).unwrap().send("GET", &url, &[], &[]).unwrap_err());
    assert!(text.contains("timeout"), "{text}");
}

#[test]
fn both_schemes_are_tunnelled_with_the_proxys_credentials() {
    let (config, certificate) = tls_config("origin.test", &TLS13);
    for (variable, url, port, origin) in [
        ("https_proxy", "https://origin.test/", 443, https(config)),
        ("ALL_PROXY", "http://origin.test/", 80, http(&[OK])),
    ] {
        let proxy = proxy(origin.address);
        let setting = format!("http://ann:p%40ss@{}", proxy.address);
        let client = client(Trust::Only(certificate.clone()), &[(variable, &setting)]);
        assert_eq!(client.send("GET", url, &[], &[]).unwrap().body(100).unwrap(), b"body");
        let tunnel = proxy.requests().concat();
        assert!(tunnel.starts_with(&format!("CONNECT origin.test:{port} ")), "{tunnel}");
        assert!(tunnel.contains("Proxy-Authorization: Basic YW5uOnBAc3M=\r\n"), "{tunnel}");
        assert!(!origin.requests().concat().contains("YW5u"));
    }
}

#[test]
fn proxy_errors_name_the_cause_and_no_credentials() {
    let proxy = http(&["407 Proxy Authentication Required"]);
    let origin = http(&[OK]);
    for (scheme, expected) in
        [("http", "through the proxy 127.0.0.1"), ("http", "407"), ("socks5", "SOCKS is not supported")]
    {
        let client = client(Trust::Any, &[("ALL_PROXY", &format!("{scheme}://ann:secret@{}", proxy.address))]);
        let error = client.send("GET", "https://origin.test/", &[], &[]).unwrap_err();
        let text = format!("{} {error:?} {client:?}", os::text::chain(&error));
        assert!(text.contains(expected) && !text.contains("secret"), "{text}");
        // Loopback bypasses the proxy.
        assert_eq!(client.send("GET", &format!("http://{}/", origin.address), &[], &[]).unwrap().status, 200);
    }
}
