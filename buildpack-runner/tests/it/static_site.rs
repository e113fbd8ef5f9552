//! The responses of a static site.

use std::io::Read;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use crate::job::{Bench, Running};
use crate::refusals::app;
use crate::root::request;

/// The status and the words that must be in the answer, by path and headers of the request.
#[track_caller]
pub(crate) fn answers(site: &Running, path: &str, headers: &str, status: u16, words: &[&str]) -> String {
    let answer = site.get(path, headers);
    assert!(answer.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {answer}");
    for word in words {
        assert!(answer.contains(word), "{path}: {word:?} is not in {answer}");
    }
    answer
}

#[test]
fn root_static_site_answers_as_browsers_expect() {
    if !testkit::root::granted("root_static_site_answers_as_browsers_expect") {
        return;
    }
    let bench = Bench::new();
    let long = "body { margin: 0 }\n".repeat(200);
    let files = [
        ("index.html", "top"),
        ("404.html", "nothing here"),
        ("about.html", "about us"),
        ("docs/index.html", "the docs"),
        ("bare/notes.txt", "x"),
        ("style.css", &long),
        ("app.mjs", "export default 1"),
        (".env", "SECRET=1"),
        ("Staticfile", "pushstate: disabled\nssi: enabled\n"),
    ];
    let built = bench.build(app(&files).path(), &request(&[]));
    assert!(built.told.contains("unsupported settings, which are ignored: ssi"), "{}", built.told);
    let site = bench.start(&built);
    // The router says by which protocol the visitor came; nobody is sent elsewhere for it.
    let first = answers(&site, "/", "X-Forwarded-Proto: http\r\n", 200, &["text/html", "must-revalidate", "top"]);
    let tag = first.lines().find(|line| line.starts_with("ETag")).unwrap().replace("ETag", "If-None-Match");
    let _ = answers(&site, "/", &format!("{tag}\r\n"), 304, &[]);
    let packed = "Via: 1.1 slipway\r\nAccept-Encoding: gzip\r\n";
    let _ = answers(&site, "/style.css", packed, 200, &["Content-Encoding: gzip", "Vary: Accept-Encoding", "text/css"]);
    let _ = answers(&site, "/style.css", "", 200, &[&long]);
    let _ = answers(&site, "/style.css", "Range: bytes=0-3\r\n", 206, &["\r\n\r\nbody"]);
    let _ = answers(&site, "/app.mjs", "", 200, &["Content-Type: application/javascript"]);
    let _ = answers(&site, "/about", "", 200, &["about us"]);
    let _ = answers(&site, "/docs", "", 301, &["Location: /docs/"]);
    let _ = answers(&site, "/docs/", "", 200, &["the docs"]);
    for path in ["/gone", "/bare/", "/.env", "/Staticfile", "/.slipway/nginx.conf"] {
        let _ = answers(&site, path, "", 404, &["nothing here"]);
    }
}

#[test]
fn root_static_site_serves_beside_a_thousand_slow_readers() {
    if !testkit::root::granted("root_static_site_serves_beside_a_thousand_slow_readers") {
        return;
    }
    // As many descriptors as a job has; the readers of this test need some too.
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most.min(16_384), most).unwrap();
    let bench = Bench::new();
    let large = "x".repeat(8 << 20);
    let files = [("index.html", "top"), ("large.bin", &large), ("Staticfile", "pushstate: enabled\n")];
    let built = bench.build(app(&files).path(), &request(&[]));
    let site = bench.start(&built);
    let begin = |_| {
        let mut reader = site.ask("/large.bin", "");
        let mut status = [0; 12];
        reader.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        reader
    };
    let readers: Vec<_> = (0..1_500).map(begin).collect();
    let _ = answers(&site, "/some/page/of/the/app", "", 200, &["top"]);
    drop(readers);
}

#[test]
fn root_static_site_has_headers_redirects_and_fallbacks_in_both_forms() {
    if !testkit::root::granted("root_static_site_has_headers_redirects_and_fallbacks_in_both_forms") {
        return;
    }
    let json = r#"{"root": "www/", "https_only": true, "routes": {"/app/**": "index.html"}, "redirects": {"/gone": {"url": "/", "status": 302}},
                   "headers": {"/**": {"X-Price": "$5 \"net\""}, "/*.js": {"Cache-Control": "immutable"}}}"#;
    let headers = "/*\n  X-Price: $5 \"net\"\n/*.js\n  Cache-Control: immutable\n";
    let redirects =
        "# moved\n/gone / 302\n/posts/:year/* https://b.test/:splat/:year\n/app/* /index.html 200\n/* /404.html 404\n";
    let bench = Bench::new();
    for settings in [
        &[("static.json", json)][..],
        &[("Staticfile", "force_https: true"), ("www/_headers", headers), ("www/_redirects", redirects)],
    ] {
        let built = bench
            .build(app(&[settings, &[("www/index.html", "top"), ("www/a.js", "1")]].concat()).path(), &request(&[]));
        let site = bench.start(&built);
        answers(&site, "/a.js?v=1", "", 200, &["Cache-Control: immutable", "X-Price: $5 \"net\""]);
        answers(&site, "/app/deep/link", "", 200, &["top", "must-revalidate"]);
        answers(&site, "/gone?a=b", "", 302, &["Location: /?a=b"]);
        answers(&site, "/", "X-Forwarded-Proto: http\r\n", 301, &["Location: https://app.test/"]);
        ["/other", "/_headers"].iter().for_each(|path| drop(answers(&site, path, "", 404, &[])));
        if settings.len() > 1 {
            answers(&site, "/posts/2026/a%0d%0aX:1", "", 301, &["Location: https://b.test/a%0d%0aX:1/2026"]);
        }
    }
    for (name, text, why) in [
        ("static.json", "{\"a\": ", "invalid JSON"),
        ("_redirects", "/a", "expected FROM TO"),
        ("_headers", "X: 1", "expected a path"),
    ] {
        crate::refusals::refused(
            &bench.build(app(&[("index.html", ""), (name, text)]).path(), &request(&[])),
            "compile-failed",
            69,
            &[why],
        );
    }
}

#[test]
fn root_static_site_keeps_private_files_and_its_rules_as_people_write_them() {
    if !testkit::root::granted("root_static_site_keeps_private_files_and_its_rules_as_people_write_them") {
        return;
    }
    let policy = format!("default-src 'self'{}", " https://$cdn.test \"\\".repeat(300));
    let headers = format!(
        "/*\r\n  Link: </a.css>\r\n  Link: </b.css>\r\n  Content-Security-Policy: {policy}\r\n/a.*\r\nLink: <c>\r\n"
    );
    let files = [
        ("Staticfile", "\u{feff}Root = \"my site\"\r\npushstate: True\r\n"),
        (".slugignore", "\u{feff}secrets.txt\r\n*.py[cod]\r\n\\#draft\r\n"),
        ("_redirects", "/über-uns /über 301\n/old/ /about#team # moved\n/blog/* /news/:splat\n"),
        ("static.json", r#"{"redirects": {"/find": {"url": "/about?a=1\u0026b=2"}}}"#),
        ("notes.txt", "private"),
        ("my site/_headers", &headers),
        ("my site/index.html", "top"),
        ("my site/a.css", ""),
        ("my site/secrets.txt", "private"),
        ("my site/a.pyc", "private"),
        ("my site/#draft", "private"),
    ];
    let bench = Bench::new();
    let built = bench.build(app(&files).path(), &request(&[]));
    let site = bench.start(&built);
    answers(&site, "/", "", 200, &["Link: </a.css>\r\nLink: </b.css>\r\n", &format!("Policy: {policy}\r\n")]);
    assert!(!answers(&site, "/a.css", "", 200, &["Link: <c>"]).contains("b.css"));
    for path in ["/notes.txt", "/secrets.txt", "/a.pyc", "/%23draft"] {
        answers(&site, path, "", 200, &["\r\n\r\ntop"]);
    }
    for (path, location) in [
        ("/%C3%BCber-uns", "/%C3%BCber"),
        ("/%c3%bcber-uns/", "/%C3%BCber"),
        ("/old?a=b", "/about?a=b#team"),
        ("/blog", "/news/"),
        ("/blog/a/b", "/news/a/b"),
        ("/find?c", "/about?a=1&b=2"),
    ] {
        answers(&site, path, "", 301, &[&format!("Location: {location}\r\n")]);
    }
}
