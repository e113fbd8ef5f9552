use alloc::collections::BTreeSet;
use alloc::string::ToString;

use super::*;
use crate::job::DownReason;

#[test]
fn codes_are_words_and_each_is_there_once() {
    let codes: BTreeSet<&str> = Fault::ALL.iter().map(|fault| fault.as_str()).collect();
    assert_eq!(codes.len(), Fault::ALL.len());
    for fault in Fault::ALL {
        let entry = fault.entry();
        assert!(entry.code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_'), "{fault}");
        assert!(entry.what.ends_with('.') && entry.why.ends_with('.'), "{fault}: whole sentences");
        assert!(entry.todo.iter().all(|todo| !todo.ends_with('.')), "{fault}: advice is no sentence");
    }
}

#[test]
fn every_kind_is_explained_too() {
    for kind in Code::ALL {
        let fault = Fault::from(*kind);
        assert_eq!((fault.as_str(), fault == Fault::Unknown), (kind.as_str(), *kind == Code::Unknown));
    }
}

#[test]
fn text_carries_its_code_once_and_in_its_first_line() {
    let text = Fault::Crashed.stamp("exited with code 3\nlast output:\n  oops (killed)");
    assert_eq!(text, "exited with code 3 (crashed)\nlast output:\n  oops (killed)");
    assert_eq!(Fault::stamped(&text), Some(Fault::Crashed));
    assert_eq!(Fault::DeployFailed.stamp(&text), text, "what is exact is not covered by what is not");
    let nested = "no host took it (600 MiB wanted, 1 left) (no_memory_left); scale down (or up)";
    assert_eq!(Fault::stamped(nested), Some(Fault::NoMemoryLeft));
    assert_eq!(Fault::stamped("port 80 is taken by nginx (pid 7)"), None);
}

#[test]
fn ends_of_jobs_are_told_apart() {
    let exited = |code| DownReason::Exited { code };
    let signaled = |signal, oom| DownReason::Signaled { signal, oom, limit_bytes: None };
    let cases = [
        (exited(0), None),
        (exited(3), Some(Fault::Crashed)),
        (exited(126), Some(Fault::CommandNotExecutable)),
        (exited(127), Some(Fault::CommandNotFound)),
        (exited(137), Some(Fault::Killed)),
        (exited(139), Some(Fault::EndedBySignal)),
        (exited(143), None),
        (exited(255), Some(Fault::Crashed)),
        (signaled(9, true), Some(Fault::OomKilled)),
        (signaled(9, false), Some(Fault::Killed)),
        (signaled(15, false), None),
        (signaled(11, false), Some(Fault::EndedBySignal)),
        (DownReason::Lost, Some(Fault::HostLost)),
        (DownReason::Failed { reason: "no (wrong_port)".to_string() }, Some(Fault::WrongPort)),
        (DownReason::Failed { reason: "stopped before it started".to_string() }, None),
    ];
    for (reason, fault) in cases {
        assert_eq!((reason.fault(), Fault::stamped(&reason.told())), (fault, fault), "{reason}");
    }
    assert_eq!(exited(139).told(), "exited with code 139: SIGSEGV ended its program (ended_by_signal)");
}

#[test]
fn failures_of_newer_versions_are_read() {
    let text = r#"{"code":"eaten_by_bears","fault":"black_bear","message":"gone","retry":true}"#;
    let error: ApiError = serde_json::from_str(text).unwrap();
    assert_eq!((error.code, error.fault(), error.retryable), (Code::Unknown, Fault::Unknown, true));
    let known = r#"{"code":"conflict","fault":"black_bear","message":"gone"}"#;
    let error: ApiError = serde_json::from_str(known).unwrap();
    assert_eq!((error.code, error.told().as_str()), (Code::Conflict, "gone (conflict)"));
}

#[test]
fn fault_goes_beside_the_kind_that_older_programs_know() {
    let error = ApiError::not_found("app", "helo");
    let json = serde_json::to_value(&error).unwrap();
    assert_eq!((&json["code"], &json["fault"]), (&"not_found".into(), &"app_not_found".into()));
    assert_eq!(serde_json::from_value::<ApiError>(json).unwrap(), error);
    assert_eq!(error.told(), "app \"helo\" not found (app_not_found)");
    assert!(error.advice().contains("slipway apps"));
    let bare = ApiError::new(Code::Conflict, "in the way".to_string());
    assert!(bare.hint.is_none() && !bare.advice().is_empty());
}
