use std::collections::BTreeMap;

use super::pack::Pack;

use super::ignore::{Ignore, Kind};
use super::line::{self, Line};
use super::procfile::{self, Reason};
use super::reference::{self, Reference};
use super::release;

fn map(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

#[test]
fn procfile_of_every_usual_form_is_read() {
    let text = "\u{feff}# my app\r\nweb: gunicorn app:app --bind :$PORT\r\n\r\nworker:python w.py\nweb-2 : x: y\n";
    let expected = map(&[("web", "gunicorn app:app --bind :$PORT"), ("worker", "python w.py"), ("web-2", "x: y")]);
    assert_eq!(procfile::parse(text), Ok(expected));
}

#[test]
fn procfile_error_names_the_line_and_the_reason() {
    let error = |text: &str| procfile::parse(text).map_err(|e| (e.line, e.reason)).expect_err("wrong");
    assert_eq!(error("web: a\n\nworker python"), (3, Reason::NoColon));
    assert_eq!(error("we b: a"), (1, Reason::Type));
    assert_eq!(error("web:  "), (1, Reason::NoCommand));
    assert_eq!(error("web: a\nweb: b"), (2, Reason::Twice));
    assert_eq!(error("web: a\u{0}b"), (1, Reason::Control));
    let told = procfile::parse("web gunicorn").expect_err("wrong").to_string();
    assert_eq!(told, "line 1 of the Procfile, \"web gunicorn\": there is no colon");
}

#[test]
fn reference_of_every_form_is_told_apart() {
    let parse = |text: &str| reference::parse(text);
    assert_eq!(parse("heroku/nodejs"), Ok(Reference::FirstParty(Pack::Nodejs)));
    assert_eq!(parse("./build/pack/"), Ok(Reference::InRepo("build/pack".to_owned())));
    assert_eq!(parse("tools/pack"), Ok(Reference::InRepo("tools/pack".to_owned())));
    assert_eq!(parse("."), Ok(Reference::InRepo(String::new())));
    let git =
        |url: &str, commit: Option<&str>| Ok(Reference::Git { url: url.to_owned(), commit: commit.map(str::to_owned) });
    assert_eq!(parse("https://git.test/pack#v2"), git("https://git.test/pack", Some("v2")));
    assert_eq!(parse("git@git.test:a/pack.git"), git("git@git.test:a/pack.git", None));
    assert_eq!(parse("https://x.test/p.tgz?a=b"), Ok(Reference::Tarball("https://x.test/p.tgz?a=b".to_owned())));
    for wrong in
        ["../pack", "/etc/pack", "a/../../b", "file:///etc", "perl", "--upload-pack=x", "https://g.test/p#-x", ""]
    {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn release_with_tabs_quotes_and_lists_is_read() {
    let text = "---\naddons:\n  - postgres\nconfig_vars:\n\tPATH: /app/bin\ndefault_process_types:\n  web: \"run \\\"x\\\": y\"\n  \
                worker: 'it''s'\nother: 1\n";
    let release = release::parse(text);
    assert_eq!(release.process_types, map(&[("web", "run \"x\": y"), ("worker", "it's")]));
    assert_eq!(release.config_vars, map(&[("PATH", "/app/bin")]));
    assert_eq!(release::parse(""), release::Release::default());
}

#[test]
fn ignore_patterns_match_as_in_git() {
    let ignore = Ignore::parse("# c\n*.psd\n/test\ndocs/\na/**/z\n!keep.psd\n").unwrap();
    assert!(ignore.matches("x/y.psd", Kind::File));
    assert!(ignore.matches("test", Kind::Folder) && !ignore.matches("x/test", Kind::Folder));
    assert!(ignore.matches("x/docs", Kind::Folder) && !ignore.matches("x/docs", Kind::File));
    assert!(ignore.matches("a/z", Kind::File) && ignore.matches("a/b/c/z", Kind::File));
    assert!(!ignore.matches("x/keep.psd", Kind::File));
    assert!(!Ignore::parse("/\n//").unwrap().matches("a", Kind::Folder));
}

#[test]
fn ignore_patterns_leave_out_what_their_author_meant_or_are_refused() {
    for (pattern, path) in [
        ("*.py[cod]", "a.pyc"),
        ("*.[!a-b]", "x.c"),
        ("\\#draft", "#draft"),
        ("\\!a", "!a"),
        ("a #1.txt", "a #1.txt"),
        ("{a,b}", "{a,b}"),
        ("app/[id]", "app/[id]"),
        ("app/[user-id]", "app/[user-id]"),
        ("a[", "a["),
        ("  secrets.txt  # private", "secrets.txt"),
        ("\"my notes\"", "my notes"),
        ("./docs/a", "docs/a"),
    ] {
        let ignore = Ignore::parse(pattern).unwrap();
        assert!(ignore.matches(path, Kind::File) && !ignore.matches("a", Kind::File), "{pattern}");
    }
    for pattern in ["docs\\private", "[[:digit:]]*"] {
        assert_eq!(Ignore::parse(&format!("a\n\n{pattern}")).unwrap_err().line, 3, "{pattern}");
    }
}

#[test]
fn lines_of_buildpacks_are_understood_through_colours() {
    assert_eq!(line::parse(b"-----> Installing dependencies..."), Line::Step("Installing dependencies".to_owned()));
    assert_eq!(line::parse(b"\x1b[1;33m----->\x1b[0m Node"), Line::Step("Node".to_owned()));
    assert_eq!(line::parse(b"       Cache hit: same"), Line::Cache("hit: same".to_owned()));
    assert_eq!(line::parse(b"       Cache cleared"), Line::Other);
    assert_eq!(line::parse(b"\xff\xfe"), Line::Other);
}

#[test]
fn builder_knows_every_file_that_selects_a_buildpack() {
    for mark in super::pack::Pack::ALL.into_iter().flat_map(super::pack::Pack::marks) {
        assert!(types::stack::BUILDPACK_FILES.split_whitespace().any(|known| known == *mark), "{mark}");
    }
}
