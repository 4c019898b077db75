//! The runner: plans one after the other, each from its own seed, until the time is over or one fails.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clap::Parser;
use redisraft_chaos::features::Feature;
use redisraft_chaos::fleet::former_module;
use redisraft_chaos::plan::{FormerRelease, KINDS, Plan, Scale};
use redisraft_chaos::round;
use redisraft_chaos::summary::Summary;

/// Breaks real clusters and judges what their clients saw.
#[derive(Parser)]
struct Arguments {
    /// Run the plan of this seed alone.
    #[arg(long)]
    seed: Option<u64>,
    /// Run plans for so long; without it and without --seed: one.
    #[arg(long, conflicts_with = "seed")]
    minutes: Option<u64>,
    /// The first seed of a longer run; by default from the clock.
    #[arg(long, conflicts_with = "seed")]
    first: Option<u64>,
    /// Print the plan of each seed.
    #[arg(long)]
    plan: bool,
    /// Go on after a seed has failed, and list all failures at the end.
    #[arg(long)]
    keep_going: bool,
    /// Let clients and nodes talk TLS, whatever the seed draws.
    #[arg(long)]
    tls: bool,
    /// Let nodes forward, and so judge patient clients, whatever the seed draws.
    #[arg(long)]
    forwarding: bool,
    /// Add a round of writes that fail or crash on followers, whatever the seed draws.
    #[arg(long)]
    defects: bool,
    /// Put the nodes into zones, whatever the seed draws.
    #[arg(long)]
    zones: bool,
    /// Make clients resend their unanswered commands after a disconnection. This tests the judges: the run must fail.
    #[arg(long)]
    retry_blindly: bool,
    /// Inject only these kinds of faults, to narrow down a failure.
    #[arg(long, value_delimiter = ',', value_parser = KINDS, value_name = "KINDS")]
    only: Vec<String>,
    /// Whether nodes run the release whose module FORMER_MODULE names.
    #[arg(long, value_enum, default_value_t)]
    former_release: FormerRelease,
    /// Nodes at the beginning; by default 3 or 5 by the seed.
    #[arg(long)]
    nodes: Option<usize>,
    /// Rounds of each plan: faults, then none, then the judge.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// How long a round has faults.
    #[arg(long, default_value_t = 15)]
    round_seconds: u64,
    /// Most clients.
    #[arg(long, default_value_t = 10)]
    clients: u64,
    /// How long a cluster may take to serve and to agree after its faults.
    #[arg(long, default_value_t = 60)]
    bound_seconds: u64,
    /// Where runs have their directories; that of a run that fails stays.
    #[arg(long, default_value = "target/chaos/runs")]
    directory: PathBuf,
}

/// Runs of this length must have had everything at least once.
const LONG: Duration = Duration::from_secs(20 * 60);

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    cluster::machine::restart_in_private_network();
    if arguments.former_release == FormerRelease::Always && (former_module().is_none() || arguments.defects) {
        eprintln!("--former-release always needs FORMER_MODULE, and does not go with --defects");
        return ExitCode::from(2);
    }
    let scale = Scale {
        nodes: arguments.nodes,
        rounds: arguments.rounds,
        round_ms: 1000 * arguments.round_seconds,
        clients: arguments.clients.max(1),
    };
    let duration = Duration::from_secs(60 * arguments.minutes.unwrap_or(0));
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |since| since.as_secs());
    let bound = Duration::from_secs(arguments.bound_seconds);
    let (started, mut summary, mut failures) = (Instant::now(), Summary::default(), Vec::new());
    summary.former_release = arguments.former_release;
    summary.always_has_defects = arguments.defects;
    for seed in arguments.seed.or(arguments.first).unwrap_or(clock).. {
        let mut plan = Plan::draw(seed, &scale);
        plan.features.extend(arguments.tls.then_some(Feature::Tls));
        plan.features.extend(arguments.zones.then_some(Feature::Zones));
        if arguments.forwarding {
            plan.turn_on_forwarding(&scale);
        }
        if arguments.defects {
            plan.turn_on_defects(&scale);
        }
        plan.retries_blindly = arguments.retry_blindly;
        plan.set_former_release(arguments.former_release, &scale);
        for events in plan.rounds.iter_mut().filter(|_| !arguments.only.is_empty()) {
            events.retain(|event| arguments.only.iter().any(|kind| kind == event.fault.kind()));
        }
        // The second half of a long run passes over seeds until it has had everything.
        if duration >= LONG
            && (duration / 2..duration).contains(&started.elapsed())
            && !summary.is_helped_by(&plan)
        {
            continue;
        }
        println!("seed {seed}: {} nodes, {:?}, {}", plan.nodes, plan.features, plan.kinds().join(", "));
        if arguments.plan {
            print!("{plan}");
        }
        if let Err(failure) = round::run(&plan, &arguments.directory, bound, &mut summary) {
            if arguments.keep_going {
                println!("{failure}");
            }
            failures.push(failure);
        }
        if started.elapsed() >= duration || !failures.is_empty() && !arguments.keep_going {
            break;
        }
    }
    println!("{summary}");
    failures.iter().for_each(|failure| println!("{failure}"));
    let vacuous = summary.prove(duration >= LONG).err().filter(|_| started.elapsed() >= duration);
    vacuous.iter().for_each(|violation| println!("FAILED: {violation}"));
    let failed = failures.len() + usize::from(vacuous.is_some());
    println!("{}", summary.counts(failed));
    ExitCode::from(u8::from(failed > 0))
}
