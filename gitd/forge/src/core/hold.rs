//! Decides whether the branch is held because other code has replaced its own.

use api::controller::{Baseline, Build, BuildStatus};

/// The commit from which a matching file must differ before the branch is deployed again.
///
/// `running` is the commit of the release that the app has after its pending deployments. `builds` are the app's, newest
/// first, and `user` is the name under which the connection builds.
#[must_use]
pub fn held_since<'a>(baseline: &'a Baseline, running: Option<&str>, builds: &[Build], user: &str) -> Option<&'a str> {
    let is_baseline = |build: &Build| build.commit == baseline.deployed && build.status == BuildStatus::Deployed;
    // The deployment of an interrupted build can succeed unnoticed. That is no decision against the branch.
    let is_own = builds
        .iter()
        .take_while(|build| !is_baseline(build))
        .any(|build| build.created_by == user && running == Some(&build.commit));
    (baseline.is_replaced(running) && !is_own).then_some(baseline.commit.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_replacement_holds_the_branch_except_its_own_later_build() {
        let build = |(commit, user, status): (&str, &str, BuildStatus)| Build {
            commit: commit.to_owned(),
            created_by: user.to_owned(),
            status,
            ..Build::default()
        };
        let builds = [
            ("interrupted", "repo", BuildStatus::Failed),
            ("pushed", "ann", BuildStatus::Deployed),
            ("faulty", "repo", BuildStatus::Deployed),
            ("good", "repo", BuildStatus::Deployed),
        ]
        .map(build);
        let baseline = Baseline { commit: "readme".to_owned(), deployed: "faulty".to_owned() };
        let held = |running| held_since(&baseline, running, &builds, "repo");
        assert_eq!([Some("good"), Some("pushed"), None].map(held), [Some("readme"); 3]);
        assert_eq!([Some("faulty"), Some("readme"), Some("interrupted")].map(held), [None; 3]);
    }
}
