//! Every key of the Compose specification, with the form of its value and its treatment.

use super::Class::{self, ByValue, Honoured, Ignored, InUse, Refused};
use super::Key;
use super::Shape::{self, Either, Flag, List, Named, Null, Number, Object, Opaque, Pairs, Text};

const TEXTS: Shape = List(&Text);
const TEXT_OR_TEXTS: Shape = Either(&Text, &TEXTS);
const COMMAND: Shape = Either(&TEXT_OR_TEXTS, &Null);
const FILE_REFERENCES: Shape = List(&Either(&Text, &Object(FILE_REFERENCE)));
const EXTERNAL: Shape = Either(&Flag, &Object(&[Key("name", Text, Honoured)]));

const LABELS: Class = Ignored("no program on the platform reads labels");
const DEVICES: Class = Refused("jobs have no access to the host's devices");
const PLACEMENT: Class = Ignored("the scheduler chooses hosts and CPUs");
const RESERVATION: Class = Ignored("the scheduler places jobs by their limits");
const SWAP_AND_OOM: Class = Ignored("the platform controls swap and the OOM killer");
const CPU_TUNING: Class = Ignored("only `cpus`, `cpu_quota` and `cpu_period` limit the CPU");
const ROLLOUT: Class = Ignored("the app's deployment strategy replaces jobs");
const RESOLVER: Class = Ignored("jobs use the cluster's resolver");
const ADDRESSES: Class = Ignored("the platform configures the network of each job");
const FIXED_ADDRESS: Class = Refused("the address of a job changes, so other services must use its name");
const TERMINAL: Class = Ignored("services run without a terminal and without input");
const HOOK: Class = Refused("hooks are not run; use the entry point, or a service that others wait for");
const WINDOWS: Class = Ignored("it applies to Windows containers only");
const BUILD_CACHE: Class = Ignored("each app has its own layer cache in the cluster");
const BUILD_OUTPUT: Class = Ignored("the image is stored in the cluster, without tags or attestations");
const BUILD_PRIVILEGES: Class = Refused("builds run without privileges on the host");
const BUILD_LIMITS: Class = Ignored("builds run with the limits of the cluster's settings");
const SECRET_STORE: Class = Refused("the content must come from `file`, `environment` or, for a config, `content`");
const MOUNT_TUNING: Class = Ignored("the platform chooses the options of mounts");

pub(crate) const ROOT: &[Key] = &[
    Key("version", Text, Ignored("the key is obsolete")),
    Key("name", Text, Honoured),
    Key("include", INCLUDE, Honoured),
    Key("services", Named(&Object(SERVICE)), InUse),
    Key("networks", Named(&Either(&Object(NETWORK), &Null)), InUse),
    Key("volumes", Named(&Either(&Object(VOLUME), &Null)), InUse),
    Key("secrets", Named(&Object(SECRET)), InUse),
    Key("configs", Named(&Object(CONFIG)), InUse),
    Key("models", Opaque, Ignored("the platform does not run models")),
    Key("x-slipway", Opaque, Honoured),
];

pub(super) const INCLUDE: Shape = List(&Either(
    &Text,
    &Object(&[
        Key("path", TEXT_OR_TEXTS, Honoured),
        Key("env_file", TEXT_OR_TEXTS, Honoured),
        Key("project_directory", Text, Honoured),
    ]),
));

pub(super) const EXTENDS: Shape =
    Either(&Text, &Object(&[Key("service", Text, Honoured), Key("file", Text, Honoured)]));

pub(crate) const SERVICE: &[Key] = &[
    Key("annotations", Opaque, LABELS),
    Key("attach", Flag, Ignored("the logs of all services are collected")),
    Key("blkio_config", Opaque, Ignored("the rate of disk access is not limited")),
    Key("build", Either(&Text, &Object(BUILD)), Honoured),
    Key("cap_add", TEXTS, ByValue(added_capability)),
    Key("cap_drop", TEXTS, Ignored("a job has Docker's default capabilities, within its own user namespace")),
    Key("cgroup", Text, ByValue(namespace)),
    Key("cgroup_parent", Text, Ignored("the platform manages the cgroups of jobs")),
    Key("command", COMMAND, Honoured),
    Key("configs", FILE_REFERENCES, Honoured),
    Key("container_name", Text, Honoured),
    Key("cpu_count", Number, WINDOWS),
    Key("cpu_percent", Number, WINDOWS),
    Key("cpu_period", Number, Honoured),
    Key("cpu_quota", Number, Honoured),
    Key("cpu_rt_period", Number, CPU_TUNING),
    Key("cpu_rt_runtime", Number, CPU_TUNING),
    Key("cpu_shares", Number, CPU_TUNING),
    Key("cpus", Number, Honoured),
    Key("cpuset", Text, PLACEMENT),
    Key("credential_spec", Opaque, WINDOWS),
    Key("depends_on", Either(&Named(&Object(DEPENDENCY)), &TEXTS), Honoured),
    Key("deploy", Either(&Object(DEPLOY), &Null), Honoured),
    Key("develop", Opaque, Ignored("files are not watched; deploy again after a change")),
    Key("device_cgroup_rules", Opaque, DEVICES),
    Key("devices", Opaque, DEVICES),
    Key("dns", TEXT_OR_TEXTS, RESOLVER),
    Key("dns_opt", TEXTS, RESOLVER),
    Key("dns_search", TEXT_OR_TEXTS, RESOLVER),
    Key("domainname", Text, RESOLVER),
    Key("entrypoint", COMMAND, Honoured),
    Key("env_file", Either(&Text, &List(&Either(&Text, &Object(ENV_FILE)))), Honoured),
    Key("environment", Pairs, Honoured),
    Key("expose", List(&Number), Honoured),
    Key("extends", EXTENDS, Honoured),
    Key("external_links", TEXTS, Refused("services can resolve only the services of their own project")),
    Key("extra_hosts", Opaque, ByValue(extra_host)),
    Key("gpus", Opaque, DEVICES),
    Key("group_add", List(&Number), Ignored("the user has the groups that the image gives it")),
    Key("healthcheck", Object(HEALTHCHECK), Honoured),
    Key("hostname", Text, Honoured),
    Key("image", Text, Honoured),
    Key("init", Flag, Honoured),
    Key("ipc", Text, ByValue(namespace)),
    Key("isolation", Text, WINDOWS),
    Key("label_file", TEXT_OR_TEXTS, LABELS),
    Key("labels", Opaque, LABELS),
    Key("links", TEXTS, Honoured),
    Key("logging", Opaque, Ignored("the platform collects and rotates the logs")),
    Key("mac_address", Text, ADDRESSES),
    Key("mem_limit", Number, Honoured),
    Key("mem_reservation", Number, RESERVATION),
    Key("mem_swappiness", Number, SWAP_AND_OOM),
    Key("memswap_limit", Number, SWAP_AND_OOM),
    Key("models", Opaque, Refused("the platform does not run models")),
    Key("network_mode", Text, ByValue(network_mode)),
    Key("networks", Either(&Named(&Either(&Object(ATTACHMENT), &Null)), &TEXTS), Honoured),
    Key("oom_kill_disable", Flag, SWAP_AND_OOM),
    Key("oom_score_adj", Number, SWAP_AND_OOM),
    Key("pid", Either(&Text, &Null), ByValue(namespace)),
    Key("pids_limit", Number, Honoured),
    Key("platform", Text, Honoured),
    Key("ports", List(&Either(&Number, &Object(PORT))), Honoured),
    Key("post_start", Opaque, HOOK),
    Key("pre_start", Opaque, HOOK),
    Key("pre_stop", Opaque, HOOK),
    Key("privileged", Flag, Refused("jobs run without privileges on the host")),
    Key("profiles", TEXTS, Honoured),
    Key("provider", Opaque, Refused("the platform does not run Docker's plugins")),
    Key("pull_policy", Text, Honoured),
    Key("pull_refresh_after", Text, Ignored("images are pulled only during a deployment")),
    Key("read_only", Flag, Ignored("a job can write to its root file system, and the changes end with the job")),
    Key("restart", Text, Honoured),
    Key("runtime", Text, ByValue(runtime)),
    Key("scale", Number, Honoured),
    Key("secrets", FILE_REFERENCES, Honoured),
    Key("security_opt", TEXTS, ByValue(security_option)),
    Key("shm_size", Number, Honoured),
    Key("stdin_open", Flag, TERMINAL),
    Key("stop_grace_period", Text, Honoured),
    Key("stop_signal", Text, Honoured),
    Key("storage_opt", Opaque, Ignored("the platform limits the root file system")),
    Key("sysctls", Opaque, Ignored("jobs cannot change kernel parameters")),
    Key("tmpfs", TEXT_OR_TEXTS, Honoured),
    Key("tty", Flag, TERMINAL),
    Key("ulimits", Named(&Either(&Number, &Object(ULIMIT))), Honoured),
    Key("use_api_socket", Flag, Refused("there is no Docker daemon")),
    Key("user", Text, Honoured),
    Key("userns_mode", Text, ByValue(namespace)),
    Key("uts", Text, ByValue(namespace)),
    Key("volumes", List(&Either(&Text, &Object(MOUNT))), InUse),
    Key("volumes_from", TEXTS, Refused("each service must list its named volumes under `volumes`")),
    Key("working_dir", Text, Honoured),
];

const BUILD: &[Key] = &[
    Key("additional_contexts", Opaque, Refused("a build has one context")),
    Key("args", Pairs, Honoured),
    Key("cache_from", TEXTS, BUILD_CACHE),
    Key("cache_to", TEXTS, BUILD_CACHE),
    Key("context", Text, ByValue(build_context)),
    Key("dockerfile", Text, Honoured),
    Key("dockerfile_inline", Text, Honoured),
    Key("entitlements", TEXTS, BUILD_PRIVILEGES),
    Key("extra_hosts", Opaque, ByValue(extra_host)),
    Key("isolation", Text, WINDOWS),
    Key("labels", Opaque, LABELS),
    Key("network", Text, ByValue(build_network)),
    Key("no_cache", Flag, Honoured),
    Key("no_cache_filter", TEXT_OR_TEXTS, Ignored("the layer cache is used for all stages or for none")),
    Key("platforms", TEXTS, Ignored("the image is built for the cluster's architecture")),
    Key("privileged", Flag, BUILD_PRIVILEGES),
    Key("provenance", Opaque, BUILD_OUTPUT),
    Key("pull", Flag, Ignored("each build resolves its base images in the same way")),
    Key("sbom", Opaque, BUILD_OUTPUT),
    Key("secrets", FILE_REFERENCES, Honoured),
    Key("shm_size", Number, BUILD_LIMITS),
    Key("ssh", Opaque, Refused("builds cannot reach an SSH agent; pass a key as a build secret")),
    Key("tags", TEXTS, BUILD_OUTPUT),
    Key("target", Text, Honoured),
    Key("ulimits", Opaque, BUILD_LIMITS),
];

const DEPLOY: &[Key] = &[
    Key("endpoint_mode", Text, Ignored("a service's name resolves to the addresses of its jobs")),
    Key("labels", Opaque, LABELS),
    Key("mode", Text, ByValue(deploy_mode)),
    Key("placement", Opaque, PLACEMENT),
    Key("replicas", Number, Honoured),
    Key("resources", Object(RESOURCES), Honoured),
    Key("restart_policy", Object(RESTART_POLICY), Honoured),
    Key("rollback_config", Opaque, ROLLOUT),
    Key("update_config", Opaque, ROLLOUT),
];

const RESOURCES: &[Key] =
    &[Key("limits", Object(LIMITS), Honoured), Key("reservations", Object(RESERVATIONS), Honoured)];

const LIMITS: &[Key] = &[Key("cpus", Number, Honoured), Key("memory", Text, Honoured), Key("pids", Number, Honoured)];

const RESERVATIONS: &[Key] = &[
    Key("cpus", Number, RESERVATION),
    Key("devices", Opaque, DEVICES),
    Key("generic_resources", Opaque, DEVICES),
    Key("memory", Text, RESERVATION),
];

const BACKOFF: Class = Ignored("a failed job is restarted with growing delays, without a limit");

const RESTART_POLICY: &[Key] = &[
    Key("condition", Text, Honoured),
    Key("delay", Text, BACKOFF),
    Key("max_attempts", Number, BACKOFF),
    Key("window", Text, BACKOFF),
];

const DEPENDENCY: &[Key] =
    &[Key("condition", Text, Honoured), Key("required", Flag, Honoured), Key("restart", Flag, Honoured)];

const ENV_FILE: &[Key] = &[Key("format", Text, Honoured), Key("path", Text, Honoured), Key("required", Flag, Honoured)];

const HEALTHCHECK: &[Key] = &[
    Key("disable", Flag, Honoured),
    Key("interval", Text, Honoured),
    Key("retries", Number, Honoured),
    Key("start_interval", Text, Ignored("the platform chooses the interval while a job starts")),
    Key("start_period", Text, Honoured),
    Key("test", TEXT_OR_TEXTS, Honoured),
    Key("timeout", Text, Honoured),
];

const ULIMIT: &[Key] = &[Key("hard", Number, Honoured), Key("soft", Number, Honoured)];

const PORT: &[Key] = &[
    Key("app_protocol", Text, Honoured),
    Key("host_ip", Text, Honoured),
    Key("mode", Text, ByValue(port_mode)),
    Key("name", Text, Ignored("ports have no names")),
    Key("protocol", Text, Honoured),
    Key("published", Number, Honoured),
    Key("target", Number, Honoured),
];

const ATTACHMENT: &[Key] = &[
    Key("aliases", TEXTS, Honoured),
    Key("driver_opts", Opaque, ADDRESSES),
    Key("gw_priority", Number, ADDRESSES),
    Key("interface_name", Text, ADDRESSES),
    Key("ipv4_address", Text, FIXED_ADDRESS),
    Key("ipv6_address", Text, FIXED_ADDRESS),
    Key("link_local_ips", TEXTS, FIXED_ADDRESS),
    Key("mac_address", Text, ADDRESSES),
    Key("priority", Number, ADDRESSES),
];

const FILE_REFERENCE: &[Key] = &[
    Key("gid", Text, Honoured),
    Key("mode", Number, Honoured),
    Key("source", Text, Honoured),
    Key("target", Text, Honoured),
    Key("uid", Text, Honoured),
];

/// `decode::mounts` also refuses the types `cluster`, `image` and `npipe`, and binds of paths outside the project.
pub(crate) const MOUNT: &[Key] = &[
    Key("bind", Object(BIND_OPTIONS), Honoured),
    Key("consistency", Text, MOUNT_TUNING),
    Key("image", Opaque, Refused("only volumes, files of the project and tmpfs can be mounted")),
    Key("read_only", Flag, Honoured),
    Key("source", Text, Honoured),
    Key("target", Text, Honoured),
    Key("tmpfs", Object(&[Key("mode", Number, Honoured), Key("size", Number, Honoured)]), Honoured),
    Key("type", Text, Honoured),
    Key("volume", Object(VOLUME_OPTIONS), Honoured),
];

const BIND_OPTIONS: &[Key] = &[
    Key("create_host_path", Flag, Honoured),
    Key("propagation", Text, MOUNT_TUNING),
    Key("recursive", Text, MOUNT_TUNING),
    Key("selinux", Text, MOUNT_TUNING),
];

const VOLUME_OPTIONS: &[Key] = &[
    Key("labels", Opaque, LABELS),
    Key("nocopy", Flag, Honoured),
    // A missing directory is created, where Docker would refuse the mount.
    Key("subpath", Text, Honoured),
];

pub(crate) const NETWORK: &[Key] = &[
    Key("attachable", Flag, Ignored("only the services of the project join its networks")),
    Key("driver", Text, ByValue(network_driver)),
    Key("driver_opts", Opaque, ADDRESSES),
    Key("enable_ipv4", Flag, ByValue(ipv4)),
    Key("enable_ipv6", Flag, Ignored("jobs have IPv4 addresses only")),
    Key("external", EXTERNAL, Ignored("only the services of the project join its networks")),
    Key("internal", Flag, Ignored("services on this network can still connect to the internet")),
    Key("ipam", Opaque, ADDRESSES),
    Key("labels", Opaque, LABELS),
    Key("name", Text, Honoured),
];

pub(crate) const VOLUME: &[Key] = &[
    Key("driver", Text, ByValue(volume_driver)),
    Key("driver_opts", Opaque, Refused("a volume is a directory that the platform creates on a host's disk")),
    Key("external", EXTERNAL, Honoured),
    Key("labels", Opaque, LABELS),
    Key("name", Text, Honoured),
    Key("x-slipway", Opaque, Honoured),
];

pub(crate) const SECRET: &[Key] = &[
    Key("driver", Text, SECRET_STORE),
    Key("driver_opts", Opaque, SECRET_STORE),
    Key("environment", Text, Honoured),
    Key("external", EXTERNAL, SECRET_STORE),
    Key("file", Text, Honoured),
    Key("labels", Opaque, LABELS),
    Key("name", Text, Honoured),
    Key("template_driver", Text, Refused("templates are not expanded")),
];

pub(crate) const CONFIG: &[Key] = &[
    Key("content", Text, Honoured),
    Key("environment", Text, Honoured),
    Key("external", EXTERNAL, SECRET_STORE),
    Key("file", Text, Honoured),
    Key("labels", Opaque, LABELS),
    Key("name", Text, Honoured),
    Key("template_driver", Text, Refused("templates are not expanded")),
];

fn added_capability(name: &str) -> Class {
    match name.to_ascii_uppercase().trim_start_matches("CAP_") {
        "AUDIT_WRITE" | "CHOWN" | "DAC_OVERRIDE" | "FOWNER" | "FSETID" | "KILL" | "MKNOD" | "NET_BIND_SERVICE"
        | "NET_RAW" | "SETFCAP" | "SETGID" | "SETPCAP" | "SETUID" | "SYS_CHROOT" => Honoured,
        _ => Refused("a job has only Docker's default capabilities"),
    }
}

fn namespace(mode: &str) -> Class {
    match mode {
        "" | "private" | "shareable" | "none" => Honoured,
        "host" => Refused("jobs cannot share a namespace with the host"),
        _ => Refused("each job has its own namespaces"),
    }
}

fn network_mode(mode: &str) -> Class {
    match mode {
        "" | "bridge" | "default" => Honoured,
        "host" => Refused("jobs cannot use the host network; list the service's ports under `ports`"),
        _ => Refused("each job has its own address on the project's network"),
    }
}

fn security_option(option: &str) -> Class {
    match option.split_once([':', '=']).unwrap_or((option, "true")) {
        ("no-new-privileges", "true") | ("seccomp", "builtin") => Honoured,
        ("no-new-privileges", _) => Refused("a job never gains privileges"),
        ("apparmor" | "label", _) => Ignored("jobs cannot choose an AppArmor profile or an SELinux label"),
        _ => Refused("the system call filter and the masked paths of a job cannot be changed"),
    }
}

fn extra_host(entry: &str) -> Class {
    if entry.ends_with("host-gateway") {
        Ignored("jobs cannot connect to the host")
    } else {
        Refused("entries cannot be added to /etc/hosts; use the address, or a name in DNS")
    }
}

fn runtime(name: &str) -> Class {
    if matches!(name, "" | "runc" | "crun") { Honoured } else { Refused("the platform has one container runtime") }
}

fn build_context(context: &str) -> Class {
    if crate::reader::is_remote(context) { Refused("the context must be a local directory") } else { Honoured }
}

fn build_network(name: &str) -> Class {
    match name {
        "" | "default" => Honoured,
        "host" => Refused("builds cannot use the host network"),
        _ => Ignored("all builds have the same network policy"),
    }
}

fn deploy_mode(mode: &str) -> Class {
    if matches!(mode, "" | "replicated") {
        Honoured
    } else {
        Ignored("the service runs the number of jobs in `replicas`")
    }
}

fn port_mode(mode: &str) -> Class {
    if matches!(mode, "" | "ingress") { Honoured } else { Ignored("the router forwards all published ports") }
}

fn network_driver(driver: &str) -> Class {
    match driver {
        "" | "bridge" | "overlay" => Honoured,
        _ => Refused("each job has its own address on the project's network"),
    }
}

fn ipv4(enabled: &str) -> Class {
    if enabled == "true" { Honoured } else { Ignored("jobs have IPv4 addresses only") }
}

fn volume_driver(driver: &str) -> Class {
    if matches!(driver, "" | "local") { Honoured } else { Refused("the platform does not run Docker's plugins") }
}
