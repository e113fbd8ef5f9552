use super::*;

fn id(digit: char) -> String {
    digit.to_string().repeat(40)
}

fn update(new: char, name: &str) -> Update {
    Update::parse(&format!("{NONE} {} {name}", id(new))).unwrap()
}

#[test]
fn main_and_master_deploy_unless_another_is_chosen() {
    let deploys = |chosen| {
        ["main", "master", "live"].map(|name| choose(&[update('b', &format!("{HEADS}{name}"))], chosen).is_ok())
    };
    assert_eq!((deploys(None), deploys(Some("live"))), ([true, true, false], [false, false, true]));
}

#[test]
fn tags_come_along_with_the_branch() {
    let updates = [update('b', "refs/tags/v1"), update('c', "refs/heads/main"), update('d', "refs/tags/v2")];
    assert_eq!(choose(&updates, None), Ok(&updates[1]));
    let after = apply(&[("refs/heads/master".to_owned(), id('a'))].into(), &updates).unwrap();
    assert_eq!(Vec::from_iter(after.keys()), ["refs/heads/main", "refs/tags/v1", "refs/tags/v2"]);
    assert_eq!(apply(&after, &updates).unwrap_err().fault(), Fault::Conflict);
    assert_eq!(apply(&after, &[update('b', "refs/tags/v1/x")]).unwrap_err().fault(), Fault::PushInvalid);
}

#[test]
fn a_branch_holds_commits() {
    let main = update('b', "refs/heads/main");
    assert_eq!(check_kind(Some("commit"), &main), Ok(()));
    assert!(check_kind(Some("tag"), &main).unwrap_err().advice().contains("'TAG^{}:refs/heads/main'"));
    assert!(check_kind(None, &main).is_err());
}

#[test]
fn choose_refuses_with_the_command_that_deploys() {
    let cases = [
        (vec![update('b', "refs/heads/feature")], "git push slipway feature:main"),
        (vec![update('b', "refs/tags/v1")], "git push slipway 'v1^{}:refs/heads/main'"),
        (vec![update('0', "refs/heads/main")], "slipway scale web=0, or slipway delete"),
        (vec![update('b', "refs/heads/main"), update('b', "refs/replace/x")], "git push slipway main"),
    ];
    for (updates, hint) in cases {
        assert!(choose(&updates, None).unwrap_err().advice().ends_with(hint), "{hint}");
    }
}

#[test]
fn names_are_valid_as_git_has_it() {
    for end in [
        "a", "a/b", "ü", "a;b", "a..b", ".a", "a.", "a.lock", "a.lock/b", "a//b", "a/", "a b", "a\nb", "a@{b", "a@",
        "a\\b", "a*", "-a",
    ] {
        let name = format!("{TAGS}{end}");
        let git = std::process::Command::new("git").args(["check-ref-format", &name]).status().unwrap();
        assert_eq!(is_name(&name), git.success(), "{name:?}");
    }
}

#[test]
fn branch_follows_what_runs_if_that_was_pushed() {
    let mut repository = Repository { refs: [("refs/heads/main".to_owned(), id('b'))].into(), ..Repository::default() };
    remember(&mut repository, &id('a'));
    follow(&mut repository, Some((&id('a'), Some("master"))));
    assert_eq!(repository.refs, [("refs/heads/master".to_owned(), id('a'))].into());
    for running in [Some((id('c').as_str(), Some("main"))), Some((&id('a'), Some("x\ny"))), None] {
        follow(&mut repository, running);
        assert!(repository.refs.is_empty());
    }
}

#[test]
fn running_upload_has_no_branch_and_outlasts_failed_builds() {
    let mut repository = Repository { refs: [("refs/heads/main".to_owned(), id('b'))].into(), ..Repository::default() };
    remember(&mut repository, &id('a'));
    for failed in 0..2 * TIPS_MAX {
        follow(&mut repository, Some((&id('a'), None)));
        remember(&mut repository, &format!("{failed:040}"));
    }
    assert!(repository.refs.is_empty() && repository.tips.contains(&id('a')));
}

#[test]
fn only_refs_and_hexadecimal_names_are_resolved() {
    let refs = with_branch(&[("refs/tags/v1".to_owned(), id('a'))].into(), Some("main"), &id('b'));
    let resolved = ["v1", "main", "0AbC", "abc", "main~1", "--all", "abcd\nabcd"].map(|name| resolve(&refs, name));
    assert_eq!(resolved, [Some(id('a')), Some(id('b')), Some("0abc".to_owned()), None, None, None, None]);
}

#[test]
fn previews_get_one_other_branch_or_several_deletions() {
    let count = |pushed: &[(char, &str)]| {
        for_previews(&Vec::from_iter(pushed.iter().map(|(new, name)| update(*new, &format!("refs/{name}")))), None)
            .len()
    };
    assert_eq!(count(&[('a', "heads/fix"), ('b', "tags/v1")]), 1);
    assert_eq!(count(&[('0', "heads/fix"), ('0', "heads/other")]), 2);
    for others in [
        &[('a', "heads/master")][..],
        &[('a', "heads/fix"), ('b', "heads/other")],
        &[('0', "heads/fix"), ('0', "heads/main")],
        &[('a', "notes/x")],
        &[('a', "tags/v1")],
    ] {
        assert_eq!(count(others), 0, "{others:?}");
    }
}
