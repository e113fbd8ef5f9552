//! The health check of a process type, from Dokku's `healthchecks` in `app.json`.

use types::job::{CheckKind, HealthCheck};
use types::manifest::Check;

/// The longest duration that a check may specify.
const MILLIS_MAX: u64 = 86_400_000;

/// Runs each of its arguments as a command, with the app's profile.
const ALL: &str = r#"for check; do bash -c "$check" || exit; done"#;

fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', r"'\''"))
}

fn path(check: &Check) -> String {
    format!("/{}", check.path.trim().trim_start_matches('/'))
}

/// A check as a line for the shell.
fn line(check: &Check) -> String {
    if !check.command.is_empty() {
        return Vec::from_iter(check.command.iter().map(|word| quoted(word))).join(" ");
    }
    // Uses only bash, since the layers of a host's distribution have no HTTP client.
    let has_host = check.httpheaders.iter().any(|header| header.name.eq_ignore_ascii_case("host"));
    let headers = check.httpheaders.iter().map(|header| format!("{}: {}", header.name, header.value));
    let lines = [format!("GET {} HTTP/1.0", path(check))]
        .into_iter()
        .chain(headers)
        .chain((!has_host).then(|| "Host: localhost".to_owned()));
    let words: String = lines.map(|line| quoted(&line.replace(['\r', '\n'], " ")) + " ").collect();
    let request = format!("exec 3<>/dev/tcp/127.0.0.1/$PORT && printf '%s\\r\\n' {words}'' >&3 && page=$(cat <&3)");
    // The last line of a failed check is shown as its reason.
    let fail = |reason: &str| format!("{{ echo {}{reason}; exit 1; }}", quoted(&format!("GET {}: ", path(check))));
    let lacks_content = quoted(&format!("the response does not contain {:?}", check.content));
    [
        format!("{request} || {}", fail("'no response'")),
        format!("[[ $page = HTTP/1.?\\ [23]* ]] || {}", fail("\"status ${page:9:3}\"")),
        format!("[[ ${{page#*$'\\r\\n\\r\\n'}} = *{}* ]] || {}", quoted(&check.content), fail(&lacks_content)),
    ]
    .join("; ")
}

/// One check that passes when all of these do. `launcher` runs a command as the app's jobs do.
pub(crate) fn combine(checks: &[Check], launcher: &[&str]) -> HealthCheck {
    // The other checks only require a running, listening process, as the default check does.
    let checks: Vec<&Check> =
        checks.iter().filter(|check| !check.path.is_empty() || !check.command.is_empty()).collect();
    let is_plain = |check: &Check| check.command.is_empty() && check.content.is_empty() && check.httpheaders.is_empty();
    let kind = match checks.first() {
        None => return HealthCheck::unconfigured(),
        Some(first) if checks.iter().all(|check| is_plain(check) && path(check) == path(first)) => {
            CheckKind::Http { path: path(first) }
        }
        Some(_) => {
            let start = launcher.iter().chain(&["bash", "-c", ALL, "check"]).map(|word| (*word).to_owned());
            CheckKind::Exec { args: start.chain(checks.iter().map(|check| line(check))).collect() }
        }
    };
    let most = |field: fn(&Check) -> Option<u32>, default: u32| {
        u64::from(checks.iter().map(|check| field(check).unwrap_or(default)).max().unwrap_or(default))
    };
    let millis = |seconds: u64| seconds.saturating_mul(1_000).clamp(1_000, MILLIS_MAX);
    let (attempts, timeout, wait) =
        (most(|check| check.attempts, 3), most(|check| check.timeout, 5), most(|check| check.wait, 5));
    let start = millis(most(|check| check.initialdelay, 0).saturating_add(attempts.saturating_mul(timeout + wait)));
    // A startup check must not take an app out of service later, for example when its database is unreachable.
    let is_lasting =
        checks.iter().any(|check| ["liveness", "readiness"].iter().any(|kind| check.kind.eq_ignore_ascii_case(kind)));
    HealthCheck {
        kind,
        interval_ms: millis(wait),
        timeout_ms: millis(timeout),
        threshold: u32::try_from(if is_lasting { attempts.clamp(1, MILLIS_MAX) } else { MILLIS_MAX })
            .unwrap_or(u32::MAX),
        start_timeout_ms: start.max(HealthCheck::unconfigured().start_timeout_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(checks: &str) -> HealthCheck {
        let manifest =
            appspec::manifest::parse(format!(r#"{{"healthchecks": {{"web": [{checks}]}}}}"#).as_bytes()).unwrap();
        combine(&manifest.healthchecks["web"], &[])
    }

    #[test]
    fn path_is_an_http_check_with_the_times_that_it_names() {
        let check = of(r#"{"type": "liveness", "path": "up", "attempts": "10", "wait": 7, "initialDelay": 30}"#);
        let kind = CheckKind::Http { path: "/up".to_owned() };
        assert_eq!(
            check,
            HealthCheck { kind, interval_ms: 7_000, timeout_ms: 5_000, threshold: 10, start_timeout_ms: 150_000 }
        );
        assert!(of(r#"{"type": "startup", "path": "/"}"#).threshold > 1_000_000);
        assert_eq!(of(r#"{"type": "startup", "uptime": 10}"#), HealthCheck::unconfigured());
    }
}
