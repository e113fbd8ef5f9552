//! The language versions that an app's files request.

use serde_json::Value;
use types::stack::{Language, Version};
use types::text::unquote;

use super::project::{PlanError, Project, string};

/// A version or a range, as written in a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The file, with its line or field.
    pub source: String,
    /// The text as written.
    pub text: String,
}

/// The versions of one language in an app's files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Asks {
    /// The version that its developers use, from the first file that names one.
    pub pin: Option<Ask>,
    /// The version constraint that the project's own tool enforces.
    pub constraint: Option<Ask>,
    /// Another version than the default that suits its pinned dependencies, and the reason.
    pub suited: Option<(Version, String)>,
}

type Found = Result<Option<Ask>, PlanError>;

/// Read the requested versions. In a monorepo, the app's parent directories are searched too, nearest first.
///
/// # Errors
/// If a file cannot be read.
pub fn read(project: &Project<'_>, language: Language) -> Result<Asks, PlanError> {
    let mut asks = Asks::default();
    for dir in project.upwards() {
        asks.pin = or(asks.pin, || pin(&dir, language))?;
        asks.constraint = or(asks.constraint, || constraint(&dir, language))?;
    }
    Ok(asks)
}

fn or(found: Option<Ask>, next: impl FnOnce() -> Found) -> Found {
    if found.is_some() { Ok(found) } else { next() }
}

fn pin(project: &Project<'_>, language: Language) -> Found {
    let (files, tools): (&[&str], &[&str]) = match language {
        Language::Python => (&["runtime.txt", ".python-version"], &["python"]),
        Language::Nodejs => (&[".node-version", ".nvmrc"], &["node", "nodejs"]),
        Language::Ruby => (&[".ruby-version"], &["ruby"]),
        Language::Go => (&[".go-version"], &["go", "golang"]),
        Language::Java => (&[".java-version"], &["java"]),
        Language::Rust => (&[], &["rust"]),
        Language::Bun => (&[".bun-version"], &["bun"]),
        Language::Deno => (&[".dvmrc", ".deno-version"], &["deno"]),
    };
    let mut found = match language {
        Language::Java => keyed(project, "system.properties", &["java.runtime.version"])?,
        Language::Rust => rust_toolchain(project)?,
        Language::Go => after(project, "go.mod", "// +heroku goVersion "),
        _ => None,
    };
    for file in files {
        found = or(found, || first_line(project, file))?;
    }
    found = or(found, || keyed(project, ".tool-versions", tools))?;
    for file in ["mise.toml", ".mise.toml", ".config/mise.toml", ".config/mise/config.toml"] {
        let pointers =
            tools.iter().flat_map(|tool| ["", "/version", "/0", "/0/version"].map(|end| format!("/tools/{tool}{end}")));
        found = or(found, || Ok(field(project, file, &project.toml(file)?, &Vec::from_iter(pointers))))?;
    }
    or(found, || match language {
        Language::Python => {
            let pointers = ["/requires/python_full_version", "/requires/python_version"];
            Ok(field(project, "Pipfile", &project.toml("Pipfile")?, &pointers))
        }
        Language::Nodejs => Ok(field(project, "package.json", &project.json("package.json")?, &["/volta/node"])),
        Language::Ruby => Ok(locked_ruby(project)),
        Language::Java => or(keyed(project, ".sdkmanrc", &["java"])?, || Ok(java_target(project))),
        _ => Ok(None),
    })
}

fn constraint(project: &Project<'_>, language: Language) -> Found {
    let engines =
        |name: &str| Ok(field(project, "package.json", &project.json("package.json")?, &[format!("/engines/{name}")]));
    match language {
        Language::Python => {
            let pointers = ["/project/requires-python", "/tool/poetry/dependencies/python"];
            let own = field(project, "pyproject.toml", &project.toml("pyproject.toml")?, &pointers);
            // The top of a workspace may have no project of its own.
            Ok(own.or_else(|| after(project, "uv.lock", "requires-python = ")))
        }
        Language::Nodejs => engines("node"),
        Language::Bun => engines("bun"),
        Language::Ruby => gemfile(project),
        // A newer toolchain builds all older programs.
        Language::Go => {
            Ok(keyed(project, "go.mod", &["go"])?.map(|ask| Ask { text: format!(">={}", ask.text), ..ask }))
        }
        Language::Java | Language::Rust | Language::Deno => Ok(None),
    }
}

fn ask(project: &Project<'_>, file: &str, place: &str, text: &str) -> Ask {
    Ask { source: format!("{}{file}{place}", project.dir), text: unquote(text.trim()).trim().to_owned() }
}

/// A file that has nothing but versions. Of several, version managers take the first.
fn first_line(project: &Project<'_>, file: &str) -> Found {
    let lines = project.lines(file)?;
    Ok(lines.first().map(|(number, line)| ask(project, file, &format!(", line {number}"), line)))
}

/// A file of lines `KEY VALUE`, `KEY=VALUE` or `KEY: VALUE`.
fn keyed(project: &Project<'_>, file: &str, keys: &[&str]) -> Found {
    let is_separator = |c: char| c.is_whitespace() || c == '=' || c == ':';
    let entry = |(number, line): &(usize, String)| {
        let mut words = line.split(is_separator).filter(|word| !word.is_empty());
        let key = words.next()?;
        let is_wanted = keys.iter().any(|wanted| wanted.eq_ignore_ascii_case(key));
        is_wanted.then(|| ask(project, file, &format!(", line {number}"), words.next().unwrap_or_default()))
    };
    Ok(project.lines(file)?.iter().find_map(entry))
}

/// The rest of the first line that begins with `start`.
fn after(project: &Project<'_>, file: &str, start: &str) -> Option<Ask> {
    project.source(file).lines().find_map(|line| line.strip_prefix(start)).map(|text| ask(project, file, "", text))
}

fn field(project: &Project<'_>, file: &str, value: &Value, pointers: &[impl AsRef<str>]) -> Option<Ask> {
    pointers.iter().map(AsRef::as_ref).find_map(|pointer| {
        let text = match value.pointer(pointer)? {
            Value::String(text) if !text.trim().is_empty() => text.clone(),
            Value::Number(number) => number.to_string(),
            _ => return None,
        };
        Some(ask(project, file, &format!(" ({})", pointer[1..].replace('/', ".")), &text))
    })
}

fn rust_toolchain(project: &Project<'_>) -> Found {
    let Some(file) = project.first(&["rust-toolchain", "rust-toolchain.toml"]) else { return Ok(None) };
    match project.text(file)?.contains('[') {
        true => Ok(string(&project.toml(file)?, "/toolchain/channel").map(|channel| ask(project, file, "", channel))),
        false => first_line(project, file),
    }
}

/// `ruby "3.3.6"`, `ruby ">= 3.2", "< 4"` or `ruby file: ".ruby-version"`. A computed version is left to the other files.
fn gemfile(project: &Project<'_>) -> Found {
    for (number, line) in project.lines("Gemfile")? {
        let Some(rest) = line.strip_prefix("ruby").filter(|rest| rest.starts_with([' ', '\t', '(', '"', '\''])) else {
            continue;
        };
        let arguments = rest.trim_matches([' ', '\t', '(', ')']).split(',').map(str::trim);
        if let Some(file) =
            arguments.clone().find_map(|argument| argument.strip_prefix("file:")).map(|file| unquote(file.trim()))
        {
            return or(keyed(project, file, &["ruby"])?, || first_line(project, file));
        }
        let literals =
            arguments.clone().take_while(|argument| unquote(argument) != *argument && !argument.contains("#{"));
        let mut texts: Vec<&str> = literals.map(unquote).collect();
        texts.extend(arguments.filter(|argument| argument.contains("jruby") || argument.contains("truffleruby")));
        return Ok((!texts.is_empty()).then(|| ask(project, "Gemfile", &format!(", line {number}"), &texts.join(", "))));
    }
    Ok(None)
}

fn locked_ruby(project: &Project<'_>) -> Option<Ask> {
    let text = project.source("Gemfile.lock");
    let version = text.split_once("RUBY VERSION")?.1.split_whitespace().nth(1)?;
    Some(ask(project, "Gemfile.lock", "", version))
}

/// The release that Maven or Gradle compiles for. Gradle's toolchain must be that very one.
fn java_target(project: &Project<'_>) -> Option<Ask> {
    let file = project.first(&["pom.xml", "build.gradle", "build.gradle.kts"])?;
    let text = project.source(file);
    let number = |start: &str| {
        let rest = text.split_once(start)?.1.trim_start_matches([' ', '=', '(', '\'', '"']);
        let rest = rest.trim_start_matches("JavaVersion.VERSION_");
        rest.split(|c: char| !c.is_ascii_digit()).next()?.parse::<u32>().ok()
    };
    if let Some(toolchain) = ["JavaLanguageVersion.of", "jvmToolchain"].into_iter().find_map(number) {
        return Some(ask(project, file, "", &toolchain.to_string()));
    }
    let starts =
        ["<java.version>", "<maven.compiler.release>", "<maven.compiler.source>", "<release>", "sourceCompatibility"];
    let target = starts.into_iter().find_map(number)?;
    // Old build plugins fail on newer compilers, so the nearest long-term release is the safest.
    let release = [17, 21, 25].into_iter().find(|release| *release >= target).unwrap_or(target);
    Some(ask(project, file, "", &release.to_string()))
}
