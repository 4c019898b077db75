//! Style as a test: sizes, the one direction of imports, where `unsafe` may stand, leftovers, and the docs: their width,
//! their links, and that the reference has every setting, INFO field and command.

use std::fs;
use std::path::{Path, PathBuf};

use redisraft_introspection::help;
use redisraft_model::settings::{Kind, SETTINGS, Setting, Value};
use redisraft_net::Rejections;

/// No source file is longer.
const MAX_LINES: usize = 900;
/// Where the prose of the docs wraps.
const MAX_COLUMNS: usize = 120;

/// The crates that know nothing of the module, and import no other crate of the project. Any crate may import them.
const GROUND: [&str; 5] = ["consensus", "resp", "storage", "text", "threads"];
/// The other crates in `crates/`, from the lowest up. Each may import those that it lists. The root crate may import all.
const ARROWS: &[(&str, &[&str])] = &[
    ("search", &[]),
    ("model", &[]),
    ("net", &["model"]),
    ("gateway", &["net", "model"]),
    ("node", &["net", "model", "gateway"]),
    ("backup", &["model"]),
    ("machine", &["model"]),
    ("replicas", &["net", "model"]),
    ("frontend", &["net", "model"]),
    ("config", &["model", "frontend"]),
    ("introspection", &["net", "model", "replicas", "frontend"]),
    ("admin", &["net", "model", "frontend", "introspection"]),
    ("groups", &["net", "model", "frontend", "introspection", "admin"]),
    ("restore", &["net", "model", "backup", "machine", "frontend", "config"]),
];

/// The folders of `crates/frontend/src/` that know nothing of clients. Each may name only those before it.
const FRONTEND_LAYERS: [&str; 2] = ["replay", "keyspace"];

/// The files of `crates/backup/src/` that all others use. Each may name only those before it.
const BACKUP_LAYERS: [&str; 2] = ["clock", "error"];

/// What the peers exchange. It names neither the node nor one of its components.
const NODE_LAYERS: [&str; 2] = ["limits", "frames"];

/// The lower layers of `crates/storage/src/log/`. Each may name only those before it; the other files of `crates/storage/src/log/` lie above them all.
const LOG_LAYERS: [&str; 8] = ["limits", "entry", "error", "stats", "disk", "format", "reading", "writing"];
/// Plain definitions of `crates/storage/src/log/mod.rs`, which every layer may name.
const LOG_COMMON: [&str; 3] = ["HardState", "SharedNotify", "lock"];

/// The layers of `src/redis/` below its entry points. Each may name only those before it, so none names the global state.
const REDIS_LAYERS: [&str; 8] =
    ["sys", "config", "acl", "clients", "dataset", "admin", "introspection", "filter"];

/// The only places with `unsafe`: the FFI, mapping a file, asking for a lease of one, and the sandbox's forks.
const UNSAFE_ALLOWED: [&str; 4] = [
    "src/redis/sys/",
    "crates/storage/src/log/disk/map.rs",
    "crates/storage/src/log/disk/file_in_use.rs",
    "sandbox/src/process.rs",
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The files below `directory`. All paths are relative to the root.
fn paths(directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut open = vec![root().join(directory)];
    while let Some(path) = open.pop() {
        if path.is_file() {
            found.push(path.strip_prefix(root()).expect("below the root").display().to_string());
        } else if path.is_dir() && !path.ends_with("target") && !path.ends_with(".git") {
            let entries = fs::read_dir(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            open.extend(entries.map(|entry| entry.expect("a directory entry").path()));
        }
    }
    found.sort();
    found
}

/// The files below `directory` whose name ends with one of `ends`, with their text.
fn files(directory: &str, ends: &[&str]) -> Vec<(String, String)> {
    let found = paths(directory).into_iter().filter(|path| ends.iter().any(|end| path.ends_with(end)));
    found.map(|path| (path.clone(), fs::read_to_string(root().join(path)).expect("a text file"))).collect()
}

fn sources() -> Vec<(String, String)> {
    let mut found = [files("src", &[".rs"]), files("crates", &[".rs"])].concat();
    found.retain(|(path, _)| !is_test_program(path));
    assert!(found.len() > 5, "the sources were not found below {}", root().display());
    found
}

fn is_test_program(path: &str) -> bool {
    path.starts_with("tests/") || path.starts_with("crates/") && path.split('/').nth(2) == Some("tests")
}

fn test_programs() -> Vec<(String, String)> {
    files("", &[".rs"]).into_iter().filter(|(path, _)| is_test_program(path)).collect()
}

fn programs() -> Vec<(String, String)> {
    [files("raftlog-tool", &[".rs"]), files("sandbox", &[".rs"]), files("setup", &[".rs"])].concat()
}

/// A line without its comment (good enough for words: a `//` inside a string ends the line here).
fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

fn words(line: &str) -> impl Iterator<Item = &str> {
    line.split(|letter: char| !letter.is_alphanumeric() && letter != '_')
}

/// The modules of the crate that a file of `room` names, by absolute paths or by climbing out with `super`.
fn named_modules(path: &str, text: &str) -> Vec<String> {
    let depth = path.split('/').count() - 2 - usize::from(path.ends_with("/mod.rs"));
    let mut climb = "super::".repeat(depth + 1);
    let mut named = Vec::new();
    for line in text.lines().map(code) {
        if line == "mod tests {" {
            climb.push_str("super::"); // to the end of the file, one module deeper
        }
        for prefix in ["crate::", &climb] {
            for (position, _) in line.match_indices(prefix) {
                let before = &line[..position];
                if !before.ends_with("super::") && !before.ends_with(|letter: char| letter.is_alphanumeric())
                {
                    named.extend(first_names(&line[position + prefix.len()..]));
                }
            }
        }
    }
    named
}

/// The first segments of a path, or of each path of a `{..}` group.
fn first_names(path: &str) -> Vec<String> {
    let first = |part: &str| words(part.trim()).next().unwrap_or_default().to_owned();
    match path.strip_prefix('{') {
        None => vec![first(path)],
        Some(group) => {
            let (mut level, mut parts, mut part) = (0, Vec::new(), String::new());
            for letter in group.chars() {
                match letter {
                    '{' => level += 1,
                    '}' if level == 0 => break,
                    '}' => level -= 1,
                    ',' if level == 0 => parts.push(std::mem::take(&mut part)),
                    _ => part.push(letter),
                }
            }
            parts.push(part);
            parts.iter().map(|part| first(part)).filter(|name| !name.is_empty()).collect()
        }
    }
}

#[test]
fn no_source_file_is_too_long() {
    for (path, text) in [sources(), test_programs(), programs()].concat() {
        let lines = text.lines().count();
        assert!(lines <= MAX_LINES, "{path} has {lines} lines, more than {MAX_LINES}");
    }
}

#[test]
fn the_way_of_a_command_has_few_loose_files() {
    let loose: Vec<_> =
        paths("crates/frontend/src").into_iter().filter(|path| path.split('/').count() == 4).collect();
    assert!(loose.len() <= 8, "give a subject of these a folder, or move it out: {loose:?}");
}

#[test]
fn no_further_file_extends_the_node() {
    let extends = |text: &str| text.lines().any(|line| line == "impl Node {");
    let found: Vec<_> =
        files("crates/node/src", &[".rs"]).into_iter().filter(|(_, text)| extends(text)).collect();
    let paths: Vec<_> = found.iter().map(|(path, _)| path).collect();
    assert!(
        (1..=24).contains(&paths.len()),
        "write a component, as crates/node/src/rotation/machine.rs is: {paths:?}"
    );
}

#[test]
fn every_source_file_says_first_what_it_is() {
    for (path, text) in sources() {
        assert!(text.starts_with("//! "), "{path} does not open with a `//!` comment");
    }
}

#[test]
fn unsafe_stands_only_where_it_may() {
    for (path, text) in [sources(), programs()].concat() {
        if UNSAFE_ALLOWED.iter().any(|allowed| path.starts_with(allowed)) {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            assert!(!words(code(line)).any(|word| word == "unsafe"), "{path}:{}: unsafe: {line}", number + 1);
        }
    }
}

/// Clippy requires a `# Safety` section only on public functions.
#[test]
fn each_unsafe_function_has_a_safety_section() {
    for (path, text) in sources() {
        let mut has_section = false;
        for line in text.lines().map(str::trim) {
            let is_unsafe =
                ["unsafe fn ", "unsafe extern \"C\" fn "].iter().any(|it| code(line).contains(it));
            assert!(has_section || !is_unsafe, "{path}: no `# Safety` section: {line}");
            let is_heading = line.starts_with("///") || line.starts_with("#[");
            has_section = line == "/// # Safety" || has_section && is_heading;
        }
    }
}

/// See `without_links` in `crates/backup/src/directory.rs`.
#[test]
fn the_module_frees_no_memory_of_the_c_library() {
    for (path, text) in sources().into_iter().filter(|(path, _)| !path.contains("/tests")) {
        for line in text.lines().take_while(|line| *line != "mod tests {") {
            let is_allocating = |word| ["canonicalize", "realpath", "strdup"].contains(&word);
            assert!(!words(code(line)).any(is_allocating), "{path}: this crashes some servers: {line}");
        }
    }
}

#[test]
fn imports_point_one_way() {
    for (path, text) in
        sources().into_iter().filter(|(path, _)| path != "src/lib.rs" && path.contains("src/"))
    {
        let room = path.strip_prefix("crates/").and_then(|inner| inner.split('/').next());
        let allowed = room.filter(|room| !GROUND.contains(room)).map(|room| {
            ARROWS.iter().find(|(name, _)| *name == room).unwrap_or_else(|| panic!("add {room} to ARROWS")).1
        });
        for line in text.lines().map(code) {
            // The plain data of the links is a part of the interface of `net`.
            let is_of_links = room == Some("net") && line.starts_with("pub use redisraft_model::links::");
            assert!(
                is_of_links || !hides_a_crate(line),
                "{path}: name the crate and the item where you use it: {line}"
            );
            for other in words(line).filter_map(|word| word.strip_prefix("redisraft_")) {
                let is_below =
                    allowed.is_some_and(|allowed| GROUND.contains(&other) || allowed.contains(&other));
                assert!(room.is_none() || is_below, "{path}: this crate may not name {other}");
            }
        }
    }
    check_layers("crates/frontend/src", &FRONTEND_LAYERS, &[]);
}

/// Whether the line imports a crate of the project whole or under another name, or exports its items again.
fn hides_a_crate(line: &str) -> bool {
    let Some((before, path)) = line.split_once("use redisraft") else { return false };
    let rest = path.trim_start_matches(|letter: char| letter.is_alphanumeric() || letter == '_');
    before.contains("pub") || ["::*", "::{self", " as "].iter().any(|whole| rest.starts_with(whole))
}

/// Checks that each of the `layers` of a room names only the layers up to itself, and the `common` definitions.
fn check_layers(folder: &str, layers: &[&str], common: &[&str]) {
    let room = folder.rsplit('/').next().expect("a name");
    for (level, layer) in layers.iter().enumerate() {
        let found = [format!("{folder}/{layer}"), format!("{folder}/{layer}.rs")]
            .map(|path| files(&path, &[".rs"]))
            .concat();
        assert!(!found.is_empty(), "{folder}/ has no {layer}");
        for (path, text) in found {
            // The file is read as if the room were the root of a crate.
            let text = match room {
                "src" => text,
                _ => text.replace("crate::", "outer::").replace(&format!("outer::{room}::"), "crate::"),
            };
            for name in named_modules(&path.replace(folder, "src"), &text) {
                let fine = layers[..=level].iter().chain(common).any(|allowed| *allowed == name);
                assert!(fine, "{path}: {layer} may not name {room}::{name}");
            }
        }
    }
}

#[test]
fn imports_inside_the_storage_point_one_way() {
    for (path, text) in files("crates/storage/src/log", &[".rs"]) {
        assert!(!text.contains("crate::snapshot"), "{path}: the log may not name snapshots");
    }
    check_layers("crates/storage/src/log", &LOG_LAYERS, &LOG_COMMON);
}

#[test]
fn the_errors_of_backups_lie_below_their_folders() {
    check_layers("crates/backup/src", &BACKUP_LAYERS, &[]);
}

#[test]
fn the_gate_lies_below_the_dispatch_of_commands() {
    for (path, text) in files("crates/frontend/src/gate", &[".rs"]) {
        let named = named_modules(&path.replace("crates/frontend/", ""), &text);
        let above =
            named.iter().find(|name| ["dispatch", "command_table", "clients"].contains(&name.as_str()));
        assert_eq!(above, None, "{path}");
    }
}

#[test]
fn the_frames_lie_below_the_node() {
    check_layers("crates/node/src", &NODE_LAYERS, &[]);
}

#[test]
fn imports_inside_the_module_point_one_way() {
    check_layers("src/redis", &REDIS_LAYERS, &[]);
}

#[test]
fn only_the_boundary_names_the_module_api() {
    for (path, text) in sources().into_iter().filter(|(path, _)| !path.starts_with("src/redis/sys/")) {
        let named = text
            .lines()
            .map(code)
            .find(|line| line.contains("redis_module") && !line.contains("raw::KeyType"));
        assert_eq!(named, None, "{path}");
    }
}

#[test]
fn every_symbol_outside_the_module_api_is_listed() {
    let list = fs::read_to_string(root().join("src/redis/sys/internals/mod.rs")).expect("the list");
    let lookups = ["symbol(c", "function(c", ">(c", "function(library, c"];
    let sources = files("src/redis/sys", &[".rs"]);
    let used: Vec<String> =
        sources.iter().flat_map(|(_, text)| lookups.map(|call| literals(text, call))).flatten().collect();
    assert!(used.len() > 50, "only {used:?} were found");
    assert_eq!(
        used.iter().find(|name| !list.contains(&format!("`{name}`"))),
        None,
        "add it to sys/internals/mod.rs"
    );
}

#[test]
fn every_fallback_of_the_module_has_a_test() {
    let test = fs::read_to_string(root().join("tests/server/fallbacks.rs")).expect("the test");
    let sources = files("src/redis", &[".rs"]);
    let text = sources.iter().flat_map(|(_, text)| text.split_whitespace()).collect::<String>();
    let features = literals(&text, "probes::probe(");
    assert!(features.len() > 5, "only {features:?} were found");
    assert_eq!(features.iter().find(|name| !test.contains(&format!("\"{name}\""))), None);
}

/// A parser is known by its name, so one with another name goes unnoticed.
#[test]
fn every_parser_has_a_fuzz_target() {
    let list = fs::read_to_string(root().join("fuzz/parsers.txt")).expect("the list of parsers");
    let lines = list.lines().filter(|line| !line.starts_with('#'));
    let listed: Vec<_> = lines.map(|line| line.split_once(' ').expect("a file and a target")).collect();
    for (path, target) in &listed {
        assert!(root().join(path).is_file(), "fuzz/parsers.txt: there is no {path}");
        let is_target = root().join(format!("fuzz/fuzz_targets/{target}.rs")).is_file();
        assert!(is_target || target.starts_with("none: "), "fuzz/parsers.txt: there is no target {target}");
    }
    let all = sources().into_iter().chain(files("raftlog-tool/src", &[".rs"]));
    for (path, text) in all.filter(|(path, _)| !path.contains("/tests")) {
        let product = text.split("mod tests {").next().unwrap_or_default();
        let parses = ["fn parse", "fn decode", "fn from_str"].iter().any(|start| product.contains(start));
        let is_listed = listed.iter().any(|(file, _)| *file == path);
        assert!(
            !parses || is_listed,
            "{path} has a parser: run it in a fuzz target, and name that in fuzz/parsers.txt"
        );
    }
}

/// The name of each test in `text` whose own body has a `return` without a value. Helpers and closures may have one.
fn tests_that_return(text: &str) -> Vec<&str> {
    let tests = text.split("#[test]\n").skip(1).filter_map(|rest| {
        let (name, body) = rest.split_once("fn ")?.1.split_once('(')?;
        let depth = rest.len() - rest.trim_start().len();
        let end = format!("\n{}}}", " ".repeat(depth));
        // A statement of the test itself, or of a block of its own such as `if`, is at most two levels deeper.
        let mut lines = body.split(&end).next()?.lines().filter(|line| {
            let indent = line.len() - line.trim_start().len();
            indent <= depth + 4 || (indent == depth + 8 && line.trim_start().starts_with("return"))
        });
        let returns = ["return;", "return }", "return println!", "return eprintln!"];
        lines.any(|line| returns.iter().any(|text| code(line).contains(text))).then_some(name)
    });
    tests.collect()
}

#[test]
fn no_test_passes_without_having_run() {
    for (path, text) in ["src", "crates", "tests", "raftlog-tool", "sandbox", "setup"]
        .into_iter()
        .flat_map(|it| files(it, &[".rs"]))
    {
        assert_eq!(tests_that_return(&text), [""; 0], "{path}: state the precondition with `require!`");
        for line in text.lines().filter(|line| line.trim_start().starts_with("#[ignore")) {
            let is_explained =
                line.contains("scripts/") || line.contains("a measurement") || line.contains("a program");
            assert!(is_explained, "{path}: name the script that runs the test: {line}");
        }
    }
}

#[test]
fn every_excused_test_exists() {
    let list = files("tests/excused.txt", &[""]).remove(0).1;
    let tests = [sources(), test_programs()].concat();
    for test in list.lines().filter(|line| !line.is_empty() && !line.starts_with(['#', '['])) {
        let (module, name) = test.rsplit_once("::").expect("a module and a test");
        let (module, name) =
            (format!("/{}", module.trim_end_matches("::tests").replace("::", "/")), format!("fn {name}()"));
        let exists = tests.iter().any(|(path, text)| path.contains(&module) && text.contains(&name));
        assert!(exists, "tests/excused.txt: there is no test {test}");
    }
}

#[test]
fn each_release_has_notes_with_a_date() {
    let (releases, index) = (include_str!("../RELEASES"), include_str!("../docs/changelog.md"));
    for line in releases.lines().filter(|line| !line.starts_with('#')) {
        let (version, _commit) = line.split_once(' ').expect("a line of RELEASES has a version and a commit");
        let page = format!("releases/{version}.md");
        let notes = fs::read_to_string(root().join("docs").join(&page)).unwrap_or_default();
        let date = notes.strip_prefix(&format!("# Release {version}\n\n")).and_then(|it| it.lines().next());
        let Some(date) = date.filter(|date| date.starts_with("20")) else {
            panic!("docs/{page} must begin with the heading Release {version} and a date below it")
        };
        let row = format!("| [{version}]({page}) | {date} |");
        assert!(index.contains(&row), "docs/changelog.md has no row {row}");
    }
}

#[test]
fn nothing_is_left_over() {
    // Spelled in parts, so that this file is clean by its own measure.
    let marks = [["TO", "DO"], ["FIX", "ME"], ["dbg", "!("], ["todo", "!("], ["unimplemented", "!("]]
        .map(|parts| parts.concat());
    for directory in
        ["src", "crates", "tests", "raftlog-tool", "sandbox", "setup", "examples", "scripts", "docs"]
    {
        for (path, text) in files(directory, &[".rs", ".sh", ".md", ".toml"]) {
            for (number, line) in text.lines().enumerate() {
                for mark in &marks {
                    assert!(!line.contains(mark.as_str()), "{path}:{}: {mark}: {line}", number + 1);
                }
            }
        }
    }
}

#[test]
fn no_file_names_a_path_of_one_machine() {
    let prefixes = ["work", "root", "home"].map(|name| format!("/{name}/"));
    for (path, text) in files("", &[".rs", ".sh", ".md", ".toml", "run"]) {
        for (number, line) in text.lines().enumerate() {
            for prefix in &prefixes {
                // A path starts there; `target/work/` or a web address does not name one.
                let starts = line.match_indices(prefix.as_str()).any(|(position, _)| {
                    !line[..position]
                        .ends_with(|letter: char| letter.is_alphanumeric() || "/.}-_".contains(letter))
                });
                assert!(!starts, "{path}:{}: a path of one machine: {line}", number + 1);
            }
        }
    }
}

/// The targets of the `[text](target)` links of a document, outside code blocks.
fn links(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut in_code = false;
    for line in text.lines() {
        in_code ^= line.trim_start().starts_with("```");
        if in_code {
            continue;
        }
        for (position, _) in line.match_indices("](") {
            let target = &line[position + 2..];
            found.extend(target.split(')').next().map(str::to_owned));
        }
    }
    found
}

/// The anchors that headings make, as GitHub forms them.
fn anchors(text: &str) -> Vec<String> {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    headings
        .map(|heading| {
            let heading = heading.trim_start_matches('#').trim().to_lowercase();
            let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
            kept.map(|letter| if letter == ' ' { '-' } else { letter }).collect()
        })
        .collect()
}

#[test]
fn links_of_the_documents_resolve() {
    let mut checked = 0;
    for (path, text) in files("", &[".md"]) {
        for link in links(&text) {
            if link.contains("://") || link.starts_with("mailto:") {
                continue;
            }
            let (file, anchor) =
                link.split_once('#').map_or((link.as_str(), None), |(file, anchor)| (file, Some(anchor)));
            let own = root().join(&path);
            let target: PathBuf = match file {
                "" => own,
                _ => own.parent().expect("a file has a directory").join(file),
            };
            assert!(target.exists(), "{path}: the link {link} leads nowhere");
            if let Some(anchor) = anchor {
                let text = fs::read_to_string(&target).expect("a linked document");
                assert!(anchors(&text).iter().any(|known| known == anchor), "{path}: no heading for {link}");
            }
            checked += 1;
        }
    }
    assert!(checked > 0, "no document has a link");
}

/// The files that the .deb, and so the tarball, installs as documentation. Each keeps its path of the repository.
fn installed_docs() -> Vec<String> {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the manifest");
    let mut installed = Vec::new();
    for line in manifest.lines() {
        let [_, source, _, target, ..] = line.split('"').collect::<Vec<_>>()[..] else { continue };
        let Some(directory) = target.strip_prefix("usr/share/doc/redis-raft/") else { continue };
        let pattern = source.strip_prefix(directory).unwrap_or_else(|| panic!("{source} moves to {target}"));
        let is_named = |name: &str| match pattern.strip_suffix('*') {
            Some("**/") => true,
            Some(start) => name.starts_with(start) && !name.contains('/'),
            None => name == pattern,
        };
        let found = paths(directory).into_iter().filter(|path| is_named(&path[directory.len()..]));
        let before = installed.len();
        installed.extend(found);
        assert!(installed.len() > before, "Cargo.toml: there is no {source}");
    }
    installed
}

#[test]
fn links_of_the_installed_documents_resolve() {
    let installed = installed_docs();
    assert!(installed.contains(&"docs/reference.md".to_owned()), "only {installed:?} were found");
    let real = |path: &Path| root().join(path).canonicalize().unwrap_or_default();
    let targets: Vec<PathBuf> = installed.iter().map(|path| real(path.as_ref())).collect();
    for (path, text) in files("", &[".md"]).into_iter().filter(|(path, _)| installed.contains(path)) {
        for link in links(&text).into_iter().filter(|link| !link.contains(':') && !link.starts_with('#')) {
            let target = real(&Path::new(&path).with_file_name(link.split('#').next().unwrap_or_default()));
            let is_installed = targets.iter().any(|file| file.starts_with(&target));
            assert!(is_installed, "{path} links to {link}: add it to the assets in Cargo.toml");
        }
    }
}

/// The lines of a document that are prose: no table, no code.
fn prose(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    text.lines().enumerate().filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence && !line.starts_with("    ") && !line.trim_start().starts_with('|')
    })
}

#[test]
fn the_documents_wrap_at_one_width() {
    for (path, text) in files("", &[".md"]) {
        for (number, line) in prose(&text) {
            let columns = line.chars().count();
            assert!(columns <= MAX_COLUMNS, "{path}:{}: {columns} columns: {line}", number + 1);
        }
    }
}

/// The pages that comments and messages send their readers to.
#[test]
fn pages_that_the_code_names_exist() {
    for (path, text) in files("", &[".rs", ".sh", ".toml"]) {
        for (position, _) in text.match_indices("docs/").filter(|_| path != "tests/tidy.rs") {
            let is_part = |letter: char| letter.is_alphanumeric() || "/-_.".contains(letter);
            let page = text[position..].split(|letter| !is_part(letter)).next().unwrap_or_default();
            let page = page.trim_end_matches('.');
            assert!(!page.ends_with(".md") || root().join(page).exists(), "{path}: there is no {page}");
        }
    }
}

/// The docs name code as `src/folder/`, `src/file.rs` or `src/file.rs::function`.
#[test]
fn code_that_the_documents_name_exists() {
    let mut functions = 0;
    for (page, text) in files("docs", &[".md"]) {
        let is_source = |span: &&str| span.starts_with("src/") || span.starts_with("crates/");
        for name in text.split('`').filter(is_source).filter(|span| !span.contains([' ', '*'])) {
            let (path, function) = name.split_once("::").unwrap_or((name, ""));
            assert!(root().join(path).exists(), "{page}: there is no {path}");
            if !function.is_empty() {
                let source = fs::read_to_string(root().join(path)).expect("a source file");
                let is_there = ['(', '<'].iter().any(|next| source.contains(&format!("fn {function}{next}")));
                assert!(is_there, "{page}: {path} has no function {function}");
                functions += 1;
            }
        }
    }
    assert!(functions > 10, "only {functions} functions were found");
}

#[test]
fn every_thread_is_in_the_architecture() {
    let page = fs::read_to_string(root().join("docs/internals/architecture.md")).expect("the architecture");
    let rows = rows(&page);
    let names = sources().into_iter().flat_map(|(_, source)| {
        [".name(", "spawn(", "spawn_scoped(scope,"].map(|call| literals(&source, call)).concat()
    });
    let threads: Vec<String> = names.filter(|name| name.starts_with("raft")).collect();
    assert!(threads.len() > 10, "only {threads:?} were found");
    for thread in threads {
        let has_row = rows.iter().any(|row| row[0].contains(&format!("`{thread}`")));
        assert!(has_row, "docs/internals/architecture.md has no row for the thread {thread}");
    }
}

/// The cells of each row of each table.
fn rows(text: &str) -> Vec<Vec<String>> {
    let tables = text.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    let cells = |row: &str| row.replace("\\|", "/").split('|').map(|cell| cell.trim().to_owned()).collect();
    tables.map(cells).collect()
}

fn reference(page: &str) -> String {
    fs::read_to_string(root().join("docs").join(page)).expect("a page of the reference")
}

/// What the reference says a setting accepts, in its own notation: `a to b`, `a or more`, or names.
fn is_range_of(setting: &Setting, cell: &str) -> bool {
    let is = |text: &str, number: u64| setting.parse(text) == Ok(Value::Number(number));
    match setting.kind {
        Kind::Bool { .. } => cell == "yes, no",
        Kind::Number { min, max, .. } => match (cell.split_once(" to "), cell.strip_suffix(" or more")) {
            (Some((least, most)), _) => is(least, min) && is(most, max),
            (None, Some(least)) => is(least, min) && max == i64::MAX as u64,
            (None, None) => false,
        },
        Kind::Text { .. } => cell == "text" || cell == "`host:port`",
        Kind::Enum { names, .. } => cell == names.join(", "),
    }
}

#[test]
fn every_setting_is_in_the_reference_with_its_default_and_range() {
    let rows = rows(&reference("settings.md"));
    for setting in SETTINGS {
        let name = format!("`raft.{}`", setting.name);
        let found: Vec<_> = rows.iter().filter(|row| row[0] == name).collect();
        let [row] = found[..] else { panic!("docs/settings.md has {} rows for {name}", found.len()) };
        let [_, default, range, change, meaning] = &row[..] else {
            panic!("{name}: a row of five cells: {row:?}")
        };
        let default = if default == "empty" { "" } else { default };
        assert_eq!(setting.parse(default), Ok(setting.default_value()), "the default of {name}");
        assert!(is_range_of(setting, range), "{name} accepts {}, not {range}", setting.expected());
        assert_eq!(change, if setting.immutable { "at load" } else { "any time" }, "{name}");
        assert!(!meaning.is_empty(), "{name} has no meaning");
    }
    let known = |name: &str| Setting::find(name.trim_matches('`').trim_start_matches("raft.")).is_some();
    let unknown = rows.iter().find(|row| row[0].starts_with("`raft.") && !known(&row[0]));
    assert_eq!(unknown, None, "a setting that does not exist");
}

/// The text literals right behind `call`, up to the first `{` of a format.
fn literals(source: &str, call: &str) -> Vec<String> {
    let behind = source.match_indices(call).map(|(position, _)| source[position + call.len()..].trim_start());
    let texts = behind.filter_map(|rest| rest.trim_start_matches("format!(").strip_prefix('"'));
    texts.map(|text| text.split(['"', '{']).next().unwrap_or_default().to_owned()).collect()
}

#[test]
fn every_info_field_is_in_the_reference() {
    let source =
        fs::read_to_string(root().join("crates/introspection/src/info/mod.rs")).expect("the fields of INFO");
    let source = source.split("#[cfg(test)]").next().expect("the part before the tests");
    let mut fields: Vec<String> = ["fields.add(", "fields.add_known(", "fields.add_flag("]
        .iter()
        .flat_map(|call| literals(source, call))
        .collect();
    fields.extend(
        literals(source, "fields.add_latency(").iter().map(|stage| format!("{stage}_p50_microseconds")),
    );
    assert!(fields.len() > 50, "only {fields:?} were found");
    let reference = reference("info.md");
    let rows = rows(&reference);
    let source =
        fs::read_to_string(root().join("crates/node/src/report.rs")).expect("what the driver counts");
    let of_the_links = Rejections::default().iter().map(|(reason, _)| reason.to_owned()).collect::<Vec<_>>();
    for reason in of_the_links.into_iter().chain(literals(&source, "rejected.push((")) {
        assert!(rows.iter().any(|row| row[0] == format!("`{reason}`")), "docs/info.md has no {reason}");
    }
    for field in fields {
        // `node<i>`, `rejected_links_<reason>`
        let is_there = [format!("`raft_{field}`"), format!("`raft_{field}<")]
            .iter()
            .any(|name| reference.contains(name));
        assert!(is_there, "docs/info.md has no raft_{field}");
    }
}

#[test]
fn every_server_setting_that_the_module_owns_is_in_the_reference() {
    let source = fs::read_to_string(root().join("src/redis/config/server_settings.rs"))
        .expect("the settings of the server");
    let lists = source.split("const OWNED").skip(1).filter_map(|rest| rest.split("];").next());
    let names: Vec<String> = lists.flat_map(|list| literals(list, "(")).collect();
    let rows = rows(&reference("server-settings.md"));
    let missing = |name: &&String| !rows.iter().any(|row| row[0].contains(&format!("`{name}")));
    assert!(names.len() > 10, "only {names:?} were found");
    assert_eq!(names.iter().find(missing), None, "docs/server-settings.md has no row for it");
}

#[test]
fn every_command_is_in_the_reference() {
    let reference = reference("commands.md");
    let rows = rows(&reference);
    let mut found = 0;
    for (_, source) in files("src/redis", &[".rs"]) {
        for name in literals(&source, "c").into_iter().filter(|name| name.starts_with("RAFT")) {
            let has_row = rows.iter().any(|row| row[0].starts_with(&format!("`{name}")));
            let is_internal = !source.contains(&format!("administrative(ctx, c\"{name}\""))
                && reference.contains(&format!("`{name}`"));
            assert!(has_row || is_internal, "docs/commands.md has no {name}");
            found += 1;
        }
    }
    assert!(found > 15, "only {found} commands were found");
}

/// With the test above, this puts every command for users into `RAFT.HELP`.
#[test]
fn the_help_lists_the_commands_of_the_reference() {
    let rows = rows(&reference("commands.md"));
    let mut documented: Vec<&str> = rows.iter().filter_map(|row| row[0].split('`').nth(1)).collect();
    documented.retain(|form| form.starts_with("RAFT."));
    let mut listed: Vec<String> = help::COMMANDS.iter().map(|(form, _)| form.replace('|', "/")).collect();
    documented.sort_unstable();
    listed.sort_unstable();
    assert_eq!(
        listed, documented,
        "crates/introspection/src/help.rs must have the forms of docs/commands.md"
    );

    let sources = files("src/redis", &[".rs"]);
    let registered: Vec<String> = sources.iter().flat_map(|(_, source)| literals(source, "c")).collect();
    for (form, effect) in help::COMMANDS {
        assert!(
            registered.iter().any(|name| form.split(' ').next() == Some(name)),
            "{form} is not registered"
        );
        assert!(form.len().max(4 + effect.len()) <= 96, "{form}: too wide for a terminal of 100 columns");
    }
}

#[test]
fn the_checks_see_what_they_look_for() {
    let named = |path: &str, text: &str| named_modules(path, text);
    assert_eq!(named("src/link/peer.rs", "use crate::log::Store;"), ["log"]);
    assert_eq!(named("src/link/peer.rs", "use super::super::log;"), ["log"]);
    assert_eq!(named("src/link/mod.rs", "use super::{log::{Store, Sync}, limits};"), ["log", "limits"]);
    assert_eq!(named("src/link/peer.rs", "use super::message; // crate::log"), Vec::<String>::new());
    assert_eq!(named("src/link/mod.rs", "let x = crate::node::start();"), ["node"]);
    let hidden = ["use redisraft_net::*;", "use redisraft_net as link;", "pub use redisraft_net::Tag;"];
    assert!(hidden.into_iter().all(hides_a_crate) && !hides_a_crate("use redisraft_net::tls::{self, Tls};"));
    assert!(words(code("    let x = unsafe { y };")).any(|word| word == "unsafe"));
    assert!(!words(code("#![deny(unsafe_code)] // unsafe")).any(|word| word == "unsafe"));
    assert_eq!(links("see [a](docs/a.md#b) and [c](d.md)\n```\n[x](y)\n```"), ["docs/a.md#b", "d.md"]);
    assert_eq!(anchors("## What `this` is, exactly"), ["what-this-is-exactly"]);
    assert_eq!(
        prose("a\n| b |\n    c\n```\nd\n```\n* e").map(|(_, line)| line).collect::<Vec<_>>(),
        ["a", "* e"]
    );
    let tests = "#[test]\nfn a() {\n    if x {\n        return\x3b\n    }\n}\n#[test]\nfn b() {\n}\nfn c() {\n    return\x3b\n}";
    assert_eq!(tests_that_return(tests), ["a"]);
    assert_eq!(rows("| `a` | b\\|c |\ntext"), [["`a`", "b/c"]]);
    assert_eq!(literals("add(\n    \"x\", 1); add(format!(\"y{i}\"))", "add("), ["x", "y"]);
}
