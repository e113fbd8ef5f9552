use alloc::format;

use super::{GROUP_BYTES_MAX, path_group};

#[test]
fn ids_are_collapsed() {
    for (target, group) in [
        ("/orders/17", "/orders/:id"),
        ("/orders/17/items/3.json", "/orders/:id/items/:id.json"),
        ("/posts/42-first-post", "/posts/:id"),
        ("/archive/2026-03-01", "/archive/:id"),
        ("/users/f47ac10b-58cc-4372-a567-0e02b2c3d479/edit", "/users/:id/edit"),
        ("/files/report-F47AC10B-58CC-4372-A567-0E02B2C3D479.pdf", "/files/:id.pdf"),
        ("/commit/ba530a2", "/commit/:id"),
        ("/objects/507f1f77bcf86cd799439011", "/objects/:id"),
        ("/events/01ARZ3NDEKTSV4RRFFQ69G5FAV", "/events/:id"),
        ("/notes/V1StGXR8_Z5jdHi6B-myT", "/notes/:id"),
        ("/notes/cjld2cjxh0000qzrmn831i7rn", "/notes/:id"),
        ("/watch/dQw4w9WgXcQ", "/watch/:id"),
        ("/reset/eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjM0In0.dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk", "/reset/:id"),
        ("/assets/application-30412abc.min.js", "/assets/application-:id.min.js"),
        ("/assets/app-3f2a9c1b.js", "/assets/:id.js"),
        ("/invoices/order_10482", "/invoices/order_:id"),
        ("/unsubscribe/ann%40example.com", "/unsubscribe/:id"),
    ] {
        assert_eq!(path_group(target), group, "{target}");
    }
}

#[test]
fn names_are_kept() {
    for path in [
        "/",
        "/api/v2/oauth2/callback",
        "/i18n/utf-8/top-10",
        "/facade/feed.xml",
        "/.well-known/apple-app-site-association",
        "/rpc/getUserAccountSettings",
        "/grpc.health.v1.Health/Check",
        "/images/logo@2x.png",
        "/orders/:id",
    ] {
        assert_eq!(path_group(path), path);
    }
}

#[test]
fn queries_and_empty_segments_are_dropped() {
    assert_eq!(path_group("/search?token=secret/17"), "/search");
    assert_eq!(path_group("/docs/#install"), "/docs");
    assert_eq!(path_group("//docs///install/"), "/docs/install");
    assert_eq!(path_group("?page=2"), "/");
    assert_eq!(path_group(""), "/");
}

#[test]
fn depth_and_length_are_bounded() {
    assert_eq!(path_group("/a/b/c/d/e/f"), "/a/b/c/d/e/f");
    assert_eq!(path_group(&"/a".repeat(5_000)), "/a/a/a/a/a/a/*");
    assert_eq!(path_group(&format!("/wiki/{}", "x".repeat(16_000))), "/wiki/*");
    for length in 0..200 {
        let group = path_group(&format!("/{}/{}/end", "x".repeat(length), "é".repeat(length % 7)));
        assert!(group.len() <= GROUP_BYTES_MAX, "{group}");
    }
}

#[test]
fn groups_are_printable_ascii() {
    assert_eq!(path_group("/a b/\u{1b}[2J/é\n"), "/a%20b/%1B[2J/%C3%A9%0A");
}
