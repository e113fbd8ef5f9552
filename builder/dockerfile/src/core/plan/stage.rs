//! The state of a stage, and the effect of each instruction on it.

use types::Digest;
use types::app::{Image, ImageOrigin, Map};
use types::process::normal_path;

use super::{Action, Failure, Planner, config};
use crate::core::instruction::{Command, Instruction};
use crate::limits::VARIABLES_BYTES_MAX;
use crate::request::Directory;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

pub(super) struct State {
    pub(super) config: Image,
    /// The variables that instructions see: those of `ENV` and of `ARG`, whichever came last.
    pub(super) variables: Map,
    /// Whether this stage has a `CMD`. An `ENTRYPOINT` removes an inherited one.
    has_own_command: bool,
}

/// The configuration of `FROM scratch`.
pub(super) fn empty_image() -> Image {
    Image::new(String::new(), Digest::parse(&"0".repeat(64)).expect("64 digits are a digest"), ImageOrigin::File)
}

impl State {
    pub(super) fn new(config: Image, variables: Map) -> State {
        State { config, variables, has_own_command: false }
    }

    pub(super) fn with_arguments(arguments: Map) -> State {
        State::new(empty_image(), arguments)
    }

    /// The state at the start of a stage on this image.
    pub(super) fn of_image(mut config: Image) -> State {
        // An image that an earlier version stored has only the ids of its user, and always a HOME.
        let is_old_default =
            config.uid == 0 && config.env.get("HOME").is_some_and(|home| home == "/root" || home == "/");
        if config.has_default_home || (is_old_default && config.account_layers.is_none()) {
            config.env.remove("HOME");
        }
        if config.user.is_empty() && (config.uid, config.gid) != (0, 0) {
            config.user = format!("{}:{}", config.uid, config.gid);
        }
        config.env.entry("PATH".to_owned()).or_insert_with(|| DEFAULT_PATH.to_owned());
        let variables = config.env.clone();
        State::new(config, variables)
    }

    pub(super) fn variable(&self, name: &str) -> Option<&String> {
        self.variables.get(name)
    }

    /// The absolute form of a path that may be relative to the working directory.
    pub(super) fn absolute(&self, path: &str) -> String {
        let base = if path.starts_with('/') { "" } else { &self.config.working_dir };
        normal_path(&format!("{base}/{path}"))
    }

    /// The program and the arguments of a command.
    pub(super) fn args(&self, command: &Command) -> Vec<String> {
        let default = ["/bin/sh", "-c"].map(str::to_owned);
        let shell = if self.config.shell.is_empty() { &default[..] } else { &self.config.shell };
        match command {
            Command::Exec(args) => args.clone(),
            Command::Shell(text) => shell.iter().chain([text]).cloned().collect(),
            Command::Script(_) => shell.to_vec(),
        }
    }

    pub(super) fn check_size(&self) -> Result<(), String> {
        let config = &self.config;
        let maps = [&config.env, &config.labels, &self.variables].into_iter().flatten();
        let lists = [&config.volumes, &config.command, &config.entrypoint, &config.shell, &config.on_build].into_iter();
        let lists = lists.chain(config.healthcheck.iter().map(|check| &check.test)).flatten();
        let texts =
            maps.flat_map(|(name, value)| [name, value]).chain(lists).chain([&config.working_dir, &config.user]);
        // Each stage has its own copy of every string.
        match texts.map(|text| text.len() + 56).sum::<usize>() <= VARIABLES_BYTES_MAX {
            true => Ok(()),
            false => Err(format!(
                "the configuration and the arguments of the stage have more than {} KiB",
                VARIABLES_BYTES_MAX >> 10
            )),
        }
    }
}

impl Planner<'_> {
    pub(super) fn apply(&mut self, state: &mut State, instruction: &Instruction) -> Result<Action, Failure> {
        match instruction {
            Instruction::Run { flags, command } => return self.run(state, flags, command),
            Instruction::Copy(copy) => return self.copy(state, copy),
            Instruction::Workdir(path) => {
                let path = state.absolute(&self.expand(state, path)?);
                state.config.working_dir.clone_from(&path);
                return Ok(Action::Workdir(Directory { path, user: state.config.user.clone() }));
            }
            Instruction::Arg(arguments) => self.declare(state, arguments)?,
            Instruction::Env(pairs) => {
                let pairs = self.pairs(state, pairs)?;
                if let Some(name) = pairs.keys().find(|name| name.is_empty() || name.contains('=')) {
                    return Err(format!("{name:?} is not the name of a variable").into());
                }
                state.variables.extend(pairs.clone());
                state.config.env.extend(pairs);
            }
            Instruction::Label(pairs) => {
                let pairs = self.pairs(state, pairs)?;
                state.config.labels.extend(pairs);
            }
            Instruction::Cmd(command) => {
                state.config.command = state.args(command);
                state.has_own_command = true;
            }
            Instruction::Entrypoint(command) => {
                state.config.entrypoint = state.args(command);
                if !state.has_own_command {
                    state.config.command.clear();
                }
            }
            Instruction::Shell(shell) => state.config.shell.clone_from(shell),
            Instruction::Healthcheck { flags, command } => {
                state.config.healthcheck = command.as_ref().map(|one| config::healthcheck(flags, one)).transpose()?;
            }
            Instruction::Expose(words) => {
                for word in words {
                    let ports = self.expand(state, word)?;
                    ports.split_whitespace().try_for_each(|port| config::expose(&mut state.config.ports, port))?;
                }
            }
            Instruction::Volume(words) => {
                for word in words {
                    let path = self.expand(state, word)?;
                    config::add_volume(&mut state.config.volumes, path)?;
                }
            }
            Instruction::User(user) => state.config.user = self.expand(state, user)?,
            Instruction::StopSignal(word) => {
                let name = self.expand(state, word)?;
                state.config.stop_signal = Some(image::signal(&name).ok_or(format!("{name:?} is not a signal"))?);
            }
            Instruction::OnBuild(trigger) => state.config.on_build.push(trigger.clone()),
            Instruction::Maintainer => {}
            Instruction::From { .. } => return Err("FROM is not allowed in a trigger".into()),
        }
        Ok(Action::Configure)
    }

    /// Expands names and values, all with the variables before the instruction.
    fn pairs(&self, state: &State, pairs: &[(String, String)]) -> Result<Map, String> {
        pairs.iter().map(|(name, value)| Ok((self.expand(state, name)?, self.expand(state, value)?))).collect()
    }

    /// Applies an `ARG`. The value is the user's, else the default, else that of the global argument.
    pub(super) fn declare(&mut self, state: &mut State, arguments: &[(String, Option<String>)]) -> Result<(), String> {
        for (name, default) in arguments {
            let name = name.replace(['"', '\''], "");
            let value = match (self.options.arguments.get(&name), default) {
                (Some(given), _) => Some(given.clone()),
                (None, Some(default)) => Some(self.expand(state, default)?),
                (None, None) => self.globals.get(&name).or(state.variables.get(&name)).cloned(),
            };
            self.plan.declared.insert(name.clone());
            match value {
                Some(value) => drop(state.variables.insert(name, value)),
                None => drop(self.plan.unset.insert(name)),
            }
        }
        Ok(())
    }
}
