//! The layer table: which crate may use which.

/// Every crate of the workspace with its layer. A crate uses only crates of lower layers.
pub(crate) const LAYERS: &[(&str, u8)] = &[
    ("stdx", 0),
    ("host-types", 0),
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
    ("redis-gate", 1),
    ("os", 2),
    ("rpc", 3),
    ("store-client", 3),
    ("calendar", 3),
    ("host-api", 3),
    ("api", 3),
    ("appspec", 3),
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
    ("data-dir", 4),
    ("logs", 4),
    ("stack", 4),
    ("volumes", 4),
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
    ("types", "host-types"),
    ("http1", "stdx"),
    ("http2", "stdx"),
    ("http2", "http1"),
    ("store-client", "rpc"),
    ("host-api", "rpc"),
    ("host-api", "store-client"),
    ("host-api", "calendar"),
    ("api", "host-api"),
    ("appspec", "api"),
    ("appspec", "calendar"),
    ("api", "rpc"),
    ("api", "store-client"),
    ("rpc-server", "rpc"),
    ("rpc-server", "host-api"),
    ("outbound", "rpc"),
    ("compose", "image"),
    ("dockerfile", "image"),
    ("builder", "image"),
    ("builder", "dockerfile"),
    ("builder", "compose"),
    ("logs", "data-dir"),
    ("volumes", "data-dir"),
    ("hostd", "backup"),
];

/// What the test bed may link: it runs the binary from outside.
pub(crate) const TESTBED_MAY: &[&str] =
    &["types", "stdx", "http1", "testkit", "os", "rpc", "store-client", "api", "appspec", "rpc-server"];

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
pub(crate) const CLIENT_MAY: &[&str] = &[
    "cli",
    "compose",
    "health",
    "image",
    "outbound",
    "appspec",
    "api",
    "host-api",
    "calendar",
    "store-client",
    "rpc",
    "os",
    "http1",
    "types",
    "host-types",
    "stdx",
];

/// The crates of Layer 0 and their libraries. They use only one another, so a change to an app's record rebuilds none of them.
pub(crate) const WITHOUT_APPS: &[&str] = &[
    "consensus",
    "consensus-core",
    "containerd-lite",
    "runtime",
    "image",
    "data-dir",
    "logs",
    "stack",
    "volumes",
    "net",
    "discovery",
    "scheduler",
    "scheduler-core",
    "blobs",
    "pg-appliance-core",
    "bucket",
    "trust",
    "outbound",
    "rpc-server",
    "host-api",
    "calendar",
    "store-client",
    "rpc",
    "os",
    "metrics",
    "http1",
    "http2",
    "host-types",
    "stdx",
];

/// The directories of `controller/src`, lowest first. Each imports only from those before it.
pub(crate) const CONTROLLER_LAYERS: &[&[&str]] =
    &[&["records"], &["changes"], &["operations"], &["endpoints", "loops"]];

/// The source directories in which an import cycle may span at most [`CYCLE_FILES_MAX`] files.
pub(crate) const ACYCLIC: &[&str] = &[
    "cli/src/",
    "hostd/src/",
    "controller/src/",
    "builder/src/",
    "gitd/src/",
    "dashboard/src/",
    "containerd-lite/src/",
    "lib/api/src/",
    "lib/host-api/src/",
];

pub(crate) const CYCLE_FILES_MAX: usize = 5;
