//! What goes wrong is told with its code and a next step. Each code of the catalogue is provoked: on whole clusters by
//! `cargo xtask testbed errors`, of which the quick part runs here, or by the test that [`ELSEWHERE`] names.

use std::collections::BTreeSet;

use testbed::scenario::errors;
use testbed::shell;
use types::Fault;

use crate::shared;

/// Codes that are provoked by a test of their own, and where. A machine would have to be broken for them, or they are told
/// apart where they are made.
const ELSEWHERE: &[(Fault, &str)] = &[
    (Fault::WrongPort, "testbed/tests/it/bad_input.rs"),
    (Fault::LayerFailed, "containerd-lite/src/layers/tests.rs"),
    (Fault::SecretKeyMissing, "containerd-lite/tests/it/root_agent/secrets.rs"),
    (Fault::SecretDamaged, "containerd-lite/tests/it/root_agent/secrets.rs"),
    (Fault::NoCapacity, "scheduler/tests/it/role.rs"),
    (Fault::NoHostOpen, "scheduler/core/tests/scripts/drain.txt"),
    (Fault::ImageInUse, "testbed/tests/it/images.rs"),
    (Fault::BuildpackUnavailable, "buildpack-runner/tests/it/fetched.rs"),
    (Fault::DetectFailed, "buildpack-runner/tests/it/refusals.rs"),
    (Fault::LimitReached, "buildpack-runner/tests/it/refusals.rs"),
    (Fault::SourceTooLarge, "gitd/src/core/source.rs"),
    (Fault::PushInvalid, "testbed/src/scenario/hostile/pushes.py"),
    (Fault::SourceIncomplete, "buildpack-runner/tests/it/fetched.rs"),
    (Fault::SlugTooLarge, "gitd/src/spool.rs"),
    (Fault::OverLimit, "controller/tests/it/trouble.rs"),
    (Fault::BackupDamaged, "testbed/tests/it/moving.rs"),
    (Fault::ClusterNotEmpty, "testbed/tests/it/moving.rs"),
    (Fault::HostRemoved, "testbed/tests/it/hosts.rs"),
    (Fault::TokenMissing, "controller/tests/it/rights.rs"),
    (Fault::DatastoreNotReady, "testbed/tests/it/datastores.rs"),
    (Fault::DatastoreFailed, "testbed/tests/it/datastores.rs"),
    (Fault::ProviderInUse, "controller/tests/it/resources.rs"),
    (Fault::ProviderFailed, "controller/tests/it/resources.rs"),
    (Fault::NotSupported, "controller/tests/it/flynns.rs"),
    (Fault::TokenExpired, "controller/tests/it/rights.rs"),
    (Fault::HostsCutOff, "testbed/tests/it/hosts.rs"),
    (Fault::StoreUnavailable, "lib/api/src/store/tests.rs"),
    (Fault::StoreDiskFull, "lib/api/src/store/tests.rs"),
    (Fault::Unauthorized, "lib/api/src/store/tests.rs"),
    (Fault::KernelUnfit, "src/cli/doctor/judge/tests.rs"),
    (Fault::DiskLow, "src/cli/doctor/judge/tests.rs"),
    (Fault::StoreSlow, "src/cli/doctor/judge/tests.rs"),
    (Fault::VersionsDiffer, "src/cli/doctor/judge/tests.rs"),
    (Fault::DomainNotResolved, "src/cli/doctor/judge/tests.rs"),
    (Fault::AddressChanged, "src/role/host/reach.rs"),
    (Fault::PlatformIncomplete, "src/bootstrap.rs"),
    (Fault::AppStarting, "router/core/tests/scripts/no_app.txt"),
    (Fault::AppStartingCrowded, "router/core/tests/scripts/held.txt"),
    (Fault::Maintenance, "router/tests/it/policy.rs"),
    (Fault::RouteRate, "router/tests/it/policy.rs"),
    (Fault::RouteBusy, "router/tests/it/policy.rs"),
    (Fault::ContentTooLarge, "router/tests/it/policy.rs"),
    (Fault::CircuitOpen, "router/tests/it/policy.rs"),
    (Fault::BackendRefused, "router/core/tests/scripts/refused_then_other.txt"),
    (Fault::BackendClosed, "router/core/tests/scripts/backend_lies.txt"),
    (Fault::BackendInvalid, "router/core/tests/scripts/backend_lies.txt"),
    (Fault::BackendTimeout, "router/core/tests/scripts/timeouts_backend.txt"),
    (Fault::Overloaded, "router/core/tests/scripts/turned_away.txt"),
    (Fault::BadRequest, "router/core/tests/scripts/refused_requests.txt"),
    (Fault::RequestTimeout, "router/core/tests/scripts/timeouts_head.txt"),
    (Fault::PreconditionFailed, "controller/tests/it/deploys.rs"),
    (Fault::Conflict, "controller/tests/it/apps.rs"),
    (Fault::Syntax, "controller/tests/it/apps.rs"),
    (Fault::NoSuchEndpoint, "lib/api/src/serve/tests.rs"),
    (Fault::MethodNotAllowed, "lib/api/src/serve/tests.rs"),
    (Fault::Forbidden, "testbed/tests/it/rights.rs"),
    (Fault::RateLimited, "containerd-lite/src/volumes/snapshots/tests.rs"),
    (Fault::Unknown, "lib/types/src/fault/tests.rs"),
];

#[test]
fn cluster_errors_have_a_code_and_a_next_step() {
    let report = errors::quick(&shared());
    assert!(report.missed.is_empty() && report.told.len() > 20, "{report}");
}

#[test]
fn every_code_is_provoked_by_a_test() {
    let here: BTreeSet<Fault> = errors::provoked().collect();
    assert!(here.len() >= 60, "{} codes are provoked on whole clusters", here.len());
    for (fault, file) in ELSEWHERE {
        let text = std::fs::read_to_string(shell::root().join(file)).unwrap();
        let names = [
            fault.to_string(),
            fault.as_str().replace('_', "-"),
            format!("Fault::{fault:?}"),
            format!("Code::{fault:?}"),
        ];
        assert!(names.iter().any(|name| text.contains(name)), "{file} has nothing of {fault}");
        assert!(!here.contains(fault), "{fault} is provoked here, too");
    }
    let elsewhere: BTreeSet<Fault> = ELSEWHERE.iter().map(|(fault, _)| *fault).collect();
    let never: Vec<&Fault> = Fault::ALL.iter().filter(|one| !here.contains(one) && !elsewhere.contains(one)).collect();
    assert!(never.is_empty(), "no test provokes {never:?}: add a scenario, or name the test in ELSEWHERE");
}
