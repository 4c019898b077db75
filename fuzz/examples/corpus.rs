//! Writes the seeds to `fuzz/corpus/`: `cargo run --example corpus`.
//!
//! As a test of the main package it replays all recorded inputs: `cargo test --workspace --example corpus [target]`.

#[path = "../src/lib.rs"]
mod checks;

use checks::*;
use std::fs;
use std::path::{Path, PathBuf};

/// Name, its seeds, and what checks an input.
type Target = (&'static str, fn() -> Seeds, fn(&[u8]));

macro_rules! targets {
    ($($name:ident),*) => {
        const TARGETS: &[Target] = &[$((stringify!($name), $name::seeds, $name::check)),*];

        #[cfg(test)]
        mod replay {
            $(#[test]
            fn $name() {
                crate::tests::replay((stringify!($name), crate::$name::seeds, crate::$name::check));
            })*
        }
    };
}

targets!(
    backup, capture, client, command, effects, feed, groups, handshake, index, members, message, meta,
    record, recovery, reply, restore, server, settings, snapshot, subscriber, users
);

/// `fuzz/`, whichever of the two packages has built this file.
fn home() -> PathBuf {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    if package.join("fuzz_targets").is_dir() { package.into() } else { package.join("fuzz") }
}

fn main() {
    for (target, seeds, _) in TARGETS {
        let directory = home().join("corpus").join(target);
        fs::create_dir_all(&directory).expect("a directory");
        for (name, bytes) in seeds() {
            fs::write(directory.join(name), bytes).expect("a file");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    fn files(directory: &Path) -> Vec<PathBuf> {
        let entries =
            fs::read_dir(directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
        let mut files: Vec<PathBuf> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
        files.sort();
        files
    }

    /// Checks the inputs of `fuzz/corpus/` and of `fuzz/found.tar.gz`.
    pub fn replay((target, seeds, check): Target) {
        let (corpus, found) = (home().join("corpus").join(target), tempfile::tempdir().expect("a directory"));
        for (name, _) in seeds() {
            assert!(
                corpus.join(name).is_file(),
                "the seed {target}/{name} has no file: cargo run --example corpus"
            );
        }
        let mut tar = Command::new("tar");
        tar.arg("-xzf")
            .arg(home().join("found.tar.gz"))
            .arg("-C")
            .arg(found.path())
            .arg(format!("./{target}"));
        assert!(
            tar.status().expect("tar").success(),
            "scripts/checks/fuzz.sh {target} && scripts/checks/fuzz.sh --keep {target}"
        );
        for file in [files(&corpus), files(&found.path().join(target))].concat() {
            let input = fs::read(&file).expect("an input");
            let name = file.file_name().expect("a name").display();
            assert!(std::panic::catch_unwind(|| check(&input)).is_ok(), "the input {target}/{name} fails");
        }
    }

    /// Only a search compiles the entry points.
    #[test]
    fn each_target_has_its_entry_point() {
        let manifest = fs::read_to_string(home().join("Cargo.toml")).expect("the manifest");
        assert_eq!(files(&home().join("fuzz_targets")).len(), TARGETS.len());
        for (target, ..) in TARGETS {
            let path = format!("fuzz_targets/{target}.rs");
            let call =
                format!("libfuzzer_sys::fuzz_target!(|data: &[u8]| redisraft_fuzz::{target}::check(data));");
            assert_eq!(fs::read_to_string(home().join(&path)).ok(), Some(format!("#![no_main]\n{call}\n")));
            assert!(manifest.contains(&format!("name = \"{target}\"\npath = \"{path}\"")), "{target}");
        }
    }
}
