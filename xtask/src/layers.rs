//! The layer table: which crate may use which.

/// Every crate of the workspace with its layer. A crate uses only crates of lower layers.
pub(crate) const LAYERS: &[(&str, u8)] = &[
    ("stdx", 0),
    ("types", 0),
    ("http1", 0),
    ("http2", 0),
    ("metrics", 0),
    ("testkit", 0),
    ("consensus-core", 1),
    ("scheduler-core", 1),
    ("controller-core", 1),
    ("router-core", 1),
    ("pg-appliance-core", 1),
    ("os", 2),
    ("rpc", 3),
    ("store-client", 3),
    ("api", 3),
    ("rpc-server", 3),
    ("outbound", 3),
    ("trust", 3),
    ("bucket", 4),
    ("compose", 4),
    ("dockerfile", 4),
    ("health", 4),
    ("forge", 4),
    ("runtime", 4),
    ("image", 4),
    ("net", 4),
    ("discovery", 4),
    ("builder", 4),
    ("consensus", 5),
    ("containerd-lite", 5),
    ("scheduler", 5),
    ("controller", 5),
    ("router", 5),
    ("acme", 5),
    ("gitd", 5),
    ("blobs", 5),
    ("buildpack-runner", 5),
    ("pg-appliance", 5),
    ("cli", 5),
    ("dashboard", 5),
    ("backup", 6),
    ("hostd", 6),
    ("slipway", 7),
    ("testbed", 7),
    ("xtask", 7),
];

/// Permitted dependencies within a layer.
pub(crate) const WITHIN: &[(&str, &str)] = &[
    ("testkit", "stdx"),
    ("types", "stdx"),
    ("http1", "stdx"),
    ("http2", "stdx"),
    ("http2", "http1"),
    ("store-client", "rpc"),
    ("api", "rpc"),
    ("api", "store-client"),
    ("rpc-server", "rpc"),
    ("rpc-server", "store-client"),
    ("rpc-server", "api"),
    ("outbound", "rpc"),
    ("compose", "image"),
    ("dockerfile", "image"),
    ("builder", "image"),
    ("builder", "dockerfile"),
    ("builder", "compose"),
    ("hostd", "backup"),
];

/// What the test bed may link: it runs the binary from outside.
pub(crate) const TESTBED_MAY: &[&str] =
    &["types", "stdx", "http1", "testkit", "os", "rpc", "store-client", "api", "rpc-server"];

/// External crates that only some crates may use, because they bring a runtime or an interface of their own.
pub(crate) const FENCED: &[(&str, &[&str])] = &[
    ("tokio", &["net"]),
    ("rtnetlink", &["net"]),
    ("cgroups-rs", &["runtime"]),
    ("ureq", &["outbound"]),
    ("anyhow", &["slipway", "cli", "hostd", "xtask", "testbed"]),
    ("clap", &["slipway", "cli", "testbed"]),
];

/// The crates that the client-only binary links.
pub(crate) const CLIENT_MAY: &[&str] =
    &["cli", "compose", "health", "image", "outbound", "api", "store-client", "rpc", "os", "http1", "types", "stdx"];

/// The directories of `controller/src`, lowest first. Each imports only from those before it.
pub(crate) const CONTROLLER_LAYERS: &[&[&str]] = &[&["records"], &["operations"], &["endpoints", "loops"]];

/// The source directories in which an import cycle may span at most [`CYCLE_FILES_MAX`] files.
pub(crate) const ACYCLIC: &[&str] =
    &["cli/src/", "hostd/src/", "controller/src/", "builder/src/", "gitd/src/", "dashboard/src/"];

pub(crate) const CYCLE_FILES_MAX: usize = 5;
