use http1::{HeadParser, Limits, Parsed};
use stdx::Rng;

use super::*;

fn request() -> FirstRequest {
    let routes = [("shop.test", "/", true), ("shop.test", "/blog/", false), ("*.shop.test", "/", true)];
    let routes =
        routes.map(|(domain, path, is_own)| RedirectRoute { domain: domain.into(), path: path.into(), is_own });
    FirstRequest { host: "shop.test".into(), path: "/a/b".into(), routes: routes.into(), ..FirstRequest::default() }
}

fn head(status: u16, fields: &str) -> ResponseHead {
    let text = format!("HTTP/1.1 {status} X\r\n{fields}\r\n\r\n");
    let Ok(Parsed::Complete { head, .. }) = HeadParser::new().response(text.as_bytes(), &Limits::TOLERANT) else {
        panic!("{text:?} is no head")
    };
    head
}

#[test]
fn redirect_is_followed_only_where_a_router_would_lead_to_the_service() {
    let first = request();
    for (location, next) in [
        ("/login?next=/#top", Some("http://shop.test/login?next=/")),
        ("login.php", Some("http://shop.test/a/login.php")),
        ("../../../x/./y/..", Some("http://shop.test/x/")),
        ("?page=a:b", Some("http://shop.test/a/b?page=a:b")),
        ("/two words", Some("http://shop.test/two%20words")),
        ("HTTPS://Shop.test:8443", Some("https://shop.test/")),
        ("//www.shop.test?a", Some("http://www.shop.test/?a")),
        ("/blogger", Some("http://shop.test/blogger")),
        ("/blog", None),
        ("/x/../blog/post", None),
        ("https://myshop.test/", None),
        ("https://shop.test@login.test/", None),
        ("mailto:a@shop.test", None),
    ] {
        let mut trail = Trail::new(&first);
        let is_followed = trail.follow(&head(302, &format!("Location: {location}")));
        let Url { https, host, target } = &trail.url;
        let url = format!("{}://{host}{target}", if *https { "https" } else { "http" });
        assert_eq!(is_followed.then_some(url.as_str()), next, "{location}");
    }
    assert!(!Trail::new(&first).follow(&head(201, "Location: /new")));
    assert!(!Trail::new(&first).follow(&head(302, "Server: x")));
}

#[test]
fn cookies_are_sent_back_and_endless_redirects_are_a_loop() {
    let first = request();
    let mut trail = Trail::new(&first);
    assert!(trail.follow(&head(302, "Location: /?token=1\r\nSet-Cookie: a=1; Path=/\r\nSet-Cookie: b=2")));
    assert!(trail.follow(&head(302, "Location: /?token=1\r\nSet-Cookie: a=3")));
    assert_eq!(trail.cookies().unwrap(), "a=3; b=2");
    assert_eq!(trail.end(Answer::Status(500)).to_string(), "status 500 after a redirect to /");
    let again = head(301, "Location: /x");
    assert_eq!((0..100).take_while(|_| trail.follow(&again)).count(), REDIRECTS_MAX - 2);
    assert_eq!(trail.end(Answer::Status(301)).to_string(), "a redirect loop at /x");
}

#[test]
fn fuzz_location() {
    const PIECES: [&str; 14] =
        ["/", "//", "..", ".", "?", "#", ":", "@", "http", "https:", "shop.test", " ", "é", "\t"];
    let base = Trail::new(&request()).url;
    testkit::sweep("fuzz_location", |seed| {
        let mut rng = Rng::new(seed);
        for _ in 0..100 {
            let location = String::from_iter((0..rng.below(9)).map(|_| PIECES[rng.index(PIECES.len())]));
            let Some(url) = base.join(&location) else { continue };
            let is_sendable = url.target.starts_with('/') && url.target.bytes().all(|byte| byte.is_ascii_graphic());
            assert!(is_sendable && !url.path().split('/').any(|segment| segment == ".."), "{location:?}: {url:?}");
        }
    });
}
