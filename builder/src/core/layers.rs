//! The retry loop over stack layers, and the validation of a build job's reply.
//!
//! A job that lacks a layer fails with the list of layers that it needs, and the next job runs on them.

use types::app::Artifact;
use types::stack::{BuildFailure, BuildRequest, Built, Deployed, Layer, META_CONTENTS, SLUG_LAYERS_MAX};
use types::{ApiError, Code, Digest, Fault};

use crate::limits::{BUILD_MEMORY_BYTES_MAX, BUILD_MEMORY_BYTES_MIN, STACK_LAYERS_MAX};

/// The memory limit of a build job on a host with this much memory.
pub(crate) fn build_memory_bytes(host_bytes: u64) -> u64 {
    (host_bytes / 3).clamp(BUILD_MEMORY_BYTES_MIN, BUILD_MEMORY_BYTES_MAX)
}

/// Whether a failed job that requested these layers is retried on them.
pub(crate) fn is_retried(requested: &[Layer]) -> bool {
    (1..=STACK_LAYERS_MAX).contains(&requested.len())
}

/// Handles a requested layer that cannot be created. The next job goes without it if it is optional. Returns the warning.
pub(crate) fn go_without(
    layer: Layer,
    error: ApiError,
    failure: &BuildFailure,
    request: &mut BuildRequest,
) -> Result<String, ApiError> {
    let is_of_layer = matches!(
        error.fault(),
        Fault::VersionUnavailable | Fault::PackageUnavailable | Fault::LayerFailed | Fault::NoNetwork
    );
    if !is_of_layer || !failure.optional.contains(&layer) || request.unavailable.contains(&layer) {
        return fall_back(error, &failure.message, &mut request.deployed);
    }
    request.unavailable.push(layer);
    Ok(format!("{}\ncontinuing with only the packages and versions that the app requests", error.message))
}

/// An app that was deployed while version requests were ignored continues without the version or package, once for each.
fn fall_back(error: ApiError, sources: &str, deployed: &mut Deployed) -> Result<String, ApiError> {
    let lacks = match error.fault() {
        Fault::VersionUnavailable => &mut deployed.lacks_version,
        Fault::PackageUnavailable => &mut deployed.lacks_package,
        _ => return Err(error),
    };
    if !deployed.ignored_versions || std::mem::replace(lacks, true) {
        return Err(ApiError { message: with_source(&error.message, sources), ..error });
    }
    Ok(error.message)
}

/// Appends the files or settings that requested the items in an error. `sources` has a line `SUBJECT: SOURCE` per request.
fn with_source(error: &str, sources: &str) -> String {
    let words = |text: &str| format!(" {} ", text.replace([',', ';', '\n'], " "));
    let is_named = |(subject, _): &(&str, &str)| words(error).contains(&words(subject));
    let named = sources.lines().filter_map(|line| line.split_once(": ")).filter(is_named);
    [error].into_iter().chain(named.map(|(_, source)| source)).collect::<Vec<_>>().join("\n")
}

/// The layers of a slug, each with the content hash that its build reported. A build omits the layers that it finds here.
pub(crate) fn reusable(slug: &Artifact) -> Vec<(String, Digest)> {
    let contents = slug.meta.get(META_CONTENTS).into_iter().flat_map(|contents| contents.split(','));
    contents.map(str::to_owned).zip(slug.own_layers().iter().cloned()).collect()
}

/// Checks the layer counts and digests in a successful job's reply.
pub(crate) fn validate(built: &Built) -> Result<(), ApiError> {
    if !(1..=SLUG_LAYERS_MAX).contains(&built.layers.len())
        || built.layers_run.len().max(built.runtimes.len()) > STACK_LAYERS_MAX
        || built.layers.iter().any(|layer| Digest::parse(&layer.content).is_err())
    {
        return Err(ApiError::new(Code::BuildFailed, "the build's reply has no valid layers"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use types::stack::LayerName;

    use super::*;

    #[test]
    fn build_leaves_memory_for_apps_on_a_small_host() {
        for (host, build) in [(600 << 20, 256 << 20), (960 << 20, 320 << 20), (6 << 30, 2 << 30), (64 << 30, 4 << 30)] {
            assert_eq!(build_memory_bytes(host), build);
        }
    }

    #[test]
    fn failure_is_retried_only_with_a_bounded_list_of_layers() {
        let retried = [0, 1, 16, 17].map(|count| is_retried(&vec![LayerName::Run.into(); count]));
        assert_eq!(retried, [false, true, true, false]);
    }

    #[test]
    fn only_an_app_with_ignored_versions_falls_back_and_only_once() {
        let missing = || Fault::VersionUnavailable.error("no Python 3.99");
        assert!(fall_back(missing(), "", &mut Deployed::default()).is_err());
        let mut deployed = Deployed { ignored_versions: true, ..Deployed::default() };
        assert_eq!(fall_back(missing(), "", &mut deployed).unwrap(), "no Python 3.99");
        assert!(deployed.lacks_version && !deployed.lacks_package);
        assert!(fall_back(missing(), "", &mut deployed).is_err());
        assert!(fall_back(Fault::NoNetwork.error("offline"), "", &mut deployed).is_err());
    }

    #[test]
    fn build_goes_without_an_optional_layer_once() {
        let layer = Layer::parse("run:gettext").unwrap();
        let wants = vec![layer.clone()];
        let failure = BuildFailure {
            code: String::new(),
            message: String::new(),
            optional: wants.clone(),
            wants,
            phases: Vec::new(),
        };
        let mut request = BuildRequest::default();
        let mut goes_on =
            |layer: &Layer, fault: Fault| go_without(layer.clone(), fault.error("x"), &failure, &mut request).is_ok();
        assert!(!goes_on(&LayerName::Run.into(), Fault::NoNetwork) && !goes_on(&layer, Fault::DiskFull));
        assert!(goes_on(&layer, Fault::NoNetwork) && !goes_on(&layer, Fault::NoNetwork));
    }

    #[test]
    fn only_the_request_that_failed_is_named() {
        let sources = "Node.js 26: the default\nPython 3.99: runtime.txt requires 3.99\nzip: Aptfile, line 1\nzipp: Aptfile, line 2";
        let error = "Python 3.99 is not available; these are: 3.14";
        assert_eq!(with_source(error, sources), format!("{error}\nruntime.txt requires 3.99"));
        assert_eq!(with_source("no package called zipp", sources), "no package called zipp\nAptfile, line 2");
    }
}
