//! `scripts/checks/internals.py` names what has changed in the parts of a server that the module uses.

use std::fs;
use std::process::Command;

const HEADER: &str = "\
typedef struct RedisModuleCommandFilterCtx {
    int argc; /* a comment */
    client *c;
} RedisModuleCommandFilterCtx;
struct unused {
    int first;
};
void protectClient(client *c) {
}
";

/// Compares a tree that has [`HEADER`] with one in which `old` is replaced. Returns the exit code and the output.
fn compare(old: &str, new: &str) -> (i32, String) {
    let trees = [HEADER.to_owned(), HEADER.replace(old, new)].map(|header| {
        let tree = tempfile::tempdir().unwrap();
        fs::create_dir(tree.path().join("src")).unwrap();
        fs::write(tree.path().join("src/server.h"), header).unwrap();
        tree
    });
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/checks/internals.py");
    let output = Command::new(script).args(trees.iter().map(|tree| tree.path())).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn a_new_field_another_prototype_and_a_missing_function_are_named() {
    for (old, new, expected) in [
        ("    client *c;", "    int added;\n    client *c;", "+int added"),
        ("(client *c)", "(client *c, int how)", "+void protectClient(client *c, int how)"),
        ("protectClient", "shieldClient", "protectClient is gone"),
    ] {
        let (code, output) = compare(old, new);
        assert!(code == 1 && output.contains(expected), "{output}");
    }
}

#[test]
fn the_script_ignores_comments_renaming_by_valkey_and_structures_that_the_module_does_not_use() {
    for (old, new) in [("a comment", "another"), ("RedisModule", "ValkeyModule"), ("int first", "long first")]
    {
        assert_eq!(compare(old, new), (0, "0 of 2 declarations differ\n".into()));
    }
}
