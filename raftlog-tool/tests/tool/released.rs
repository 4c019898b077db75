//! Logs that servers of released versions have left: `tests/fixtures/released/`.

use crate::support::*;
use std::fs;
use std::path::Path;

#[test]
fn logs_of_released_versions_are_read_to_the_last_byte() {
    let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fixtures/released");
    for (version, snapshot) in [("7d78648", 18), ("57a3e76", 11)] {
        let home = tempfile::tempdir().expect("a directory");
        for file in fs::read_dir(releases.join(version).join("raftlog")).expect("a recording") {
            let file = file.expect("a file");
            let copy = home.path().join(file.file_name());
            fs::copy(file.path(), &copy).expect("a copy");
            if copy.extension().is_some_and(|end| end == "log") {
                // The recording leaves out the zeros at the end.
                fs::OpenOptions::new()
                    .write(true)
                    .open(copy)
                    .and_then(|log| log.set_len(1 << 20))
                    .expect("a segment");
            }
        }
        let directory = home.path().display().to_string();
        let verified = run(0, &["verify", "--deep", &directory]);
        assert!(
            verified.contains(&format!("snapshot: of entry {snapshot} of term")),
            "{version}: {verified}"
        );
        assert!(run(0, &["find", "--key", "key:7", &directory]).contains("value:7"), "{version}");
    }
}
