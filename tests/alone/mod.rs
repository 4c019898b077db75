//! For tests that measure the memory of their process.

use std::process::Command;

const INSIDE: &str = "TEST_IS_ALONE";

/// Runs the calling test again in a process where no other test runs, and `test` only there.
pub fn in_own_process(test: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return test();
    }
    let thread = std::thread::current();
    let output = Command::new(std::env::current_exe().expect("the path of this program"))
        .args(["--exact", thread.name().expect("the name of the running test"), "--include-ignored"])
        .env(INSIDE, "1")
        .output()
        .expect("this program starts");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}
