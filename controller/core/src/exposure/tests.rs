use super::*;

/// Routes to one service, separated by spaces. `+` marks a login and `!` a public route. A lone `+` is the app's login.
fn guards(text: &str) -> Guards {
    let mut guards = Guards::default();
    for word in text.split_whitespace() {
        let place = word.trim_start_matches(['+', '!']);
        if place.is_empty() {
            guards.visitors.login = true;
            continue;
        }
        let (id, service) = (format!("r{}", stdx::hash(place.bytes())).parse().unwrap(), "a-web".parse().unwrap());
        let (domain, path) = place.split_at(place.find('/').unwrap_or(place.len()));
        let mut route = match place.parse() {
            Ok(port) => Route::tcp(id, service, port),
            Err(_) => Route { path: format!("{path}/"), ..Route::http(id, service, domain) },
        };
        route.policy.login = word.starts_with('+');
        route.policy.public = word.starts_with('!');
        guards.routes.push(route);
    }
    guards
}

#[test]
fn change_is_an_opening_only_if_it_admits_somebody_new() {
    for (before, after, expected) in [
        ("a", "a b 3000", ""),
        ("+ a", "+ a b 3000", ""),
        ("+ +a", "+ a", ""),
        ("+a b", "b", ""),
        ("+a", "+ a", ""),
        ("+a", "a", "a needs no login"),
        ("+a", "+a b", "b needs no login"),
        ("+a", "b", "b needs no login"),
        ("+a", "+a a/x", "a/x needs no login"),
        ("+a", "+a 3000", "tcp:3000 needs no login"),
        ("a +a/admin", "a", "a/admin needs no login"),
        ("a +a/admin", "a +a/admin b", "/admin at b needs no login"),
        ("a +a/admin", "a +a/admin 3000", "/admin at tcp:3000 needs no login"),
        ("a +a/admin", "b", "/admin at b needs no login"),
        ("*.x +*.x/admin", "*.x +*.x/admin a.x", "/admin at a.x needs no login"),
        ("a +a/admin", "a +a/admin b/admin/x", "b/admin/x needs no login"),
        ("a +a/admin", "a +a/admin b/admin", "b/admin needs no login"),
        ("a +a/admin", "a +a/admin b +b/admin a/api", ""),
        ("a +a/admin b", "a +a/admin b c", ""),
        ("+a a/hooks", "+a a/hooks b", "b needs no login"),
        ("*.x +a.x", "*.x", "a.x needs no login"),
        ("+ a", "+ a !b", "b needs no login"),
        ("+ a 3000", "a 3000", "it needs no login; tcp:3000 takes connections (everybody)"),
    ] {
        assert_eq!(guards(before).openings(&guards(after)).join("; "), expected, "{before} -> {after}");
    }
}

#[test]
fn way_around_a_guard_is_named_unless_it_is_meant() {
    for (routes, expected) in [
        ("+a b 3000", "b tcp:3000"),
        ("+a !b", ""),
        ("+ +a b", ""),
        ("a +a/admin a/api", ""),
        ("a +a/admin b", "b"),
        ("a +a/admin b +b/admin", ""),
    ] {
        let found = guards(routes).ways_around(Some("a"));
        assert_eq!(
            Vec::from_iter(found.iter().filter_map(|text| text.split(' ').next())).join(" "),
            expected,
            "{routes}"
        );
    }
}
