use super::*;

#[test]
fn finds_the_forge_and_its_api() {
    use ForgeKind::{Git, Gitea, Github, Gitlab};
    for (url, forge, api, project) in [
        ("git@github.com:team/app.git", Github, "https://api.github.com", "team/app"),
        ("ssh://git@ssh.github.com:443/team/app", Github, "https://api.github.com", "team/app"),
        ("https://GitHub.example.com/team/app/", Github, "https://github.example.com/api/v3", "team/app"),
        ("https://gitlab.com/group/sub/app.git", Gitlab, "https://gitlab.com/api/v4", "group/sub/app"),
        ("ssh://git@codeberg.org:22/team/app.git", Gitea, "https://codeberg.org/api/v1", "team/app"),
        ("http://gitea.lan:3000/git/team/app.git", Gitea, "http://gitea.lan:3000/git/api/v1", "team/app"),
        ("git://[fd00::1]/srv/app", Git, "", "srv/app"),
    ] {
        let remote = Remote::parse(url).unwrap();
        assert_eq!((remote.forge(), remote.api_url(forge).as_str()), (forge, api), "{url}");
        assert_eq!(remote.project(forge, api).unwrap(), project);
    }
    let below = Remote::parse("https://example.com/gitlab/group/app.git").unwrap();
    assert_eq!(below.project(Gitlab, "https://example.com/gitlab/api/v4").unwrap(), "group/app");
}

#[test]
fn login_is_split_from_the_url() {
    for (text, url, password) in [
        ("https://me:se%2Fcret@example.com/a.git", "https://example.com/a.git", "se/cret"),
        ("https://0123456789abcdef01234@example.com/a.git", "https://example.com/a.git", "0123456789abcdef01234"),
        ("https://0123456789abcdef01234:x-oauth-basic@example.com/a", "https://example.com/a", "0123456789abcdef01234"),
        ("https://:secret@example.com/a.git", "https://example.com/a.git", "secret"),
        ("https://ghp_abc@github.com/a/b", "https://github.com/a/b", "ghp_abc"),
    ] {
        let remote = Remote::parse(text).unwrap();
        assert_eq!((remote.url.as_str(), remote.password.as_deref()), (url, Some(password)));
    }
}

#[test]
fn refuses_local_paths_options_and_other_transports() {
    let texts = "/srv/app file:///srv/app ext::sh@x:y -oProxyCommand=x@host:a git@-oProxyCommand=x:a git@host:-u ssh://me:secret@host/a \
                 https://host https://host/a#main https://me:sec/ret@host/a https://host:0/a https://%0a@host/a team/app";
    for text in texts.split(' ') {
        assert!(!Remote::parse(text).unwrap_err().message.contains("secret"), "{text}");
    }
}

#[test]
fn fuzz_accepted_url_has_no_password_and_is_stable() {
    let pieces =
        ["https://", "ssh://", "git", "@", ":", "/", "-", "%41", "%", "host", ".", "[", "::1", "]", "22", "é", "ghp_"];
    testkit::sweep("fuzz_accepted_url_has_no_password_and_is_stable", |seed| {
        let mut rng = stdx::Rng::new(seed);
        for _ in 0..200 {
            let mut parts = vec![pieces[rng.index(3)], "me", ":", "word", "@", "host", "/", "app"];
            for _ in 0..rng.below(4) {
                let at = rng.index(parts.len());
                parts[at] = pieces[rng.index(pieces.len())];
            }
            let Ok(remote) = Remote::parse(&parts.concat()) else { continue };
            assert!(!remote.url.starts_with('-'));
            assert_eq!(
                Remote::parse(&remote.url).unwrap(),
                Remote { user: None, password: None, ..remote },
                "{parts:?}"
            );
        }
    });
}
