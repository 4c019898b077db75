//! The releases of the servers that have defects which harm data, and the releases that mend them.
//!
//! The facts are from the servers' release notes and histories. A defect that all releases share, and that the module
//! works around, is not listed, because the operator has nothing to choose.

use super::version::Kind::{self, Redis, Valkey};
use super::version::Server;
use std::ops::Range;

struct Defect {
    what: &'static str,
    /// Each range ends with the release that mends the defect.
    releases: &'static [(Kind, Range<[u32; 3]>)],
}

/// The releases that write and expect a form of their own for a few lengths of elements: see `elements.rs`.
const SHORT_LENGTHS: Defect = Defect {
    what: "its dumps and those of other releases do not agree on elements of 16,378 bytes",
    releases: &[
        (Redis, [8, 8, 0]..[8, 8, 5]),
        (Redis, [8, 10, 0]..[8, 10, 4]),
        (Valkey, [8, 0, 8]..[8, 0, 9]),
        (Valkey, [9, 1, 0]..[9, 1, 3]),
    ],
};

const DEFECTS: &[Defect] = &[
    SHORT_LENGTHS,
    Defect {
        what: "XTRIM can leave a stream whose dump does not load",
        releases: &[(Redis, [8, 8, 0]..[8, 12, 0])],
    },
    Defect {
        what: "XSETID can leave a stream whose dump does not load",
        releases: &[(Redis, [8, 10, 0]..[8, 12, 0])],
    },
    Defect {
        what: "ZRANGESTORE into its source can corrupt memory if key-memory-histograms is on",
        releases: &[
            (Redis, [8, 6, 0]..[8, 6, 9]),
            (Redis, [8, 8, 0]..[8, 8, 5]),
            (Redis, [8, 10, 0]..[8, 10, 4]),
        ],
    },
    Defect { what: "SET with IFEQ can overwrite other keys", releases: &[(Redis, [8, 4, 0]..[8, 12, 0])] },
    Defect {
        what: "FLUSHALL can corrupt memory while a client watches several keys",
        releases: &[(Redis, [7, 0, 0]..[7, 0, 9])],
    },
    Defect {
        what: "XADD and XTRIM with ACKED can crash on a stream that was loaded from a dump",
        releases: &[(Redis, [8, 2, 0]..[8, 2, 2])],
    },
    Defect {
        what: "XADD can leave a stream that points to freed memory",
        releases: &[
            (Valkey, [8, 0, 0]..[8, 0, 13]),
            (Valkey, [8, 1, 0]..[8, 1, 12]),
            (Valkey, [9, 0, 0]..[9, 0, 8]),
            (Valkey, [9, 1, 0]..[9, 1, 4]),
        ],
    },
    Defect {
        what: "XTRIM can corrupt a stream",
        releases: &[
            (Valkey, [8, 0, 0]..[8, 0, 10]),
            (Valkey, [8, 1, 0]..[8, 1, 8]),
            (Valkey, [9, 0, 0]..[9, 0, 5]),
        ],
    },
    Defect {
        what: "commands on expired fields of a hash can leave followers with other fields",
        releases: &[(Valkey, [9, 0, 0]..[9, 0, 7]), (Valkey, [9, 1, 0]..[9, 1, 3])],
    },
];

impl Defect {
    /// The release that mends this defect, if `server` has it.
    fn cure_for(&self, server: Server) -> Option<Server> {
        let (kind, range) = self
            .releases
            .iter()
            .find(|(kind, range)| *kind == server.kind && range.contains(&server.version))?;
        Some(Server { kind: *kind, version: range.end })
    }
}

pub(super) fn has_short_lengths(server: Server) -> bool {
    SHORT_LENGTHS.cure_for(server).is_some()
}

/// One sentence with all defects of `server` and their cures, or `None` if none is known.
pub fn warning(server: Server) -> Option<String> {
    let describe =
        |defect: &Defect| Some(format!("{} (mended in {})", defect.what, defect.cure_for(server)?));
    let found: Vec<String> = DEFECTS.iter().filter_map(describe).collect();
    (!found.is_empty()).then(|| {
        format!(
            "{server} has defects that can harm data: {}. docs/compatibility.md says what the module does about them",
            found.join("; ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning_of(server: &str) -> String {
        warning(server.parse().expect("a server")).unwrap_or_default()
    }

    #[test]
    fn patch_number_decides_which_defects_are_named() {
        assert!(warning_of("redis 8.8.4").contains("16,378 bytes (mended in redis 8.8.5); XTRIM"));
        assert!(!warning_of("redis 8.8.5").contains("16,378"));
        assert!(warning_of("redis 8.8.5").contains("(mended in redis 8.12.0)"));
        assert!(warning_of("valkey 9.1.2").contains("(mended in valkey 9.1.3)"));
        for sound in ["valkey 9.1.5", "valkey 8.8.0", "redis 7.0.15", "redis 8.12.0"] {
            assert_eq!(warning_of(sound), "", "{sound}");
        }
    }

    #[test]
    fn manual_names_each_defect_with_its_cures() {
        let manual = include_str!("../../../../docs/compatibility.md");
        for Defect { what, releases } in DEFECTS {
            let row = manual.lines().find(|line| line.replace('`', "").contains(what)).expect(what);
            for (_, Range { end: [major, minor, patch], .. }) in *releases {
                assert!(row.contains(&format!("{major}.{minor}.{patch}")), "{row}");
            }
        }
    }
}
