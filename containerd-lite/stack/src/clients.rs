//! The host's package client settings that are passed to builds: only certificates, mirrors and proxies.
//!
//! [`choose`] is pure: it takes file contents and an environment, and returns variables and small files. Only settings
//! that determine *where packages come from* are passed; host paths, hooks and unknown settings are dropped.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use host_types::job::{FileMount, FileSource};

use super::{StackOptions, sources};

/// The path of the CA bundle inside a build.
pub const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Variables that point clients with no other way to the bundle; measured: uv and upstream Node.js need theirs.
const CA_VARIABLES: [&str; 8] = [
    "SSL_CERT_FILE",
    "NODE_EXTRA_CA_CERTS",
    "PIP_CERT",
    "REQUESTS_CA_BUNDLE",
    "CURL_CA_BUNDLE",
    "GIT_SSL_CAINFO",
    "CARGO_HTTP_CAINFO",
    "DENO_CERT",
];

/// Variables that pass from the operator's environment, by their lower-case names.
const PASSED: [&str; 27] = [
    "http_proxy",
    "https_proxy",
    "ftp_proxy",
    "all_proxy",
    "no_proxy",
    "pip_index_url",
    "pip_extra_index_url",
    "pip_trusted_host",
    "pip_default_timeout",
    "pip_retries",
    "uv_index_url",
    "uv_default_index",
    "uv_index",
    "npm_config_registry",
    "npm_config_proxy",
    "npm_config_https_proxy",
    "npm_config_noproxy",
    "npm_config_strict_ssl",
    "yarn_registry",
    "node_mirror",
    "bundle_mirror__all",
    "maven_mirror",
    "goproxy",
    "gosumdb",
    "gonosumdb",
    "goprivate",
    "gonoproxy",
];

/// Variables of the operator's environment that only the daemon reads, to build and update the stack.
const STACK_SETTINGS: [&str; 5] =
    ["DEBIAN_MIRROR", "DEBIAN_SECURITY_MIRROR", "CONDA_MIRROR", "SLIPWAY_REBOOT_FILE", "SLIPWAY_REBOOT_COMMAND"];

/// Whether a variable of the operator's environment configures package sources, so that the daemon needs it.
#[must_use]
pub fn is_client_setting(name: &str) -> bool {
    is_passed(name) || STACK_SETTINGS.contains(&name)
}

fn is_passed(name: &str) -> bool {
    PASSED.contains(&name.to_ascii_lowercase().as_str())
}

/// The host's CA bundle.
#[must_use]
pub fn ca_bundle() -> String {
    fs::read_to_string(host_bundle()).unwrap_or_default()
}

/// The path of that bundle, which differs between distributions.
pub(super) fn host_bundle() -> &'static str {
    rpc::tls::CA_BUNDLES.into_iter().find(|path| Path::new(path).exists()).unwrap_or(CA_BUNDLE)
}

/// Whether CAs were added to the host's bundle, in the way of Debian or of Red Hat.
#[must_use]
pub fn has_local_cas() -> bool {
    let has_entries = |path| fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some());
    ["/usr/local/share/ca-certificates", "/etc/pki/ca-trust/source/anchors"].into_iter().any(has_entries)
}

/// Keys of pip's configuration that pass.
const PIP_KEYS: [&str; 6] = ["index-url", "extra-index-url", "trusted-host", "timeout", "retries", "proxy"];

/// Keys of npm's configuration that pass, besides scopes and passwords of registries.
const NPM_KEYS: [&str; 8] =
    ["registry", "proxy", "https-proxy", "noproxy", "strict-ssl", "always-auth", "fetch-retries", "fetch-timeout"];

/// The host's package client configuration.
#[derive(Clone, Debug, Default)]
pub struct HostClients {
    /// The operator's environment.
    pub env: BTreeMap<String, String>,
    /// pip's configuration files, lowest precedence first.
    pub pip: Vec<String>,
    /// npm's configuration files, lowest precedence first.
    pub npm: Vec<String>,
    /// The file that `go env -w` writes.
    pub go: String,
    /// The apt sources that the stack is built from, in the one-line format.
    pub apt: String,
}

impl HostClients {
    /// Read the system's and the operator's configuration files.
    #[must_use]
    pub fn read(stack: &StackOptions) -> HostClients {
        let home = &stack.operator_home;
        let text = |path: &Path| fs::read_to_string(path).unwrap_or_default();
        let all = |system: &[&str], own: &[&str]| {
            system
                .iter()
                .map(|path| text(Path::new(path)))
                .chain(own.iter().map(|path| text(&home.join(path))))
                .collect()
        };
        HostClients {
            env: stack.operator_env.clone(),
            pip: all(&["/etc/xdg/pip/pip.conf", "/etc/pip.conf"], &[".pip/pip.conf", ".config/pip/pip.conf"]),
            npm: all(&["/usr/etc/npmrc", "/usr/local/etc/npmrc", "/etc/npmrc"], &[".npmrc"]),
            apt: text(&super::apt::dir(stack).join("sources.list")),
            go: text(&home.join(".config/go/env")),
        }
    }
}

/// The package client settings of a build job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BuildClientSettings {
    /// Variables.
    pub env: BTreeMap<String, String>,
    /// Files in its root.
    pub files: Vec<FileMount>,
}

/// Select the host settings that a build receives.
#[must_use]
pub fn choose(host: &HostClients) -> BuildClientSettings {
    let mut env: BTreeMap<String, String> = BTreeMap::new();
    let mut files = vec![FileMount { path: CA_BUNDLE.to_owned(), source: FileSource::CaBundle, private: false }];
    for name in CA_VARIABLES {
        env.insert(name.to_owned(), CA_BUNDLE.to_owned());
    }
    for line in host.go.lines() {
        if let Some((name, value)) = line.split_once('=')
            && name.starts_with("GO")
            && is_passed(name)
        {
            env.insert(name.to_owned(), value.trim().to_owned());
        }
    }
    for (name, value) in &host.env {
        if is_passed(name) && !value.is_empty() {
            env.insert(name.clone(), value.clone());
        }
    }
    let pip = pip_conf(&host.pip);
    if !pip.is_empty() {
        files.push(FileMount { path: "/etc/pip.conf".to_owned(), source: FileSource::Text(pip), private: false });
    }
    let npm = npmrc(&host.npm);
    if !npm.is_empty() {
        files.push(FileMount { path: "/etc/npmrc".to_owned(), source: FileSource::Text(npm), private: false });
        // Debian's npm reads this file by itself, others look below their own prefix.
        env.insert("NPM_CONFIG_GLOBALCONFIG".to_owned(), "/etc/npmrc".to_owned());
    }
    // An address may hold a password; options name files of the host.
    let open = sources::parse_list(&host.apt).into_iter().filter(|source| !source.uri.contains('@'));
    let apt: String =
        open.map(|source| sources::line(&sources::Source { options: BTreeMap::new(), ..source }, None)).collect();
    if !apt.is_empty() {
        files.push(FileMount {
            path: "/etc/apt/sources.list".to_owned(),
            source: FileSource::Text(apt),
            private: false,
        });
    }
    BuildClientSettings { env, files }
}

fn pip_conf(texts: &[String]) -> String {
    let mut chosen: BTreeMap<String, String> = BTreeMap::new();
    for text in texts {
        let mut section = String::new();
        let mut key: Option<String> = None;
        for line in text.lines() {
            let bare = line.trim();
            if bare.is_empty() || bare.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = bare.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                name.trim().clone_into(&mut section);
                key = None;
            } else if line.starts_with([' ', '\t']) {
                // A value goes on in indented lines.
                if let Some(value) = key.as_ref().and_then(|key| chosen.get_mut(key)) {
                    value.push_str("\n    ");
                    value.push_str(bare);
                }
            } else if let Some((name, value)) = bare.split_once(['=', ':']) {
                let name = name.trim().to_ascii_lowercase().replace('_', "-");
                let wanted = matches!(section.as_str(), "global" | "install") && PIP_KEYS.contains(&name.as_str());
                key = wanted.then(|| name.clone());
                if wanted {
                    chosen.insert(name, value.trim().to_owned());
                }
            }
        }
    }
    if chosen.is_empty() {
        return String::new();
    }
    let lines: String = chosen.iter().map(|(name, value)| format!("{name} = {value}\n")).collect();
    format!("[global]\n{lines}")
}

fn npmrc(texts: &[String]) -> String {
    let mut chosen: BTreeMap<String, String> = BTreeMap::new();
    for line in texts.iter().flat_map(|text| text.lines()) {
        let bare = line.trim();
        if bare.starts_with(['#', ';']) {
            continue;
        }
        if let Some((name, value)) = bare.split_once('=') {
            let name = name.trim();
            let scope = name.starts_with('@') && name.ends_with(":registry");
            let password = name.starts_with("//") && name.rsplit_once(':').is_some_and(|(_, key)| is_password(key));
            if NPM_KEYS.contains(&name) || scope || password {
                chosen.insert(name.to_owned(), value.trim().to_owned());
            }
        }
    }
    chosen.iter().map(|(name, value)| format!("{name}={value}\n")).collect()
}

fn is_password(key: &str) -> bool {
    matches!(key, "_authToken" | "_auth" | "_password" | "username" | "email" | "always-auth")
}
