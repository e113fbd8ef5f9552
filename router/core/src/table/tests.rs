use types::ServiceName;

use super::*;

fn route(id: &str, domain: &str, path: &str, service: &str) -> Arc<Guard> {
    Arc::new(Guard::new(Route {
        path: path.into(),
        ..Route::http(RouteId::parse(id).unwrap(), ServiceName::parse(service).unwrap(), domain)
    }))
}

fn table(routes: &[(&str, &str, &str, &str)]) -> Table {
    let mut table = Table::new();
    routes.iter().for_each(|(id, domain, path, service)| table.put(route(id, domain, path, service)));
    table
}

fn check(table: &Table, host: &str, path: &str, want: Option<&str>) {
    assert_eq!(table.find(host, path).map(|entry| entry.route().service.as_str()), want, "{host}{path}");
}

#[test]
fn find_prefers_exact_host_then_longest_wildcard() {
    let table = table(&[
        ("r1", "a.example.com", "/", "exact"),
        ("r2", "*.example.com", "/", "wild"),
        ("r3", "*.b.example.com", "/", "deep"),
    ]);
    check(&table, "A.Example.COM", "/", Some("exact"));
    check(&table, "a.example.com.", "/", Some("exact"));
    check(&table, "c.example.com", "/", Some("wild"));
    check(&table, "x.y.example.com", "/", Some("wild"));
    check(&table, "x.b.example.com", "/", Some("deep"));
    check(&table, "b.example.com", "/", Some("wild"));
    check(&table, "example.com", "/", None);
    check(&table, ".example.com", "/", None);
    check(&table, "", "/", None);
    check(&table, "notexample.com", "/", None);
}

#[test]
fn find_prefers_longest_path_and_ends_at_segments() {
    let table = table(&[("r1", "h", "/", "root"), ("r2", "h", "/api/", "api"), ("r3", "h", "/api/v2", "v2")]);
    check(&table, "h", "/", Some("root"));
    check(&table, "h", "/apis", Some("root"));
    check(&table, "h", "/api", Some("api"));
    check(&table, "h", "/api/x", Some("api"));
    check(&table, "h", "/api/v2/x", Some("v2"));
    check(&table, "h", "*", Some("root"));
}

#[test]
fn find_falls_through_to_the_wildcard_when_no_path_of_the_host_fits() {
    let table = table(&[("r1", "a.h", "/api", "api"), ("r2", "*.h", "/", "wild")]);
    check(&table, "a.h", "/api", Some("api"));
    check(&table, "a.h", "/", Some("wild"));
}

#[test]
fn put_replaces_and_remove_leaves_the_others() {
    let mut table = table(&[("r1", "a", "/", "one"), ("r2", "a", "/", "two")]);
    check(&table, "a", "/", Some("one"));
    table.put(route("r1", "b", "/", "one"));
    check(&table, "a", "/", Some("two"));
    check(&table, "b", "/", Some("one"));
    table.remove(&RouteId::parse("r1").unwrap());
    table.remove(&RouteId::parse("r1").unwrap());
    check(&table, "b", "/", None);
    assert_eq!(table.iter().count(), 1);
}

#[test]
fn find_keeps_ports_and_hosts_apart_and_ends_with_the_catch_all() {
    let mut table = table(&[("r1", "*", "/", "rest"), ("r2", "*.h", "/", "wild")]);
    table.put(Arc::new(Guard::new(Route::tcp(RouteId::parse("r3").unwrap(), ServiceName::parse("db").unwrap(), 3000))));
    check(&table, "a.h", "/", Some("wild"));
    ["3000", "h", ""].iter().for_each(|host| check(&table, host, "/", Some("rest")));
    assert_eq!([3000, 3001].map(|port| table.find_port(port).is_some()), [true, false]);
}

#[test]
fn find_knows_a_path_in_every_spelling() {
    let table = table(&[("r1", "h", "/", "root"), ("r2", "h", "/login/", "login"), ("r3", "h", "/a%20b/", "login")]);
    for path in ["//login", "/%6cogin", "/./login", "/a%20b/c", "/login%2f", "/login;x", "/login\\a"] {
        check(&table, "h", path, Some("login"));
    }
    ["/a/../login", "/a/..;/login", "/a\\..\\login", "/%2e%2E/login", "/login/x%2f..%2f.."]
        .iter()
        .for_each(|path| check(&table, "h", path, None));
    ["/login%", "/%+login", "/.login"].iter().for_each(|path| check(&table, "h", path, Some("root")));
}

#[test]
fn guarded_path_covers_other_cases_and_extensions_that_lead_to_its_service() {
    let mut table = table(&[("root", "h", "/", "web"), ("open", "h", "/docs/", "web")]);
    for (id, service) in [("admin", "web"), ("tool", "other")] {
        let mut guarded = route(id, "h", &alloc::format!("/{id}/"), service).route.clone();
        guarded.policy.login = true;
        table.put(Arc::new(Guard::new(guarded)));
    }
    let id = |path| table.find("h", path).unwrap().route().id.as_str();
    assert_eq!(["/Admin/users", "/ADMIN", "/%41dmin", "/admin.json"].map(id), ["admin"; 4]);
    assert_eq!(["/administer", "/adm", "/Docs", "/Tool"].map(id), ["root"; 4]);
}
