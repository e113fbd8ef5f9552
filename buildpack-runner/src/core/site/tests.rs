use super::*;

fn staticfile(text: &str) -> Result<Site, LineError> {
    let mut site = Site::default();
    site.read_staticfile(text).map(|()| site)
}

#[test]
fn staticfile_of_every_usual_form_gives_the_same_site() {
    let clean = staticfile("root: dist\npushstate: enabled\nforce_https: true\n").unwrap();
    assert!(clean.root.as_deref() == Some("dist") && clean.fallback.is_some() && clean.https_only);
    for text in [
        "Root: dist\nPushState: true\nforce_https: True",
        "---\n  root : 'dist' # built\n  pushstate=on\n# secure\nforce-https: \"yes\"",
        "ROOT=dist\nroot: dist\npushstate:\tEnabled\nforce_https:1",
    ] {
        assert_eq!(staticfile(text).unwrap(), clean, "{text}");
    }
}

#[test]
fn staticfile_line_that_cannot_be_read_is_named() {
    for line in [
        "root dist",
        "root:",
        "root: # none",
        "- root: dist",
        "document_root: dist",
        "pushstate: maybe",
        "force_https: off",
    ] {
        assert_eq!(staticfile(&format!("force_https: on\n\n{line}")).unwrap_err().line, 3, "{line}");
    }
}

#[test]
fn static_json_is_read_as_json() {
    let mut site = Site::default();
    let json =
        r#"{"https_only": "false", "basic_auth": false, "headers": {"/": {"A": "\u0027b\u0027"}}, "proxies": {}}"#;
    site.read_static_json(json).unwrap();
    assert!(!site.https_only && site.headers[0].values["a"] == ["'b'"]);
    assert_eq!(site.warnings, ["static.json has unsupported settings, which are ignored: proxies"]);
    for (json, cause) in [
        (r#"{"basic_auth": true}"#, "would be public"),
        (r#"{"root": ["a"]}"#, "root: "),
        (r#"{"https_only": "never"}"#, "https_only: "),
        (r#"{"headers": {"/": {"A": "b\r\nC: d"}}}"#, "control character"),
    ] {
        assert!(Site::default().read_static_json(json).unwrap_err().contains(cause), "{json}");
    }
}

#[test]
fn rules_that_cannot_be_kept_are_named_and_those_that_guard_files_are_refused() {
    let mut site = Site::default();
    let rules = "/a /b # moved\n/s id=:id /t/:id 301\n/ /de 302 Language=de\nhttps://a.test/* /x\n/api/* https://a.test 200\n/c /d 410";
    site.read_redirects("_redirects", rules).unwrap();
    assert_eq!(site.redirects.len(), 1);
    let lines = Vec::from_iter(site.warnings.iter().map(|warning| &warning[.."_redirects, line N".len()]));
    assert_eq!(lines, [2, 3, 4, 5, 6].map(|line| format!("_redirects, line {line}")));
    assert!(site.read_redirects("_redirects", "/admin/* 200! Role=admin").unwrap_err().cause.contains("public"));
    assert!(site.read_headers("_headers", "/*\n  Basic-Auth: me:secret").unwrap_err().cause.contains("public"));
}

#[test]
fn final_slash_is_optional_unless_that_would_loop() {
    let regex = |from, target| Pattern::new(from, Syntax::Redirects { target }).unwrap().regex;
    assert_eq!([regex("/old/", "/new"), regex("/old", "/new")], ["^/old/?$"; 2]);
    assert_eq!(regex("/old", "https://a.test/old/?a"), "^/old$");
    assert_eq!(regex("/:slug", "/blog/"), "^/(?<p_slug>[^/]+)$");
    assert_eq!(regex("/old/*", "/old"), "^/old/(?<p_splat>.*)$");
}
