use alloc::collections::BTreeSet;
use alloc::string::ToString;

use super::*;

fn app(name: &str) -> App {
    let fields =
        serde_json::json!({ "id": "a1", "name": name, "meta": {}, "strategy": "all-at-once", "deploy_timeout": 120 });
    serde_json::from_value(fields).unwrap()
}

fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

#[test]
fn fuzz_any_branch_gets_a_valid_name() {
    let pieces = ["a", "Z", "-", "/", "_", "é", "日本", ".", "xn--", "0", "feature-with-a-long-name"];
    testkit::sweep("fuzz_any_branch_gets_a_valid_name", |seed| {
        let mut rng = stdx::Rng::new(seed);
        let parent = app(["b", "blog", "a-name-that-ends-at-twenty-and-goes-on"][rng.index(3)]);
        let branch: String = (0..=rng.below(8)).map(|_| pieces[rng.index(pieces.len())]).collect();
        let names = BTreeSet::from_iter((0..4).map(|attempt| name(&parent, &branch, None, attempt)));
        assert!(names.len() > 1 && names.iter().all(|name| !name.as_str().contains("--")), "{names:?}");
    });
}

#[test]
fn only_marked_variables_are_inherited_and_none_of_a_resource() {
    let resources = map(&[("DATABASE_URL", "postgres://app:hunter2@db/app")]);
    let mut parent =
        map(&[("SECRET", "a"), ("MARKED", "b"), ("SLIPWAY_STACK", "c"), ("DSN", "host=db password=hunter2")]);
    parent.extend(resources.clone());
    let inherit = ["MARKED", "DSN", "DATABASE_URL", "UNSET"].map(String::from).into();
    let settings = PreviewSettings { inherit, ..PreviewSettings::default() };
    let (env, notes) = inherited(&settings, false, &parent, &resources);
    assert_eq!((env, notes.len()), (map(&[("MARKED", "b"), ("SLIPWAY_STACK", "c")]), 3));
    assert_eq!(inherited(&settings_of(&settings, true), true, &parent, &resources).0, map(&[("SLIPWAY_STACK", "c")]));
}

#[test]
fn trusted_preview_is_built_like_its_parent_and_names_what_it_lacks() {
    let given = map(&[("NODE_VERSION", "22"), ("SLIPWAY_BUILD_COMMAND", "npm run build && npm run minify")]);
    let mut parent =
        map(&[("BUILDPACK_URL", "https://t0ken@example.com/a.git"), ("VITE_API", "live"), ("LOCALE", "de")]);
    parent.extend(given.clone());
    let settings = PreviewSettings { inherit: ["LOCALE".to_string()].into(), ..PreviewSettings::default() };
    let (mut env, notes) = inherited(&settings, false, &parent, &Map::new());
    assert!(env.remove("LOCALE").is_some() && env == given, "{env:?}");
    assert!(matches!(&notes[..], [note] if note.contains("--inherit LOCALE,BUILDPACK_URL,VITE_API`")), "{notes:?}");
    let (env, notes) = inherited(&settings_of(&settings, true), true, &parent, &Map::new());
    assert!(
        env.is_empty() && notes[0].contains("SLIPWAY_BUILD_COMMAND") && !notes[0].contains("--inherit"),
        "{notes:?}"
    );
}

#[test]
fn alias_of_a_database_leads_to_the_copy() {
    let (original, copy) = (map(&[("DATABASE_URL", "old"), ("PGPORT", "5432")]), map(&[("DATABASE_URL", "new")]));
    let app = map(&[("DB", "old"), ("OTHER_PORT", "5432")]);
    assert_eq!(with_aliases(&app, &original, &copy), map(&[("DATABASE_URL", "new"), ("DB", "new")]));
}

#[test]
fn certificates_are_limited_within_any_week() {
    let full = (0..20).try_fold(String::new(), |ledger, time| take_certificate(&ledger, time)).unwrap();
    assert_eq!(take_certificate(&full, WEEK_MS - 1), None);
    assert_eq!(take_certificate(&take_certificate(&full, WEEK_MS).unwrap(), WEEK_MS), None);
}

#[test]
fn name_of_a_parents_server_is_not_inherited() {
    let settings = PreviewSettings { inherit: ["DB_HOST".into()].into(), ..PreviewSettings::default() };
    let resources = map(&[("MYSQL_URL", "mysql://u1:secret@leader.mysql-1.internal:3306/app")]);
    assert_eq!(inherited(&settings, false, &map(&[("DB_HOST", "leader.mysql-1.internal")]), &resources).0, Map::new());
}
