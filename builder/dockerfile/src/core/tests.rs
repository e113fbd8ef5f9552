use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use types::app::{Image, ImageOrigin, Map};
use types::{ApiError, Digest, Fault};

use super::mode::{self, Target};
use super::pattern::Ignore;
use super::plan::{self, Action, Options, Origin, Plan};
use super::select::{self, Node, SelectError, Tree};
use crate::request::{Run, Sources};

fn map(pairs: &[(&str, &str)]) -> Map {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn image(name: &str) -> Result<Image, ApiError> {
    let image = Image::new(name.to_owned(), Digest::parse(&"0".repeat(64)).unwrap(), ImageOrigin::File);
    match name {
        "missing" => Err(Fault::ImageNotFound.error("there is no image missing")),
        "triggers" => Ok(Image { on_build: vec!["COPY a b".into(), "ENV T=1".into()], ..image }),
        _ => Ok(Image { command: vec!["sh".into()], env: map(&[("HOME", "/root")]), has_default_home: true, ..image }),
    }
}

fn plan_with(text: &str, arguments: &[(&str, &str)]) -> Result<Plan, ApiError> {
    let options =
        Options { file: "Dockerfile".into(), target: None, arguments: map(arguments), architecture: "amd64".into() };
    plan::plan(text, &options, &mut image)
}

fn config(text: &str) -> Image {
    plan_with(text, &[]).unwrap().stages.pop().unwrap().config
}

fn runs(plan: &Plan) -> Vec<&Run> {
    let steps = plan.stages.iter().flat_map(|stage| &stage.steps);
    steps.filter_map(|step| if let Action::Run { run, .. } = &step.action { Some(run) } else { None }).collect()
}

#[test]
fn words_expand_as_in_docker() {
    for (word, expected) in [
        ("$A/${A}x", "a.b.c/a.b.cx"),
        (r#"'$A'"$A \$ \x"\ y"#, r"$Aa.b.c $ \x y"),
        ("${E:-d}${E-d}${N-d}", "dd"),
        ("${E:+x}${E+y}${N:+z}", "y"),
        ("${N:-${A}}", "a.b.c"),
        ("${A#*.},${A##*.},${A%.*},${A%%.*}", "b.c,c,a.b,a"),
        ("${A/./_},${A//./_},${A//.}", "a_b.c,a_b_c,abc"),
        ("$1$$5$", "5$"),
    ] {
        assert_eq!(config(&format!("FROM base\nENV A=a.b.c E=\nENV OUT={word}")).env["OUT"], expected, "{word}");
    }
    let env = config("FROM base\nENV A=1\nENV A=2 B=$A\nENV OLD some  words").env;
    assert_eq!([&env["A"], &env["B"], &env["OLD"]], ["2", "1", "some  words"]);
    assert!(!env.contains_key("HOME"), "it must follow a later USER");
}

#[test]
fn arguments_have_the_scope_of_their_stage() {
    let text = "ARG G=global\nARG TAG\nFROM base:${TAG:-1} AS a\nRUN 1\nARG G\nARG D=default X\nARG E=arg\nENV E=env\nRUN 2\n\
                FROM a AS child\nRUN 3\nFROM base\nCOPY --from=child / /\nARG TARGETARCH\nRUN 4";
    let plan = plan_with(text, &[("D", "given"), ("UNUSED", "1")]).unwrap();
    let seen = runs(&plan).into_iter().map(|run| {
        let pairs = run.env.iter().filter(|(name, _)| *name != "PATH").map(|(name, value)| format!("{name}={value}"));
        Vec::from_iter(pairs).join(" ")
    });
    assert_eq!(Vec::from_iter(seen), ["", "D=given E=env G=global", "D=given E=env G=global", "TARGETARCH=amd64"]);
    assert_eq!(plan.stages[0].base, Origin::Image("base:1".into()));
    assert!(plan.unset.contains("X") && !plan.declared.contains("UNUSED"));
}

#[test]
fn argument_hides_an_earlier_variable_only_during_the_build() {
    let mut plan = plan_with("FROM base\nENV V=old\nARG V=new\nLABEL l=$V\nRUN a", &[]).unwrap();
    assert_eq!(runs(&plan)[0].env["V"], "new");
    let config = plan.stages.pop().unwrap().config;
    assert_eq!([&config.env["V"], &config.labels["l"]], ["old", "new"]);
}

#[test]
fn lines_are_continued_and_here_documents_are_read() {
    let text = "# syntax=docker/dockerfile:1\nFROM base\nRUN a \\ \n  # comment\n\n  b\nRUN <<EOF\n# kept\nc \\\nEOF\n\
                RUN cat <<-'A' >x && cat << B\n\t$y\n\tA\nz\nB\nRUN <<X\n#!/bin/py\nX\nRUN echo $((1 << 2)) '<<no'\nRUN [\"a\", \"$b\"]";
    let plan = plan_with(text, &[]).unwrap();
    let runs = runs(&plan);
    let commands = Vec::from_iter(runs.iter().map(|run| run.script.as_ref().or(run.args.last()).unwrap().as_str()));
    let both = "cat <<-'A' >x && cat << B\n\t$y\nA\nz\nB";
    assert_eq!(commands, ["a   b", "# kept\nc \\\n", both, "#!/bin/py\n", "echo $((1 << 2)) '<<no'", "$b"]);
    assert_eq!(config("# escape=`\nFROM base\nENV A=c:\\d `\n B=1").env["A"], "c:\\d");
}

#[test]
fn configuration_is_inherited_and_replaced() {
    assert!(config("FROM base\nENTRYPOINT [\"e\"]").command.is_empty());
    let own = config(
        "FROM base\nCMD c\nSHELL [\"bash\", \"-c\"]\nENTRYPOINT e\nWORKDIR /a\nWORKDIR ../b/c\nEXPOSE 90-91 53/udp 80/TCP",
    );
    assert_eq!(own.args(), ["bash", "-c", "e", "/bin/sh", "-c", "c"]);
    assert_eq!((own.working_dir.as_str(), own.ports), ("/b/c", vec![80, 90, 91]));
    assert!(config("FROM base\nENTRYPOINT x\nENTRYPOINT []").entrypoint.is_empty());
    let check = config("FROM base\nHEALTHCHECK --interval=1m0.5s --retries=2 CMD a b").healthcheck.unwrap();
    assert_eq!((check.interval_ms, check.retries, check.test.join("|").as_str()), (60_500, 2, "CMD-SHELL|a b"));
    let triggered = config("FROM triggers\nONBUILD RUN <<E\nx\nE");
    assert_eq!((triggered.env["T"].as_str(), triggered.on_build.join("|").as_str()), ("1", "RUN <<E\nx\nE"));
}

#[test]
fn only_the_stages_that_the_target_needs_are_planned() {
    let text = "FROM missing AS unused\nRUN --network=host x\nFROM base AS Tools\nFROM scratch\nCOPY --from=tools a b\nCOPY --from=1 a b";
    let plan = plan_with(text, &[]).unwrap();
    assert_eq!(Vec::from_iter(plan.stages.iter().map(|stage| stage.name.as_str())), ["tools", "2"]);
}

#[test]
fn refusals_name_their_line() {
    let doubling = "ENV A=$A$A\n".repeat(30);
    for (text, expected) in [
        ("", "1: there is no FROM"),
        ("RUN a\nFROM base", "1: only ARG"),
        ("# syntax=example/other\nFROM base", "1: the frontend"),
        ("\nFROM missing", "2: there is no image"),
        ("FROM base AS a\nFROM missing AS b", "2: \"missing\" is neither a stage nor a known image: the stages are a"),
        (
            "\nFROM base AS build\nFROM base\nCOPY --from=missing a b",
            "4: \"missing\" is neither a stage nor a known image: the stages are build (line 2)",
        ),
        ("FROM base\nRUN --mount=from=missing,target=/m a", "2: \"missing\" is neither a stage nor a known image: no"),
        ("FROM --platform=linux/arm64 base", "1: --platform=linux/arm64"),
        ("FROM base\nRUN a\n && b", "3: && is not an instruction"),
        ("FROM base\nRUN <<EOF\nx", "2: the here-document has no closing EOF"),
        ("FROM base\nRUN --network=host a", "2: --network=host is not supported"),
        ("FROM base\nRUN --security=insecure a", "2: --security=insecure"),
        ("FROM base\nRUN --mount=type=ssh,required a", "2: an ssh mount"),
        ("FROM base\nRUN --mount=type=cache,target=/proc/x a", "2: nothing can be mounted"),
        ("FROM base\nRUN --mount=type=cache,target=/c,size=1 a", "2: a cache mount does not support the option size"),
        ("FROM base\nCOPY --form=x a b", "2: COPY has no flag --form"),
        ("FROM base\nCOPY --chmod=999 a b", "2: --chmod=999"),
        ("FROM base\nCOPY a", "2: COPY needs a source"),
        ("FROM base\nADD https://example.test/a.git /a", "2: the git repository"),
        ("FROM base AS a\nCOPY --from=b x y\nFROM a AS b", "2: the stage b depends on itself"),
        ("FROM base\nENV A=\"${B:?give it}\"", "2: B is not set: give it"),
        ("FROM base\nENV A=\"b", "2: a double quote"),
        ("FROM base\nEXPOSE http", "2: \"http\" is not a port"),
        (&format!("FROM base\nCMD [{}\"a\"]", "\"a\",".repeat(20_000)), "2: the configuration"),
        (&format!("FROM base\nENV A=ab\n{doubling}"), "19: the variables expand"),
    ] {
        let error = plan_with(text, &[]).unwrap_err();
        assert!(error.message.starts_with(&format!("Dockerfile:{expected}")), "{text}: {}", error.message);
    }
    assert_eq!(testkit::codes::record(plan_with("", &[]).unwrap_err().fault()), Fault::DockerfileInvalid);
}

#[test]
fn fuzz_dockerfile() {
    const PARTS: &str = "\nFROM base|\nFROM a AS a|\nRUN |\nCOPY |\nADD |\nENV |\nARG |\nONBUILD |\nHEALTHCHECK |\nEXPOSE |\nWORKDIR |\nVOLUME \
        |\n| | |\\|\"|'|$|${|}|:|-|#|%|/|*|[|]|=|,|a|é|1|<<|a\n|--from=|--mount=|type=cache|type=secret|target=|--chmod=|--exclude=|--interval=|CMD|s|u+";
    let parts = Vec::from_iter(PARTS.split('|'));
    let mut planned = 0;
    for seed in 0..30_000 {
        let mut rng = stdx::Rng::new(seed);
        let tail = (0..rng.below(12)).map(|at| parts[rng.index(if at == 0 { 12 } else { parts.len() })]);
        let text = String::from_iter(std::iter::once("FROM base\nARG a=é.é").chain(tail));
        match plan_with(&text, &[]) {
            Ok(_) => planned += 1,
            Err(error) => {
                let line: usize = error.message.split(':').nth(1).unwrap().parse().unwrap();
                assert!((1..=text.lines().count()).contains(&line), "seed {seed}: {text:?}: {error}");
            }
        }
    }
    assert!(planned > 1_000, "{planned}");
}

#[test]
fn ignore_rules_match_from_the_root_and_the_last_one_wins() {
    let ignore = Ignore::parse("# c\n*.md\n!README*\n/build/\n**/tmp\nlog/**/*.[a-c]\n\\#x\n.".lines()).unwrap();
    for path in ["a.md", "build", "build/x/y", "tmp", "a/b/tmp/c", "log/x.a", "log/y/z/x.c", "#x"] {
        assert!(ignore.excludes(path), "{path}");
    }
    for path in ["README.md", "docs/a.md", "builds", "a/build", "a/tmpx", "log/x.d", "# c"] {
        assert!(!ignore.excludes(path), "{path}");
    }
    assert_eq!(Ignore::parse("a\n[z-a]".lines()).unwrap_err().line, 2);
}

#[test]
fn symbolic_modes_work_as_in_chmod() {
    for (change, before, target, after) in [
        ("0755", 0, Target::File, Some(0o755)),
        ("u=rwX,go=rX", 0o600, Target::File, Some(0o644)),
        ("u=rwX,go=rX", 0o600, Target::Directory, Some(0o755)),
        ("+x", 0o644, Target::File, Some(0o755)),
        ("g=u,o-r+t", 0o644, Target::File, Some(0o1660)),
        ("z+x", 0, Target::File, None),
        ("", 0, Target::File, None),
    ] {
        assert_eq!(mode::apply(change, before, target), after, "{change}");
    }
}

struct Files(BTreeMap<PathBuf, Node>);

impl Tree for Files {
    fn node(&self, path: &Path) -> Option<Node> {
        self.0.get(path).cloned()
    }

    fn children(&self, directory: &Path) -> Result<Vec<OsString>, String> {
        Ok(self
            .0
            .keys()
            .filter(|path| path.parent() == Some(directory))
            .map(|path| path.file_name().unwrap().into())
            .collect())
    }
}

fn selected(source: &str, excluded: &[&str], keeps_parents: bool) -> Result<String, SelectError> {
    let mut files = BTreeMap::new();
    for entry in "a.c a.h src/b.c src/x/c.c [id].js out->/src up->../../a.c loop->loop".split(' ') {
        let (path, node) =
            entry.split_once("->").map_or((entry, Node::File), |(path, to)| (path, Node::Symlink(to.into())));
        files.extend(Path::new(path).ancestors().skip(1).map(|parent| (parent.to_owned(), Node::Directory)));
        files.insert(path.into(), node);
    }
    let excluded = excluded.iter().map(|pattern| (*pattern).to_owned()).collect();
    let all = select::select(&Files(files), &Sources { paths: vec![source.to_owned()], excluded, keeps_parents })?;
    let shown = all.iter().map(|one| format!("{}={}", one.role.entry_name(&one.name).display(), one.path.display()));
    Ok(Vec::from_iter(shown).join(" "))
}

#[test]
fn sources_are_resolved_inside_their_tree() {
    for (source, expected) in [
        ("*.c", "file/a.c=a.c"),
        ("../../a.h", "file/a.h=a.h"),
        ("up", "file/up=a.c"),
        ("out/", "tree=src tree/b.c=src/b.c tree/x=src/x tree/x/c.c=src/x/c.c"),
        ("o*/*.c", "file/b.c=src/b.c"),
        ("[id].js", "file/[id].js=[id].js"),
        ("none*", ""),
    ] {
        assert_eq!(selected(source, &[], false).unwrap(), expected);
    }
    for source in ["none", "loop", "a.c/x"] {
        assert_eq!(selected(source, &[], false), Err(SelectError::Missing(source.to_owned())));
    }
    assert_eq!(selected("src", &["x"], false).unwrap(), "tree=src tree/b.c=src/b.c");
    assert_eq!(selected("src/**/c.c", &[], true).unwrap(), "tree/src=src tree/src/x=src/x tree/src/x/c.c=src/x/c.c");
    assert_eq!(selected("src/./x/c.c", &[], true).unwrap(), "tree/x=src/x tree/x/c.c=src/x/c.c");
}

#[test]
fn missing_source_is_explained() {
    let nodes = [("", Node::Directory), ("Web", Node::Directory), ("Web/index.html", Node::File)];
    let files = Files(nodes.map(|(path, node)| (PathBuf::from(path), node)).into());
    for (source, expected) in [
        ("./web/Index.HTML", Some("Web/index.html")),
        ("/WEB/", Some("Web")),
        ("Web/index.html", None),
        ("web/other", None),
    ] {
        assert_eq!(select::in_other_case(&files, source).as_deref(), expected, "{source}");
    }
    assert_eq!(["../x", "a/../../x", "a/../x", "..x"].map(select::leaves_root), [true, true, false, false]);
}

#[test]
fn links_and_wildcards_cannot_multiply_a_tree_without_end() {
    let name = "n".repeat(200);
    let links = (0..10).map(|number| (PathBuf::from(format!("{name}{number}")), Node::Symlink(".".into())));
    let files = Files(links.chain([(PathBuf::new(), Node::Directory)]).collect());
    let sources = Sources { paths: vec!["*/".repeat(30)], ..Sources::default() };
    assert_eq!(select::select(&files, &sources), Err(SelectError::Invalid("the sources have too many files".into())));
}
