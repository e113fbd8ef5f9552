//! All limits, each with its reason.

/// Size of a Dockerfile or an ignore file. Generated ones with long here-documents have some hundred kilobytes.
pub const TEXT_BYTES_MAX: usize = 1 << 20;

/// Instructions of a build, including the triggers of its base images.
pub(crate) const INSTRUCTIONS_MAX: usize = 2_000;

/// Stages of a Dockerfile. Each reference to another stage needs some of the planner's stack.
pub(crate) const STAGES_MAX: usize = 100;

/// Images that one build reads. Each may have to be pulled.
pub(crate) const IMAGES_MAX: usize = 32;

/// Length of an expanded word: the kernel's limit for a variable. A few lines can otherwise double a value without end.
pub(crate) const WORD_BYTES_MAX: usize = 128 << 10;

/// Memory of the configuration and the arguments of a stage.
pub(crate) const VARIABLES_BYTES_MAX: usize = 512 << 10;

/// Size of a whole plan, in which each `RUN` has its own copy of the variables.
pub(crate) const PLAN_BYTES_MAX: usize = 16 << 20;

/// Depth of `${A:-${B:-...}}`.
pub(crate) const NESTING_MAX: usize = 16;

/// Length of a value to which `${NAME#pattern}` and the like are applied. Some try each position.
pub(crate) const MATCHED_BYTES_MAX: usize = 2 << 10;

/// Length of such a pattern.
pub(crate) const WILDCARD_BYTES_MAX: usize = 256;

/// Bytes of all values that a build's variables expand to. A pattern counts as [`WILDCARD_COST_BYTES`].
pub(crate) const EXPANDED_BYTES_MAX: usize = 32 << 20;
pub(crate) const WILDCARD_COST_BYTES: usize = 32 << 10;

/// Length of a pattern for paths: that of a path.
pub(crate) const PATTERN_BYTES_MAX: usize = 4 << 10;

/// Patterns of an ignore file, and the size of their automaton.
pub(crate) const PATTERNS_MAX: usize = 5_000;
pub(crate) const AUTOMATON_BYTES_MAX: usize = 8 << 20;

/// Sources of one `COPY` or `ADD`. Each may have to be compared with every file.
pub(crate) const SOURCES_MAX: usize = 200;

/// Memory for the paths that one `COPY` or `ADD` selects, and the bytes of the paths that it may look at. Links and wildcards
/// can multiply a small tree. Each path counts as [`PATH_COST_BYTES`] more than its length.
pub(crate) const SELECTED_BYTES_MAX: usize = 128 << 20;
pub(crate) const VISITED_BYTES_MAX: usize = 1 << 30;
pub(crate) const PATH_COST_BYTES: usize = 64;

/// Output of one command, as of a buildpack.
pub(crate) const OUTPUT_BYTES_MAX: u64 = 64 << 20;

/// Links in one path, as in Linux.
pub(crate) const LINKS_MAX: usize = 40;

/// Declared volumes and exposed ports of an image.
pub(crate) const VOLUMES_MAX: usize = 64;
pub(crate) const PORTS_MAX: usize = 64;

/// Redirects of a download.
pub(crate) const REDIRECTS_MAX: usize = 10;

/// Size of `/etc/passwd` and `/etc/group`.
pub(crate) const ACCOUNTS_BYTES_MAX: u64 = 1 << 20;

/// Mounts of one `RUN`. The builder adds a few of its own.
pub(crate) const MOUNTS_MAX: usize = types::step::MOUNTS_MAX - 4;

/// The highest user or group id that a job has.
pub(crate) const ID_MAX: u32 = 65_535;
