//! Checks of the source tree: which modules may import which, what pure code may not use, and whether the documents
//! are current. Each failure names the rule and how to meet it.

mod command_names;
mod compared_commands;
mod fuzz_corpus;
mod generated;
mod habits;
mod links;
mod node_folders;
mod type_sizes;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// Each module and the modules that it may import. A row names only earlier rows, which rules out cycles.
#[rustfmt::skip]
const LAYERS: &[(&str, &str)] = &[
    ("types", ""),
    ("tls", "types"),
    ("env", "types tls"),
    ("metrics", "types"),
    ("glob", ""),
    ("resp", "types"),
    ("config", "types tls glob resp"),
    // Pure data types and their operations.
    ("json", "types"),
    ("datatypes", "types resp"),
    ("rdb", "types datatypes resp json"),
    ("search", "types glob json datatypes resp"),
    ("version", "types"),
    ("record", "types datatypes version"),
    ("ring", "types version"),
    ("acl", "types glob version"),
    // Protocols, as pure state machines.
    ("membership", "types version ring"),
    ("protocol", "types glob resp version record ring membership"),
    // Synchronous storage, without sockets or Redis.
    ("store", "types"),
    // The state of one connection, to a client or to a peer.
    ("session", "types glob resp acl"),
    ("peer", "types tls env metrics config version record ring membership protocol"),
    // The keys of one node, in memory and on disk.
    ("engine", "types env config json datatypes resp version record membership protocol store session acl"),
    // The node: its engine, its settings, and the state of the cluster's protocols and of clients.
    ("node", "types tls env metrics config json glob datatypes resp search version record ring membership
        protocol store session acl engine"),
    // Surface.
    ("commands", "types env metrics config json glob rdb datatypes resp search version record ring membership
        session engine node acl"),
    ("replication", "types env metrics config resp search version record ring membership protocol store session peer
        engine node commands"),
    ("worker", "types env config resp version protocol session peer engine node commands replication"),
    ("repair", "types env config version protocol store engine node replication worker"),
    ("control", "types env config version ring membership protocol store peer engine node commands replication
        worker repair"),
    ("server", "types env config resp search rdb version ring membership protocol store session peer engine node
        commands replication worker repair control"),
    // Builds with the feature `simulation` only: whole clusters in one thread.
    ("sim", "types env config version record store engine node server"),
    ("http", "types tls env metrics config resp json acl session engine node commands server"),
    ("cli", "glob types tls env metrics config json search resp rdb acl record store session peer engine node
        commands replication server http"),
];

/// Pure modules. They receive time and randomness as arguments, and use no files, sockets or tasks.
const PURE: &[&str] = &[
    "types",
    "glob",
    "json",
    "search",
    "rdb",
    "datatypes",
    "resp",
    "version",
    "record",
    "ring",
    "acl",
    "membership",
    "protocol",
];

/// Names that pure code may not use, in addition to those that clippy forbids everywhere.
const IMPURE: &[&str] = &[
    "tokio",
    "std::fs",
    "std::net",
    "std::thread",
    "std::process",
    ".await",
    "std::env::",
];

/// Names that `store` may not use, since it is synchronous and has no network access.
const FOREIGN_TO_STORE: &[&str] = &["tokio", ".await", "std::net"];

fn sources() -> Vec<(PathBuf, String)> {
    files_under("src")
}

fn files_under(folder: &str) -> Vec<(PathBuf, String)> {
    fn walk(directory: &Path, found: &mut Vec<(PathBuf, String)>) {
        let entries = fs::read_dir(directory).expect("src is readable");
        for entry in entries {
            let path = entry.expect("src is readable").path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let text = fs::read_to_string(&path).expect("sources are UTF-8");
                found.push((path, text));
            }
        }
    }
    let mut found = Vec::new();
    walk(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(folder),
        &mut found,
    );
    found.sort();
    found
}

/// The top-level module that a file belongs to.
fn module_of(path: &Path) -> String {
    let relative = path
        .strip_prefix(Path::new(env!("CARGO_MANIFEST_DIR")).join("src"))
        .expect("the file is under src");
    let first = relative.components().next().expect("a file has a name");
    first
        .as_os_str()
        .to_string_lossy()
        .trim_end_matches(".rs")
        .to_owned()
}

fn is_test_file(path: &Path) -> bool {
    let text = path.to_string_lossy();
    [
        "/tests/",
        "/tests.rs",
        "/testing.rs",
        "/testing/",
        "/contract.rs",
        "/laws.rs",
    ]
    .iter()
    .any(|part| text.contains(part))
        || text.ends_with("_tests.rs")
}

/// The numbered lines that are not part of an item marked `#[cfg(test)]`.
///
/// Relies on rustfmt: an item ends at the first line that has the indentation of its attribute and ends with `;`, `,`
/// or `}`.
fn outside_tests(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut test_indent = None;
    (1..).zip(text.lines()).filter(move |(_, line)| {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if test_indent.is_none() && content == "#[cfg(test)]" {
            test_indent = Some(indent);
        }
        let is_test = test_indent.is_some();
        let code = content.split("//").next().unwrap_or_default().trim_end();
        if test_indent == Some(indent) && code.ends_with([';', ',', '}']) {
            test_indent = None;
        }
        !is_test
    })
}

/// The lines outside tests, without comments.
fn code(text: &str) -> impl Iterator<Item = (usize, &str)> {
    outside_tests(text).filter(|(_, line)| !line.trim_start().starts_with("//"))
}

fn words_after<'a>(line: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    line.match_indices(prefix).map(move |(at, _)| {
        let rest = &line[at + prefix.len()..];
        let end = rest
            .find(|c: char| !c.is_alphanumeric() && c != '_')
            .unwrap_or(rest.len());
        &rest[..end]
    })
}

#[test]
fn the_layer_table_has_no_cycle() {
    for (row, (module, imports)) in LAYERS.iter().enumerate() {
        for import in imports.split_whitespace() {
            let above = LAYERS[..row].iter().any(|(name, _)| *name == import);
            assert!(
                above,
                "{module} may import {import} only if it stands above it in LAYERS"
            );
        }
    }
}

#[test]
fn imports_point_down() {
    let allowed: BTreeMap<_, _> = LAYERS.iter().copied().collect();
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        let module = module_of(&path);
        if matches!(module.as_str(), "lib" | "main") || is_test_file(&path) {
            continue;
        }
        let Some(imports) = allowed.get(module.as_str()) else {
            wrong.push(format!(
                "{}: module {module} has no row in LAYERS",
                path.display()
            ));
            continue;
        };
        for (number, line) in code(&text) {
            for import in words_after(line, "crate::") {
                let known = allowed.contains_key(import);
                if known && import != module && !imports.split_whitespace().any(|it| it == import) {
                    wrong.push(format!(
                        "{}:{number}: {module} may not import {import}: move the code up, or the \
                         thing it needs down",
                        path.display()
                    ));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn pure_modules_use_no_io() {
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        let module = module_of(&path);
        let banned: &[&str] = if PURE.contains(&module.as_str()) {
            IMPURE
        } else if module == "store" {
            FOREIGN_TO_STORE
        } else {
            continue;
        };
        if is_test_file(&path) {
            continue;
        }
        for (number, line) in code(&text) {
            for word in banned.iter().filter(|word| line.contains(**word)) {
                wrong.push(format!(
                    "{}:{number}: {module} is pure and may not name {word}: make it an argument",
                    path.display()
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

/// Only `engine` and `store` access the memtable, so the simulator cannot bypass the real write path.
#[test]
fn only_the_engine_and_the_store_access_the_memtable() {
    /// Backups and the indexer walk whole partitions, and a seat's commit sets the state of the keys that it writes.
    const EXCEPTIONS: &[&str] = &[
        "node/backup/frozen.rs",
        "node/backup/mod.rs",
        "node/search/walk.rs",
        "node/transaction/apply.rs",
        "node/transaction/merge.rs",
    ];
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        let may_access = matches!(module_of(&path).as_str(), "engine" | "store")
            || EXCEPTIONS.iter().any(|it| path.ends_with(it));
        if may_access || is_test_file(&path) {
            continue;
        }
        let names = |line: &str| {
            ["store::table", "space_mut("]
                .iter()
                .any(|word| line.contains(word))
        };
        for (number, _) in code(&text).filter(|(_, line)| names(line)) {
            wrong.push(format!("{}:{number}: ask `Locked` instead", path.display()));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn every_file_says_what_it_is() {
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        if !text.starts_with("//!") {
            wrong.push(format!(
                "{}: begin with `//!`: what it is, why",
                path.display()
            ));
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
}

#[test]
fn nothing_is_left_for_later() {
    let mut wrong = Vec::new();
    for (path, text) in sources() {
        for (number, line) in text.lines().enumerate() {
            for word in ["TODO", "FIXME", "XXX", "todo!(", "unimplemented!(", "dbg!("] {
                if line.contains(word) {
                    wrong.push(format!("{}:{}: {word}", path.display(), number + 1));
                }
            }
        }
    }
    assert!(
        wrong.is_empty(),
        "finish it, or say in an issue what is missing:\n{}",
        wrong.join("\n")
    );
}

/// Checks the paths that documents cite in backquotes, relative to the root, to `src` or to the document.
#[test]
fn documents_name_files_that_are_there() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut documents: Vec<PathBuf> = [
        "",
        "docs",
        "docs/internals",
        "benches",
        "compat",
        "compat/differential",
    ]
    .iter()
    .flat_map(|folder| fs::read_dir(root.join(folder)).expect("is a folder"))
    .map(|entry| entry.expect("is readable").path())
    .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
    .collect();
    documents.sort();
    let (mut wrong, mut named) = (Vec::new(), 0);
    for document in documents {
        let text = fs::read_to_string(&document).expect("documents are UTF-8");
        let beside = document.parent().expect("is in a folder");
        for name in text.split('`').skip(1).step_by(2) {
            let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
            let is_path = ["rs", "py", "md"].contains(&extension);
            if !is_path || name.contains([' ', '*', '{']) {
                continue;
            }
            named += 1;
            let places = [
                root.join(name),
                root.join("src").join(name),
                beside.join(name),
            ];
            if !places.iter().any(|place| place.exists()) {
                wrong.push(format!("{} names {name}", document.display()));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{}", wrong.join("\n"));
    assert!(
        named > 20,
        "only {named} files are named: are they found at all?"
    );
}

#[test]
fn the_lines_of_code_are_found() {
    // The checks above must be able to fail, so verify that they detect an injected import and word.
    let sample = "//! x\nuse crate::server::Server;\n// crate::server in a comment\n";
    let seen: Vec<_> = code(sample)
        .flat_map(|(_, line)| words_after(line, "crate::"))
        .collect();
    assert_eq!(seen, ["server"]);
}

#[test]
fn a_test_item_hides_only_itself() {
    let items = [
        "#[cfg(test)]\nmod tests;\n",
        "#[cfg(test)]\nmod tests; // A comment.\n",
        "#[cfg(test)]\n/// A comment;\n#[derive(Debug)]\nstruct Probe {\n    a: u8,\n}\n",
        "#[cfg(test)]\nuse a::{\n    B,\n};\n",
        "#[cfg(test)]\nfn f<T>(\n    t: T,\n) where\n    T: Copy,\n{\n    g();\n\n}\n",
        "#[cfg(test)]\nmod tests {\n    #[cfg(test)]\n    use a::B;\n    fn f() {}\n}\n",
        "    #[cfg(test)]\n    field: u8,\n",
        "    #[cfg(test)]\n    fn method() {\n        g();\n    }\n",
    ];
    for item in items {
        let text = format!("before\n{item}after\n");
        let seen: Vec<_> = code(&text).collect();
        let last = text.lines().count();
        assert_eq!(seen, [(1, "before"), (last, "after")], "{item}");
    }
}

/// The names under `[dependencies]` or `[dev-dependencies]` that no line of `sources` uses as a path.
fn unused_dependencies(manifest: &str, table: &str, sources: &[(PathBuf, String)]) -> Vec<String> {
    let manifest: toml::Table = manifest.parse().expect("the manifest is TOML");
    let names = manifest.get(table).and_then(toml::Value::as_table);
    let is_used = |name: &str| {
        let path = format!("{}::", name.replace('-', "_"));
        let mut lines = sources.iter().flat_map(|(_, text)| text.lines());
        lines.any(|line| {
            let is_inner = |c: char| c.is_alphanumeric() || c == '_';
            let mut before = line.match_indices(&path).map(|(at, _)| &line[..at]);
            before.any(|before| {
                !before.trim_end_matches("::").ends_with(is_inner) && !before.contains("//")
            })
        })
    };
    let names = names.expect("the manifest has the table").keys();
    names.filter(|name| !is_used(name)).cloned().collect()
}

#[test]
fn every_dependency_is_used() {
    let manifest = include_str!("../../Cargo.toml");
    let mut files = sources();
    let mut unused = unused_dependencies(manifest, "dependencies", &files);
    files.extend(files_under("tests"));
    unused.extend(unused_dependencies(manifest, "dev-dependencies", &files));
    // Listed only to pin its version.
    unused.retain(|name| name != "lsm-tree");
    assert!(unused.is_empty(), "remove from Cargo.toml: {unused:?}");
}

#[test]
fn an_unused_dependency_is_found() {
    let manifest = "[dependencies]\na-b = '1'\nc = '1'\nd = '1'\ne = '1'\n";
    let source = "use a_b::X; // c::Y\nuse crate::d::Z;\nuse ::e::W;\n".to_owned();
    let unused = unused_dependencies(manifest, "dependencies", &[(PathBuf::new(), source)]);
    assert_eq!(unused, ["c", "d"]);
}
