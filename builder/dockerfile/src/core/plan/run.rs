//! Plans `RUN` and its mounts.

use std::collections::BTreeMap;

use types::process::normal_path;
use types::step::{StepNetwork, StepSource};

use super::stage::State;
use super::{Action, Failure, Mount, MountContent, Origin, Planner};
use crate::core::flags::{self, Flags};
use crate::core::instruction::Command;
use crate::limits::{ID_MAX, MOUNTS_MAX};
use crate::request::{Run, Secret};

/// The options of one `--mount`, by their main names. Each is removed when it is read.
struct MountOptions(BTreeMap<String, Option<String>>);

impl MountOptions {
    fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name).flatten().filter(|value| !value.is_empty())
    }

    fn switch(&mut self, name: &str) -> Result<Option<bool>, String> {
        self.0.remove(name).map(|value| flags::switch(name, value.as_deref())).transpose()
    }

    fn id(&mut self, name: &str) -> Result<u32, String> {
        let parse = |text: String| {
            text.parse().ok().filter(|id| *id <= ID_MAX).ok_or(format!("{name}={text} is not a number up to {ID_MAX}"))
        };
        self.text(name).map_or(Ok(0), parse)
    }

    fn mode(&mut self, default: u32) -> Result<u32, String> {
        let parse = |text: String| {
            u32::from_str_radix(&text, 8).ok().filter(|mode| *mode <= 0o7777).ok_or(format!("mode={text} is not octal"))
        };
        self.text("mode").map_or(Ok(default), parse)
    }

    /// Refuses the options that were not read.
    fn finish(self, kind: &str) -> Result<(), String> {
        self.0.keys().next().map_or(Ok(()), |name| Err(format!("a {kind} mount does not support the option {name}")))
    }
}

impl Planner<'_> {
    pub(super) fn run(&mut self, state: &State, flags: &Flags, command: &Command) -> Result<Action, Failure> {
        let refusal = |flag: &str| Err(format!("{flag} is not supported: a build is isolated from its host").into());
        if flags.has("device") {
            return refusal("--device");
        }
        if let Some(security) = flags.value("security")?.filter(|security| *security != "sandbox") {
            return refusal(&format!("--security={security}"));
        }
        let network = match flags.value("network")? {
            None | Some("default") => StepNetwork::Bridge,
            Some("none") => StepNetwork::Loopback,
            Some(other) => return refusal(&format!("--network={other}")),
        };
        let mut run = Run {
            args: state.args(command),
            script: if let Command::Script(text) = command { Some(text.clone()) } else { None },
            env: state.variables.clone(),
            directory: state.absolute(""),
            user: state.config.user.clone(),
            secrets: Vec::new(),
        };
        if run.args.iter().chain(run.env.values()).any(|text| text.contains('\0')) {
            return Err("the command or a variable has a NUL character".into());
        }
        if flags.values("mount").count() > MOUNTS_MAX {
            return Err(format!("RUN has more than {MOUNTS_MAX} mounts").into());
        }
        let mut mounts = Vec::new();
        for text in flags.values("mount") {
            let mut options = self.mount_options(state, text?)?;
            let kind = options.text("type").unwrap_or_else(|| "bind".to_owned()).to_ascii_lowercase();
            match kind.as_str() {
                "secret" => run.secrets.push(secret(state, &mut options)?),
                // Docker too runs the command without an agent, unless it is required.
                "ssh" if options.switch("required")? != Some(true) => continue,
                "ssh" => return Err("an ssh mount is not supported: mount a deploy key as a secret".into()),
                _ => mounts.push(self.mount(state, &kind, &mut options)?),
            }
            options.finish(&kind)?;
        }
        // A mount may lie inside another.
        mounts.sort_by_key(|mount| mount.path.matches('/').count());
        Ok(Action::Run { run, mounts, network })
    }

    fn mount_options(&self, state: &State, text: &str) -> Result<MountOptions, String> {
        let mut options = BTreeMap::new();
        for field in text.split(',').filter(|field| !field.is_empty()) {
            let (name, value) = field.split_once('=').map_or((field, None), |(name, value)| (name, Some(value)));
            let name = match name.to_ascii_lowercase().as_str() {
                "dst" | "destination" => "target".to_owned(),
                "src" => "source".to_owned(),
                "readonly" => "ro".to_owned(),
                "readwrite" => "rw".to_owned(),
                // SELinux labels, which Containerfiles ask for.
                "z" | "relabel" => continue,
                other => other.to_owned(),
            };
            let expand = |value: &str| if name == "from" { Ok(value.to_owned()) } else { self.expand(state, value) };
            let value = value.map(expand).transpose()?;
            if options.len() == MOUNTS_MAX {
                return Err("the mount has too many options".to_owned());
            }
            options.insert(name, value);
        }
        Ok(MountOptions(options))
    }

    fn mount(&mut self, state: &State, kind: &str, options: &mut MountOptions) -> Result<Mount, Failure> {
        if !["bind", "cache", "tmpfs"].contains(&kind) {
            return Err(format!("there is no mount type {kind}: use bind, cache, secret or tmpfs").into());
        }
        let path = target(state, &options.text("target").ok_or(format!("the {kind} mount needs a target"))?)?;
        let read_only = options.switch("ro")?.or(options.switch("rw")?.map(|is_writable| !is_writable));
        let content = match kind {
            "bind" => {
                let from = options.text("from").map(|name| self.origin(state, &name)).transpose()?;
                let path = normal_path(&options.text("source").unwrap_or_default());
                MountContent::Bind { from: from.unwrap_or(Origin::Context), path }
            }
            "cache" => {
                // An app runs one step at a time, so every mode of sharing is the same.
                let is_unknown = |sharing: &String| !["shared", "private", "locked"].contains(&sharing.as_str());
                if let Some(sharing) = options.text("sharing").filter(is_unknown) {
                    return Err(format!("sharing={sharing} is not shared, private or locked").into());
                }
                let uid = options.id("uid")?;
                let gid = options.id("gid")?;
                let mode = options.mode(0o755)?;
                let id = options.text("id").unwrap_or_else(|| path.clone());
                let name = image::digest_of(format!("{uid}:{gid}:{mode}:{id}").as_bytes());
                let path = normal_path(&options.text("source").unwrap_or_default());
                match options.text("from") {
                    // A cache may be new in any build, and this one always is.
                    Some(name) => MountContent::Bind { from: self.origin(state, &name)?, path },
                    None => MountContent::Host(StepSource::Cache { name, uid, gid, mode }),
                }
            }
            _ => {
                let parse = |size: String| types::units::bytes(&size).map_err(|error| format!("size={size}: {error}"));
                let size_bytes = options.text("size").map(parse).transpose()?.filter(|bytes| *bytes > 0);
                MountContent::Host(StepSource::Tmpfs { size_bytes })
            }
        };
        Ok(Mount { path, content, read_only: read_only.unwrap_or(kind == "bind") })
    }
}

/// The absolute path of a mount.
fn target(state: &State, text: &str) -> Result<String, String> {
    let path = state.absolute(text);
    let is_below = |top: &str| std::path::Path::new(&path).starts_with(top);
    if ["/", "/dev"].contains(&path.as_str()) || ["/proc", "/sys", types::step::PLATFORM_DIR].into_iter().any(is_below)
    {
        return Err(format!("nothing can be mounted on {path}"));
    }
    Ok(path)
}

fn secret(state: &State, options: &mut MountOptions) -> Result<Secret, String> {
    let given = options.text("target");
    let variable = options.text("env");
    let id = options.text("id").or(options.text("source"));
    let id = id.or_else(|| Some(given.as_ref()?.rsplit('/').next()?.to_owned())).or(variable.clone());
    let id = id.ok_or("the secret mount needs an id or a target")?;
    let default = || variable.is_none().then(|| format!("/run/secrets/{}", id.rsplit('/').next().unwrap_or(&id)));
    // Changes to the file are discarded in any case.
    options.switch("ro")?;
    Ok(Secret {
        path: given.or_else(default).map(|path| target(state, &path)).transpose()?,
        is_required: options.switch("required")?.unwrap_or(false),
        uid: options.id("uid")?,
        gid: options.id("gid")?,
        mode: options.mode(0o400)?,
        variable,
        id,
    })
}
