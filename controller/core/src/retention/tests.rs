use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;

use types::app::{DeploymentStatus, Map, Strategy};

use super::*;

/// An app whose releases each have an artifact of their own, or `per` of them together; all were deployed in turn.
fn past(count: u64, per: u64) -> (Vec<Release>, Vec<Deployment>) {
    let release = |version: u64| Release {
        id: id(version),
        app_id: "a1".parse().unwrap(),
        artifacts: [format!("s{}", version / per).parse().unwrap()].into(),
        env: Map::new(),
        meta: Map::new(),
        processes: BTreeMap::new(),
        version,
        description: String::new(),
        copy_of: None,
        created_by: alloc::string::String::new(),
        files: types::app::Map::new(),
        created_at: None,
    };
    let deployed = |version: u64| deployment(version, version, DeploymentStatus::Complete);
    ((1..=count).rev().map(release).collect(), (1..=count).rev().map(deployed).collect())
}

fn id(version: u64) -> ReleaseId {
    format!("r{version}").parse().unwrap()
}

fn deployment(number: u64, version: u64, status: DeploymentStatus) -> Deployment {
    Deployment {
        id: format!("d{number}").parse().unwrap(),
        app: "a1".parse().unwrap(),
        old_release: Some(id(version - 1)),
        new_release: id(version),
        strategy: Strategy::AllAtOnce,
        status,
        processes: BTreeMap::new(),
        tags: BTreeMap::new(),
        old_processes: BTreeMap::new(),
        deploy_batch_size: 1,
        deploy_timeout: 1,
        rollout: types::rollout::Rollout::default(),
        progress: types::rollout::Progress::default(),
        error: None,
        created_by: alloc::string::String::new(),
        created_at: None,
        finished_at: None,
    }
}

fn left(releases: &[Release], deployments: &[Deployment], current: u64, formations: &[u64]) -> Vec<u64> {
    let current = id(current);
    let formations = formations.iter().map(|version| id(*version)).collect();
    let surplus =
        surplus(&Past { current: Some(&current), formations: &formations, releases, deployments, kept: KEPT });
    let kept = releases.iter().filter(|release| !surplus.releases.contains(&release.id));
    kept.map(|release| release.version).collect()
}

#[test]
fn newest_pushes_are_kept_with_their_settings() {
    let (releases, deployments) = past(40, 1);
    assert_eq!(left(&releases, &deployments, 40, &[]), (31..=40).rev().collect::<Vec<_>>());
    let (releases, deployments) = past(30, 4);
    assert_eq!(left(&releases, &deployments, 30, &[]).len(), 30, "few slugs, many settings");
    let (releases, deployments) = past(500, 400);
    assert_eq!(left(&releases, &deployments, 500, &[]).len(), KEPT.releases as usize);
}

#[test]
fn what_is_referred_to_is_kept_however_old() {
    let (releases, mut deployments) = past(60, 1);
    deployments.insert(0, deployment(61, 8, DeploymentStatus::Running));
    let kept = left(&releases, &deployments, 20, &[3]);
    // Current, the way back from it, a formation, and both ends of the deployment that is under way.
    assert_eq!(kept[10..], [20, 19, 8, 7, 3]);
}

#[test]
fn way_back_survives_any_number_of_failures() {
    let (releases, _) = past(200, 1);
    let mut deployments: Vec<Deployment> =
        (3..=200).rev().map(|at| deployment(at, at, DeploymentStatus::Failed)).collect();
    deployments.extend([deployment(2, 2, DeploymentStatus::Complete), deployment(1, 1, DeploymentStatus::Complete)]);
    let current = id(2);
    let past = Past {
        current: Some(&current),
        formations: &BTreeSet::new(),
        releases: &releases,
        deployments: &deployments,
        kept: KEPT,
    };
    let surplus = surplus(&past);
    deployments.retain(|deployment| !surplus.deployments.contains(&deployment.id));
    let kept: Vec<Release> = releases.into_iter().filter(|one| !surplus.releases.contains(&one.id)).collect();
    assert_eq!((kept.len(), deployments.len()), (KEPT.builds as usize + 2, DEPLOYMENTS_MAX + 2));
    assert_eq!(rollback_target(&kept, &deployments, Some(&current)).unwrap().version, 1);
}

#[test]
fn rollback_goes_to_the_newest_release_that_ran() {
    let (mut releases, mut deployments) = past(5, 1);
    releases[4].artifacts.clear();
    deployments.remove(1);
    deployments[1].status = DeploymentStatus::Failed;
    deployments[0].old_release = Some(id(2));
    let target = |version| rollback_target(&releases, &deployments, Some(&id(version))).map(|release| release.version);
    assert_eq!(target(5), Some(2), "v4 was never deployed, v3 failed");
    assert_eq!(target(2), None, "v1 has nothing to run");
    // Back from v4 to v2, and then v5: what it took the place of is v2.
    let (releases, mut deployments) = past(5, 1);
    deployments[0].old_release = Some(id(2));
    deployments.insert(0, Deployment { old_release: Some(id(4)), ..deployment(6, 2, DeploymentStatus::Complete) });
    let target = |version| rollback_target(&releases, &deployments, Some(&id(version))).map(|release| release.version);
    assert_eq!((target(5), target(2)), (Some(2), Some(1)));
    // The first one was put there without a deployment.
    let (releases, mut deployments) = past(2, 1);
    deployments.truncate(1);
    assert_eq!(rollback_target(&releases, &deployments, Some(&id(2))).map(|release| release.version), Some(1));
}
