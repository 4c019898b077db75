//! Finds what Cargo has built together with the running test.
//!
//! Programs lie in the directory of the profile, such as `target/debug/`. A test does not, and neither does a library
//! that was built only for tests: these lie in `build/PACKAGE/HASH/out/` below it.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

/// The directory of the profile in which the running test, example or program was built.
fn profile() -> PathBuf {
    let program = std::env::current_exe().expect("the path of this program");
    let found = program.ancestors().find(|directory| directory.join(".cargo-lock").exists());
    found.unwrap_or_else(|| panic!("{} is not in Cargo's target directory", program.display())).to_owned()
}

/// The newest build of a package's shared library that is a module of a server.
fn find_module(package: &str, file: &str) -> Option<PathBuf> {
    let builds = fs::read_dir(profile().join("build").join(package)).ok()?;
    let mut libraries: Vec<_> = builds
        .map(|build| build.expect("an entry of the directory").path().join("out").join(file))
        .filter_map(|path| Some((fs::metadata(&path).ok()?.modified().ok()?, path)))
        .collect();
    libraries.sort();
    libraries.into_iter().rev().map(|(_, path)| path).find(|path| is_module(path))
}

/// A build of `redisraft` without its default features has no entry point for a server.
fn is_module(library: &Path) -> bool {
    const ENTRY_POINT: &[u8] = b"\0RedisModule_OnLoad\0";
    fs::read(library).is_ok_and(|bytes| bytes.windows(ENTRY_POINT.len()).any(|name| name == ENTRY_POINT))
}

/// The module: `REDISRAFT_SO`, or else the one that Cargo has built last.
///
/// # Panics
/// When there is no module.
pub fn module_library() -> PathBuf {
    static FOUND: OnceLock<PathBuf> = OnceLock::new();
    let find = || match std::env::var("REDISRAFT_SO") {
        Ok(path) => fs::canonicalize(&path).unwrap_or_else(|error| panic!("REDISRAFT_SO={path}: {error}")),
        Err(_) => find_module("redisraft", "libredisraft.so").expect(
            "no libredisraft.so in the target directory: build with the default features or set REDISRAFT_SO",
        ),
    };
    FOUND.get_or_init(find).clone()
}

/// The module of `tests/other-module/`.
///
/// # Panics
/// When the running test does not depend on that package.
pub fn other_module() -> PathBuf {
    find_module("other-module", "libother_module.so").expect("other-module is built with the server tests")
}

/// The program that was built with the tests of the workspace, or else one that is built apart from `package`.
///
/// # Panics
/// When it cannot be built.
pub fn program(package: &str, name: &str) -> PathBuf {
    let profile = profile();
    if profile.join(name).exists() {
        return profile.join(name);
    }
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--package", package, "--target-dir"]).arg(profile.join("tool"));
    let status = cargo.current_dir(super::repository()).status().expect("cargo can be started");
    assert!(status.success(), "{package} cannot be built");
    profile.join("tool/debug").join(name)
}

/// The search path for programs, led by the directories of [`program`].
pub fn search_path() -> String {
    let profile = profile();
    let search = format!("{0}:{0}/tool/debug", profile.display());
    [Some(search), checker_directory(), std::env::var("PATH").ok()]
        .into_iter()
        .flatten()
        .collect::<Vec<_>>()
        .join(":")
}

/// The directory with the `redis-check-rdb` of the server under test, unless that is the installed one.
fn checker_directory() -> Option<String> {
    let directory = Path::new(&super::redis_server()).with_file_name("checker");
    std::fs::canonicalize(directory).ok().map(|directory| directory.display().to_string())
}
