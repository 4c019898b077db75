//! The list of all checks.
//!
//! A command is a line of bash, run at the root of the repository. `scripts/test.sh` provides its variables and the
//! functions `build_tests`, `lint_rust` and `cargo_test`.

/// One row of the report.
#[derive(Clone, Copy)]
pub struct Part {
    pub name: &'static str,
    /// Parts that must have passed before this one starts. They stand earlier in the list.
    pub needs: &'static [&'static str],
    pub share: Share,
    /// The server in `REDIS_SERVER`: one of `scripts/servers.sh`, or `installed`. A part that does not wait for the
    /// part `servers` always gets the installed one.
    pub server: &'static str,
    pub work: Work,
}

/// How much of the machine one job of a part gets.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Share {
    /// So many slots. By default there are three for each core, because a server test waits for most of its time.
    Slots(usize),
    /// The CPU time that the other jobs leave. For work that depends on no clock.
    Idle,
}

#[derive(Clone, Copy)]
pub enum Work {
    Command(&'static str),
    /// Each test of this program that the arguments select is a job of its own.
    Tests {
        program: &'static str,
        arguments: &'static [&'static str],
    },
}

impl Part {
    const fn new(name: &'static str, share: Share, work: Work) -> Self {
        Self { name, needs: &[], share, server: "redis-8.8", work }
    }

    const fn after(self, needs: &'static [&'static str]) -> Self {
        Self { needs, ..self }
    }

    const fn on(self, server: &'static str) -> Self {
        Self { server, ..self }
    }
}

pub const fn command(name: &'static str, slots: usize, line: &'static str) -> Part {
    Part::new(name, Share::Slots(slots), Work::Command(line))
}

pub const fn idle(name: &'static str, line: &'static str) -> Part {
    Part::new(name, Share::Idle, Work::Command(line))
}

const fn tests(name: &'static str, program: &'static str, arguments: &'static [&'static str]) -> Part {
    Part::new(name, Share::Slots(1), Work::Tests { program, arguments }).after(&[
        "build",
        "servers",
        "old-module",
    ])
}

const BUILD: &[&str] = &["build"];
const SERVERS: &[&str] = &["build", "servers"];
const FORMAT: Part =
    command("format", 1, "cargo fmt --all --check && cargo fmt --manifest-path fuzz/Cargo.toml --check");

/// The tests of what the module does differently on each kind of server. `scripts/checks/matrix.sh` runs all tests on all servers.
const ON_EACH_SERVER: &str = "commands:: failover::killing_the_leader forwarding_bounds:: forwarding_faults:: gate:: leaks:: modules:: native:: once:: \
    gateway_settings::gateway_serves_with_and receipts:: reply_bounds:: secrets:: slots::fences start:: tracking:: \
    check_server::a_supported gateway_writes::cache_is_told gateway_writes::subscriber_gets";
/// Debian 12 has Redis 7.0, on which the module executes each command itself.
const ON_INSTALLED: &str = "effects::a_leader forwarding:: meets_the_seal pipelines::on_the_chosen replicas::stock \
    restore::an_expiry tutorial::";
/// The skipped tests choose Valkey by themselves, so the part `server` runs them there.
const ON_VALKEY: &str = "effects::defects:: io_threads:: pause:: pipelines::with_io waiting_pipelines:: \
     failing_commands::writes_that_fail failing_commands::a_lone \
    --skip survives_an_earlier_write --skip unchecked_server_tests_itself --skip pipelined_command_without_its_key";

/// Debian has the source of Redis 8.0.
const REDIS_SUITE: &str = "QUICK=1 NODES=3 scripts/checks/redis-suite.sh \
    unit/{bitfield,functions,introspection-2,keyspace,multi,pause,pubsub,tracking,type/incr} \
    && QUICK=1 NODES=gateway scripts/checks/redis-suite.sh unit/{multi,type/incr}";
const UNIT_TESTS: &str = "cargo_test --lib --bins --test groups --test log --test stored --test tidy --test transcripts \
    --test seeds --test usage --test refusals --example consensus --example corpus --example counter";

/// In the order in which they start. Long jobs come first, so that the run ends with short ones on all cores.
pub const ALL: &[Part] = &[
    command("build", 2, "build_tests"),
    command("servers", 1, "scripts/servers.sh"),
    FORMAT,
    command("mutants-fit", 1, "tests/mutants/run.sh --check"),
    command("manual", 1, "scripts/manual.sh"),
    command("old-module", 2, "scripts/checks/upgrade.sh --build").after(BUILD),
    command("monitoring", 1, "scripts/checks/monitoring.sh --short").after(SERVERS),
    command("client-suites", 1, "scripts/checks/client-suites.sh redis-py/scripting").after(SERVERS),
    // These hold other people's programs to time limits, so they get more room.
    command("redis-suite", 2, REDIS_SUITE).on("redis-8.0").after(&["build", "servers", "old-module"]),
    command("sockets", 2, "cargo_test --test link --test tool --test smoke").after(SERVERS),
    command("clients", 2, "scripts/checks/clients.sh --short").after(SERVERS),
    command("apps", 2, "scripts/checks/apps.sh --short").after(SERVERS),
    tests("chaos", "chaos", &[]),
    tests("server", "server", &[]),
    tests("server-valkey", "server", &[ON_EACH_SERVER, ON_VALKEY]).on("valkey-9.1"),
    tests("server-installed", "server", &[ON_EACH_SERVER, ON_INSTALLED]).on("installed"),
    idle("seeds", r#""$BUILT/sim" --seeds 0..330 --kept tests/sim/seeds.txt"#).after(BUILD),
    idle("unit", UNIT_TESTS).after(BUILD),
    idle("doc-tests", "cargo_test --doc").after(BUILD),
    idle("clippy", "lint_rust").after(BUILD),
    idle("seeds-twice", r#""$BUILT/sim" --seeds 0..15 --twice"#).after(BUILD),
];

/// The tests with the most CPU time. Most of them keep I/O threads spinning, or crash a server with much data.
const COSTLY: &str = "--skip unchecked_server_tests_itself --skip survives_an_earlier_write --skip behind_earlier_writes \
    --skip breaks_while_an_io_thread_writes --skip pipelines::with_io_threads --skip pipelines::on_the_chosen \
    --skip crash::a_signal_ends --skip crash::assertions --skip crash::a_thread_of_the_node --skip leaks::search \
    --skip hides_the_failures_of --skip points_under_moves_and_kills --skip a_gateway_stays_small \
    --skip whose_main_thread_hangs --skip group_is_restored_to_a_point --skip whose_tls_connections_differ \
    --skip ties_patterns_and_short_lives";
/// Further costly tests, which CI runs on one server only.
const COSTLY_REPEATS: &str = "--skip leaks::transports --skip leaks::bounds --skip leaks::deposed --skip receipts::busy_clients \
    --skip forwarding_bounds:: --skip forwarding_faults:: --skip native::a_slow_script --skip sends_no_held_reply";

/// What CI runs in place of the parts with these names. The gate of a release runs them in full.
const SHORTENED: &[Part] = &[
    tests("chaos", "chaos", &["--skip five_nodes_with_a_witness --skip leader_without_loopback"]),
    tests("server", "server", &[COSTLY]),
    tests("server-valkey", "server", &[ON_EACH_SERVER, ON_VALKEY, COSTLY, COSTLY_REPEATS]).on("valkey-9.1"),
    tests("server-installed", "server", &[ON_EACH_SERVER, ON_INSTALLED, COSTLY, COSTLY_REPEATS])
        .on("installed"),
    idle("seeds", r#""$BUILT/sim" --seeds 0..100"#).after(BUILD),
];

pub fn for_ci() -> Vec<Part> {
    let shortened = |part: &Part| *SHORTENED.iter().find(|it| it.name == part.name).unwrap_or(part);
    ALL.iter().chain(LINTS).map(shortened).collect()
}

/// What `--ci` and `--gate` add: lints that need Java, Go, helm and more. They mostly wait for downloads, and run during the build.
pub const LINTS: &[Part] = &[
    command("lint-clients", 1, "scripts/lint/clients.sh"),
    command("lint-chart", 1, "scripts/lint/chart.sh"),
    command("lint-scripts", 1, "scripts/lint/scripts.sh"),
    command("dependencies", 1, "scripts/lint/dependencies.sh"),
];

pub const QUICK: &[Part] = &[
    FORMAT,
    command("unit", 2, "cargo_test --lib --test tidy --test transcripts --test seeds"),
    command("failover", 1, "cargo_test --test server failover::killing_the_leader").after(&["unit"]),
];

/// The parts with these names, and the parts that they need.
pub fn named(parts: &[Part], names: &[&str]) -> Result<Vec<Part>, String> {
    let known: Vec<&str> = parts.iter().map(|part| part.name).collect();
    if let Some(unknown) = names.iter().find(|name| !known.contains(name)) {
        return Err(format!("there is no part '{unknown}'; the parts are: {}", known.join(" ")));
    }
    let mut wanted = names.to_vec();
    for part in parts.iter().rev() {
        if wanted.contains(&part.name) {
            wanted.extend(part.needs);
        }
    }
    Ok(parts.iter().filter(|part| wanted.contains(&part.name)).copied().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_a_part_needs_only_earlier_ones() {
        for parts in [&[ALL, LINTS].concat(), &for_ci(), QUICK] {
            let mut earlier = Vec::new();
            for part in parts {
                assert!(!earlier.contains(&part.name), "{} is listed twice", part.name);
                assert!(part.needs.iter().all(|need| earlier.contains(need)), "the needs of {}", part.name);
                earlier.push(part.name);
            }
        }
    }

    #[test]
    fn each_shortened_part_replaces_a_full_one_on_the_same_server() {
        for short in SHORTENED {
            assert!(
                ALL.iter().any(|full| (full.name, full.server) == (short.name, short.server)),
                "{}",
                short.name
            );
        }
    }

    #[test]
    fn a_named_part_brings_its_needs_and_an_unknown_name_is_refused() {
        let names: Vec<_> = named(ALL, &["seeds"]).expect("a part").iter().map(|part| part.name).collect();
        assert_eq!(names, ["build", "seeds"]);
        assert!(named(ALL, &["seed"]).is_err_and(|error| error.contains("'seed'")));
    }
}
