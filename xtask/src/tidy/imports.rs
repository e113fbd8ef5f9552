//! Checks the imports between the files of a crate: the size of cycles, and the layers of the controller.

use std::collections::{BTreeMap, BTreeSet};

use crate::layers::{ACYCLIC, CONTROLLER_LAYERS, CYCLE_FILES_MAX};

/// The path of a module from its crate's root.
type Module = Vec<String>;

/// Each module with the modules that it names.
type Graph = BTreeMap<Module, BTreeSet<Module>>;

pub(super) fn check(files: &[String], faults: &mut Vec<String>) {
    for dir in ACYCLIC {
        let source = |file: &String| {
            let path = file.strip_prefix(dir)?.strip_suffix(".rs").filter(|path| *path != "main")?;
            let module = Vec::from_iter(path.split('/').filter(|_| path != "lib").map(str::to_owned));
            let text = std::fs::read_to_string(file).ok()?;
            (!module.iter().any(|name| name == "tests")).then_some((module, text))
        };
        let graph = graph(&files.iter().filter_map(source).collect());
        for cycle in cycles(&graph).into_iter().filter(|cycle| cycle.len() > CYCLE_FILES_MAX) {
            let names = Vec::from_iter(cycle.iter().map(|module| module.join("/"))).join(", ");
            faults.push(format!("{dir}: an import cycle of more than {CYCLE_FILES_MAX} files: {names}"));
        }
        if *dir == "controller/src/" {
            faults.extend(upward_imports(&graph));
        }
    }
}

fn upward_imports(graph: &Graph) -> Vec<String> {
    let layer = |module: &Module| {
        CONTROLLER_LAYERS.iter().position(|names| module.first().is_some_and(|top| names.contains(&top.as_str())))
    };
    let edges = graph.iter().flat_map(|(from, all)| all.iter().map(move |to| (from, to)));
    edges
        .filter(|(from, to)| layer(from).zip(layer(to)).is_some_and(|(own, other)| other >= own && from[0] != to[0]))
        .map(|(from, to)| {
            format!("controller/src/{}.rs imports {}, which is not below it", from.join("/"), to.join("::"))
        })
        .collect()
}

fn graph(sources: &BTreeMap<Module, String>) -> Graph {
    let resolve = |from: &Module, path: &[String]| {
        let mut module = from.clone();
        for (at, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ if sources.contains_key(&[&module[..], &path[at..=at]].concat()) => module.push(name.clone()),
                _ => break,
            }
        }
        (module != *from).then_some(module)
    };
    let imports = |(from, text): (&Module, &String)| {
        (
            from.clone(),
            paths(text).iter().filter(|path| path.len() > 1).filter_map(|path| resolve(from, path)).collect(),
        )
    };
    sources.iter().map(imports).collect()
}

/// The paths in a source file outside its comments and its tests, with `use` groups expanded.
fn paths(text: &str) -> Vec<Vec<String>> {
    let text = text.split("\nmod tests {").next().unwrap_or_default();
    let code = Vec::from_iter(text.lines().filter_map(|line| line.split("//").next())).join("\n");
    let is_name = |c: char| c.is_alphanumeric() || c == '_';
    let mut found = Vec::new();
    let mut groups: Vec<Vec<String>> = Vec::new();
    let mut path = Vec::new();
    let mut rest = code.as_str();
    while let Some(next) = rest.chars().next() {
        let length = rest.find(|c| !is_name(c)).unwrap_or(rest.len());
        if length == 0 {
            match next {
                '{' if !path.is_empty() => groups.push(std::mem::take(&mut path)),
                '}' => drop(groups.pop()),
                _ if !path.is_empty() => found.push([groups.concat(), std::mem::take(&mut path)].concat()),
                _ => {}
            }
            rest = &rest[next.len_utf8()..];
            continue;
        }
        path.push(rest[..length].to_owned());
        rest = rest[length..].strip_prefix("::").unwrap_or_else(|| {
            found.push([groups.concat(), std::mem::take(&mut path)].concat());
            &rest[length..]
        });
    }
    found
}

/// The sets of modules that all reach one another.
fn cycles(graph: &Graph) -> BTreeSet<BTreeSet<&Module>> {
    let reach = |start| {
        let mut seen = BTreeSet::new();
        let mut todo = vec![start];
        while let Some(module) = todo.pop() {
            todo.extend(graph.get(module).into_iter().flatten().filter(|next| seen.insert(*next)));
        }
        (start, seen)
    };
    let reached: BTreeMap<&Module, BTreeSet<&Module>> = graph.keys().map(reach).collect();
    let returns = |from: &Module, to: &Module| reached.get(from).is_some_and(|all| all.contains(to));
    let all = reached.iter().map(|(start, seen)| seen.iter().copied().filter(|other| returns(other, start)).collect());
    all.filter(|cycle: &BTreeSet<_>| !cycle.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cycle_is_found_through_groups_parents_and_inline_paths() {
        let files = [
            ("records", "mod app;\nfn f() { app::g() }"),
            ("records/app", "use crate::{other::X, loops::{self, Y}};"),
            ("loops", "fn f() { super::records::f() }"),
            ("other", "// crate::loops::f\n#[cfg(test)]\nmod tests {\n use crate::loops; }"),
        ];
        let graph =
            graph(&files.map(|(path, text)| (path.split('/').map(str::to_owned).collect(), text.to_owned())).into());
        assert_eq!(Vec::from_iter(cycles(&graph).iter().map(BTreeSet::len)), [3]);
        assert_eq!(upward_imports(&graph), ["controller/src/records/app.rs imports loops, which is not below it"]);
    }

    #[test]
    fn operation_may_not_import_an_endpoint() {
        let files = [("endpoints", ""), ("operations", ""), ("operations/compose", "use crate::endpoints::apps;")];
        let graph =
            graph(&files.map(|(path, text)| (path.split('/').map(str::to_owned).collect(), text.to_owned())).into());
        assert_eq!(upward_imports(&graph).len(), 1);
    }
}
