//! Plans a build: the stages that the target needs, each as a base and a list of steps with all variables expanded.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use stdx::IntoTree as _;
use types::app::{Image, Map};
use types::step::{StepNetwork, StepSource};
use types::text::LineError;
use types::{ApiError, Fault};

use super::flags::Flags;
use super::instruction::{self, Instruction};
use super::lexer::Expander;
use super::lines::{self, Line};
use crate::limits::{IMAGES_MAX, INSTRUCTIONS_MAX, PLAN_BYTES_MAX, STAGES_MAX};
use crate::request::{Copy, Directory, Run};

mod config;
mod copy;
mod run;
mod stage;

use stage::State;

/// The build arguments that every `RUN` gets without an `ARG`. They do not affect the cache.
pub const PROXY_ARGUMENTS: [&str; 5] = ["HTTP_PROXY", "HTTPS_PROXY", "FTP_PROXY", "ALL_PROXY", "NO_PROXY"];

/// The settings of a build.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The path of the Dockerfile, for messages.
    pub file: String,
    /// The stage to build. Default: the last.
    pub target: Option<String>,
    /// The values of build arguments.
    pub arguments: Map,
    /// The architecture of the hosts, such as `amd64`.
    pub architecture: String,
}

/// The stages to build, each after those that it reads. The last is the target.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The stages.
    pub stages: Vec<Stage>,
    /// The names of the build arguments that an `ARG` of these stages declares.
    pub declared: BTreeSet<String>,
    /// Those of them that have neither a value nor a default.
    pub unset: BTreeSet<String>,
}

/// A stage.
#[derive(Clone, Debug)]
pub struct Stage {
    /// Its name, or else its number.
    pub name: String,
    /// The files that it starts with.
    pub base: Origin,
    /// Its instructions, from its `FROM` on.
    pub steps: Vec<Step>,
    /// The configuration after its last step. The user is not resolved.
    pub config: Image,
}

/// A tree of files that a step reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// No files.
    Scratch,
    /// The build context.
    Context,
    /// An image, by its name in the Dockerfile.
    Image(String),
    /// A stage, by its index in the plan.
    Stage(usize),
}

/// An instruction.
#[derive(Clone, Debug)]
pub struct Step {
    /// Its line. A trigger has that of the `FROM`.
    pub line: usize,
    /// Its text.
    pub text: String,
    /// Its effect on files.
    pub action: Action,
}

/// The effect of an instruction on files.
#[derive(Clone, Debug)]
pub enum Action {
    /// None.
    Configure,
    /// `WORKDIR`.
    Workdir(Directory),
    /// `RUN`.
    Run {
        /// The command.
        run: Run,
        /// Its mounts, except for secrets.
        mounts: Vec<Mount>,
        /// Its network.
        network: StepNetwork,
    },
    /// `COPY` or `ADD`.
    Copy {
        /// The files.
        copy: Copy,
        /// The tree that has its sources.
        from: Origin,
    },
}

/// A `--mount`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The absolute path in the step.
    pub path: String,
    /// The content.
    pub content: MountContent,
    /// Whether writes are refused.
    pub read_only: bool,
}

/// The content of a `--mount`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MountContent {
    /// A path in another tree.
    Bind {
        /// The tree.
        from: Origin,
        /// The absolute path in it.
        path: String,
    },
    /// A cache or a tmpfs.
    Host(StepSource),
}

/// Gives the configuration of an image by its name.
pub type Images<'a> = &'a mut dyn FnMut(&str) -> Result<Image, ApiError>;

/// The reason that an instruction cannot be planned.
enum Failure {
    /// The cause, without the line.
    Invalid(String),
    /// An error that has its line.
    Located(ApiError),
    /// An error from the lookup of an image.
    Image(ApiError),
}

impl<T: Into<String>> From<T> for Failure {
    fn from(cause: T) -> Failure {
        Failure::Invalid(cause.into())
    }
}

/// A stage as it is written.
#[derive(Clone)]
struct Source {
    line: Line,
    flags: Flags,
    image: String,
    name: Option<String>,
    body: Vec<(Line, Instruction)>,
}

struct Planner<'a> {
    options: &'a Options,
    images: Images<'a>,
    escape: char,
    sources: Vec<Source>,
    /// The arguments before the first `FROM`.
    globals: Map,
    /// The index in the plan of each stage that has been reached; `None` while it is being planned.
    reached: BTreeMap<usize, Option<usize>>,
    /// The variables at the end of each planned stage.
    variables: Vec<Map>,
    found: BTreeMap<String, Image>,
    plan: Plan,
    expanded: &'a Cell<usize>,
    steps: usize,
    bytes: usize,
}

/// The error for a line of a file.
#[must_use]
pub fn invalid(file: &str, error: &LineError) -> ApiError {
    Fault::DockerfileInvalid.error(format!("{file}:{}: {}", error.line, os::text::printable(&error.cause, 600)))
}

/// Plans the build of a Dockerfile. Only the images of the needed stages are looked up.
///
/// # Errors
/// The first instruction that is invalid or not supported, or an image that cannot be found.
pub fn plan(text: &str, options: &Options, images: Images<'_>) -> Result<Plan, ApiError> {
    let located = |error: LineError| invalid(&options.file, &error);
    let lines = lines::split(text).map_err(located)?;
    let mut planner = Planner {
        options,
        images,
        escape: lines.escape,
        sources: Vec::new(),
        globals: platform_arguments(options),
        reached: BTreeMap::new(),
        variables: Vec::new(),
        found: BTreeMap::new(),
        plan: Plan { stages: Vec::new(), declared: BTreeSet::new(), unset: BTreeSet::new() },
        expanded: &Cell::new(0),
        steps: 0,
        bytes: 0,
    };
    for line in lines.lines {
        let number = line.number;
        planner.read(line).map_err(|cause| located(LineError::new(number, cause)))?;
    }
    let last = planner.sources.len().checked_sub(1).ok_or_else(|| located(LineError::new(1, "there is no FROM")))?;
    let target = match &options.target {
        None => last,
        Some(name) => planner.named(name).ok_or_else(|| {
            let names = Vec::from_iter(planner.sources.iter().filter_map(|source| source.name.as_deref())).join(", ");
            let names = if names.is_empty() { "no stage has a name".to_owned() } else { format!("there are {names}") };
            let hint = format!("correct --target; if it is saved: slipway env unset {}", types::stack::BUILD_TARGET);
            Fault::DockerfileInvalid.error(format!("{} has no stage {name:?}: {names}", options.file)).hint(hint)
        })?,
    };
    planner.stage(target)?;
    Ok(planner.plan)
}

/// The arguments that every build defines.
fn platform_arguments(options: &Options) -> Map {
    let platform = format!("linux/{}", options.architecture);
    let values = [("PLATFORM", platform.as_str()), ("OS", "linux"), ("ARCH", &options.architecture), ("VARIANT", "")];
    let of = |side| values.map(|(name, value)| (format!("{side}{name}"), value.to_owned()));
    let stage = ("TARGETSTAGE".to_owned(), options.target.clone().unwrap_or_else(|| "default".to_owned()));
    of("BUILD").into_iter().chain(of("TARGET")).chain([stage]).into_map()
}

impl Planner<'_> {
    /// Parses a line, and adds it to its stage or to the global arguments.
    fn read(&mut self, line: Line) -> Result<(), String> {
        match (instruction::parse(&line, self.escape)?, self.sources.last_mut()) {
            (Instruction::From { flags, image, name }, _) => {
                if let Some(name) = name.as_ref().filter(|name| self.named(name).is_some()) {
                    return Err(format!("an earlier stage is named {name} too"));
                }
                if self.sources.len() == STAGES_MAX {
                    return Err(format!("there are more than {STAGES_MAX} stages"));
                }
                self.sources.push(Source { line, flags, image, name, body: Vec::new() });
            }
            (instruction, Some(source)) => source.body.push((line, instruction)),
            (Instruction::Arg(arguments), None) => {
                let mut state = State::with_arguments(std::mem::take(&mut self.globals));
                self.declare(&mut state, &arguments)?;
                state.check_size()?;
                self.globals = state.variables;
            }
            (_, None) => return Err("only ARG may come before the first FROM".to_owned()),
        }
        Ok(())
    }

    fn named(&self, name: &str) -> Option<usize> {
        self.sources.iter().position(|source| source.name.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(name)))
    }

    /// Runs `expand` with the variables that `lookup` gives.
    fn expanding<'v, T>(
        &self,
        lookup: impl Fn(&str) -> Option<&'v String>,
        expand: impl FnOnce(Expander<'_>) -> T,
    ) -> T {
        let lookup = |name: &str| lookup(name).map(String::as_str);
        expand(Expander { escape: self.escape, lookup: &lookup, expanded: self.expanded })
    }

    /// Expands a word with the variables of a stage.
    fn expand(&self, state: &State, word: &str) -> Result<String, String> {
        self.expanding(|name| state.variable(name), |expander| expander.word(word))
    }

    /// Plans a stage unless that is done, and returns its index in the plan.
    fn stage(&mut self, index: usize) -> Result<usize, ApiError> {
        if let Some(Some(planned)) = self.reached.get(&index) {
            return Ok(*planned);
        }
        self.reached.insert(index, None);
        let source = self.sources[index].clone();
        let file = &self.options.file;
        let locate = |line: usize| {
            move |failure: Failure| match failure {
                Failure::Invalid(cause) => invalid(file, &LineError::new(line, cause)),
                Failure::Located(error) => error,
                Failure::Image(error) => ApiError { message: format!("{file}:{line}: {}", error.message), ..error },
            }
        };
        let first = source.line.number;
        let (base, mut state) = self.base(index, &source).map_err(locate(first))?;
        let mut steps = vec![Step { line: first, text: source.line.text, action: Action::Configure }];
        let triggers = triggers(std::mem::take(&mut state.config.on_build), first).map_err(locate(first))?;
        for (line, instruction) in triggers.into_iter().chain(source.body) {
            let action = self.apply(&mut state, &instruction).and_then(|action| self.count(&state, &line, action));
            steps.push(Step { line: line.number, action: action.map_err(locate(line.number))?, text: line.text });
        }
        let name = source.name.unwrap_or_else(|| index.to_string());
        self.plan.stages.push(Stage { name, base, steps, config: state.config });
        self.variables.push(state.variables);
        self.reached.insert(index, Some(self.plan.stages.len() - 1));
        Ok(self.plan.stages.len() - 1)
    }

    /// Charges a step to the limits of the plan.
    fn count(&mut self, state: &State, line: &Line, action: Action) -> Result<Action, Failure> {
        state.check_size()?;
        self.steps += 1;
        self.bytes += line.text.len() + format!("{action:?}").len();
        match self.steps <= INSTRUCTIONS_MAX && self.bytes <= PLAN_BYTES_MAX {
            true => Ok(action),
            false => Err("the build has too many instructions, or their variables are too large".into()),
        }
    }

    /// The files and the state that a stage starts with.
    fn base(&mut self, index: usize, source: &Source) -> Result<(Origin, State), Failure> {
        let globals = State::with_arguments(self.globals.clone());
        let platform = source.flags.value("platform")?.map(|text| self.expand(&globals, text)).transpose()?;
        if let Some(platform) = platform.filter(|platform| !is_native(platform, &self.options.architecture)) {
            let own = &self.options.architecture;
            return Err(format!("--platform={platform} is not supported: the hosts are linux/{own}").into());
        }
        let name = self.expand(&globals, &source.image)?;
        if name.is_empty() {
            return Err(format!("{} is empty; declare its ARG before the first FROM", source.image).into());
        }
        let origin = match self.named(&name).filter(|earlier| *earlier < index) {
            Some(earlier) => self.reference(earlier)?,
            None if self.sources[..index].iter().any(|earlier| earlier.name.is_some()) => {
                self.image(&name).map_err(|failure| self.mistyped_stage(&name, index, failure))?
            }
            None => self.image(&name)?,
        };
        let state = match &origin {
            Origin::Stage(at) => State::new(self.plan.stages[*at].config.clone(), self.variables[*at].clone()),
            Origin::Image(name) => State::of_image(self.found[name].clone()),
            Origin::Scratch | Origin::Context => State::of_image(stage::empty_image()),
        };
        Ok((origin, state))
    }

    /// The tree that a `--from` names.
    fn origin(&mut self, state: &State, text: &str) -> Result<Origin, Failure> {
        let lookup = |name: &str| state.variable(name).or(self.globals.get(name));
        let name = self.expanding(lookup, |expander| expander.word(text))?;
        match (name.parse::<usize>(), self.named(&name)) {
            (Ok(index), _) if index >= self.sources.len() => {
                Err(format!("there is no stage {index}: the last is {}", self.sources.len() - 1).into())
            }
            (Ok(index), _) | (_, Some(index)) => self.reference(index),
            _ if name.is_empty() => Ok(Origin::Context),
            _ => self.image(&name).map_err(|failure| self.mistyped_stage(&name, self.sources.len(), failure)),
        }
    }

    /// Lists the first `count` stages in the error for a missing image whose name could be that of a stage.
    fn mistyped_stage(&self, name: &str, count: usize, failure: Failure) -> Failure {
        let Failure::Image(error) = failure else { return failure };
        if name.contains(['/', ':', '@']) || !matches!(error.fault(), Fault::ImageNotFound | Fault::DockerfileInvalid) {
            return Failure::Image(error);
        }
        let shown = |source: &Source| Some(format!("{} (line {})", source.name.as_ref()?, source.line.number));
        let names = Vec::from_iter(self.sources[..count].iter().filter_map(shown)).join(", ");
        let stages =
            if names.is_empty() { "no stage has a name".to_owned() } else { format!("the stages are {names}") };
        let message = os::text::printable(&format!("{name:?} is neither a stage nor a known image: {stages}"), 600);
        let hint = "correct the name, or name a stage with `FROM IMAGE AS NAME`; if it is an image, add its tag";
        Failure::Image(ApiError { message, ..error }.hint(hint))
    }

    fn reference(&mut self, index: usize) -> Result<Origin, Failure> {
        if self.reached.get(&index) == Some(&None) {
            let name = self.sources[index].name.clone().unwrap_or_else(|| index.to_string());
            return Err(format!("the stage {name} depends on itself").into());
        }
        self.stage(index).map(Origin::Stage).map_err(Failure::Located)
    }

    fn image(&mut self, name: &str) -> Result<Origin, Failure> {
        if name == "scratch" {
            return Ok(Origin::Scratch);
        }
        if !self.found.contains_key(name) {
            if self.found.len() == IMAGES_MAX {
                return Err(format!("the build reads more than {IMAGES_MAX} images").into());
            }
            let image = (self.images)(name).map_err(Failure::Image)?;
            self.found.insert(name.to_owned(), image);
        }
        Ok(Origin::Image(name.to_owned()))
    }
}

fn is_native(platform: &str, architecture: &str) -> bool {
    let platform = platform.to_ascii_lowercase().replace("x86_64", "amd64").replace("aarch64", "arm64");
    let mut parts = platform.split('/').skip_while(|part| *part == "linux");
    parts.next().is_none_or(|first| first.is_empty() || first == architecture)
}

/// The instructions of a base's `ONBUILD` triggers, placed at the line of the `FROM`.
fn triggers(texts: Vec<String>, number: usize) -> Result<Vec<(Line, Instruction)>, Failure> {
    let mut all = Vec::new();
    for text in texts {
        let failed = |cause: String| format!("in the base image's trigger {text:?}: {cause}");
        for line in lines::split(&text).map_err(|error| failed(error.cause))?.lines {
            let instruction = instruction::parse(&line, '\\').map_err(failed)?;
            all.push((Line { number, text: format!("ONBUILD {}", line.text), ..line }, instruction));
        }
    }
    Ok(all)
}
