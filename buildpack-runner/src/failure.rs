//! Build failures: their kind, message and hint.

use std::io;
use std::net::ToSocketAddrs as _;
use std::path::Path;

use types::stack::{BuildFailure, Layer};

use crate::core::offline::Tail;

macro_rules! codes {
    ($($(#[$doc:meta])* $code:ident = $number:literal, $text:literal;)*) => {
        /// The kind of failure, which is also the exit code of the build job. Meanings never change.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FailureCode {
            $($(#[$doc])* $code = $number,)*
        }

        impl FailureCode {
            /// The code's name in a reply.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(FailureCode::$code => $text,)*
                }
            }

            /// The exit code.
            #[must_use]
            pub const fn exit_code(self) -> u8 {
                match self {
                    $(FailureCode::$code => $number,)*
                }
            }
        }
    };
}

codes! {
    /// The first line or the archive cannot be read: the platform's fault.
    BadRequest = 64, "bad-request";
    /// The source has too many bytes or files.
    SourceTooLarge = 65, "source-too-large";
    /// No buildpack matches the app.
    NoBuildpack = 66, "no-buildpack";
    /// The buildpack that the app names cannot be fetched.
    BuildpackUnavailable = 67, "buildpack-unavailable";
    /// The `bin/detect` of the named buildpack rejected the app.
    DetectFailed = 68, "detect-failed";
    /// A buildpack ended with an error.
    CompileFailed = 69, "compile-failed";
    /// It took too long or printed too much.
    LimitReached = 70, "limit-reached";
    /// The Procfile cannot be read.
    ProcfileInvalid = 71, "procfile-invalid";
    /// The app has no process to serve requests.
    NoWeb = 72, "no-web";
    /// The slug has too many bytes or files.
    SlugTooLarge = 73, "slug-too-large";
    /// A file cannot be read or written.
    Io = 74, "io";
    /// The disk is full.
    DiskFull = 75, "disk-full";
    /// It needs more layers: try again with them.
    WantsLayers = 76, "wants-layers";
    /// The commit refers to external content that cannot be fetched.
    SourceIncomplete = 77, "source-incomplete";
    /// A download failed for lack of DNS or of a route.
    NoNetwork = 78, "no-network";
    /// A file of settings cannot be read.
    SourceInvalid = 80, "source-invalid";
    /// The app asks for a version of its language that does not exist.
    VersionUnavailable = 81, "version-unavailable";
}

/// Why there is no slug.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) code: FailureCode,
    /// The failure and its cause; may have several lines.
    pub(crate) what: String,
    /// The suggested fix; may be empty.
    pub(crate) todo: String,
    pub(crate) wants: Vec<Layer>,
    pub(crate) optional: Vec<Layer>,
}

impl Failure {
    pub(crate) fn new(code: FailureCode, what: impl Into<String>, todo: impl Into<String>) -> Failure {
        Failure { code, what: what.into(), todo: todo.into(), wants: Vec::new(), optional: Vec::new() }
    }

    /// A file that cannot be used.
    pub(crate) fn io(action: &str, path: &Path, error: &io::Error) -> Failure {
        let what = format!("{action} {}: {error}", path.display());
        if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
            return Failure::new(FailureCode::DiskFull, what, "free some disk space on the host, then push again");
        }
        Failure::new(
            FailureCode::Io,
            what,
            "push again; if the error persists, the operator should check the host's disk",
        )
    }

    /// The same failure, blamed on the network if its message or the end of the output shows that.
    pub(crate) fn or_offline(self, mut tail: Tail) -> Failure {
        use FailureCode::{BuildpackUnavailable, CompileFailed, LimitReached, SourceIncomplete};
        if !matches!(self.code, CompileFailed | BuildpackUnavailable | SourceIncomplete | LimitReached) {
            return self;
        }
        self.what.lines().for_each(|line| tail.push(line.as_bytes()));
        // The resolver's own error tells missing DNS from a name that does not exist.
        if let Some(Err(error)) = tail.unresolved().map(|name| (name, 0).to_socket_addrs()) {
            tail.push(error.to_string().as_bytes());
        }
        let Some(sign) = tail.sign() else { return self };
        let what = format!("the build could not reach the network: {sign}\n{}", self.what);
        Failure::new(FailureCode::NoNetwork, what, "")
    }

    pub(crate) fn reply(&self) -> BuildFailure {
        let message = if self.todo.is_empty() { self.what.clone() } else { format!("{}\n{}", self.what, self.todo) };
        BuildFailure {
            code: self.code.as_str().to_owned(),
            message,
            wants: self.wants.clone(),
            optional: self.optional.clone(),
            phases: Vec::new(),
        }
    }
}

/// For `map_err`.
pub(crate) fn at<'a>(action: &'a str, path: &'a Path) -> impl Fn(io::Error) -> Failure + 'a {
    move |error| Failure::io(action, path, &error)
}
