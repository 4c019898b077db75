//! The command line. Seeds run in worker processes, one per core, so a seed that aborts does not end the run.

use clap::Parser;
use redisraft_sim::features::{Choice, Feature, Features};
use redisraft_sim::runner::{self, Run};
use std::process::ExitCode;
use std::time::Duration;

/// A seed is millions of small things that are made and dropped: a sixth of its time is spent in glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates clusters, one for each seed, and judges them.
#[derive(Parser)]
#[command(after_help = list_features())]
struct Arguments {
    /// Seeds to run, as FIRST..END (END not included). Each draws its features.
    #[arg(long, value_parser = seeds, default_value = "0..200")]
    seeds: std::ops::Range<u64>,
    /// Turn on exactly these features, such as `duties,leases` or `none`. Kept seeds keep their own.
    #[arg(long, conflicts_with_all = ["with", "without"])]
    features: Option<Features>,
    /// Turn on these features, and draw the others.
    #[arg(long, default_value = "none")]
    with: Features,
    /// Turn off these features, and draw the others.
    #[arg(long, default_value = "none")]
    without: Features,
    /// Run this seed alone and print all that happens: a number, or one with its features such as `17:duties,leases`.
    #[arg(long, conflicts_with = "minutes")]
    replay: Option<String>,
    /// Go on with the seeds behind the range until this time is over.
    #[arg(long)]
    minutes: Option<u64>,
    /// Also run so many seeds that were never run before, by the clock of this machine.
    #[arg(long, default_value_t = 0)]
    fresh: u64,
    /// Also run the seeds in this file that have failed before: one a line, with its story behind it.
    #[arg(long)]
    kept: Option<std::path::PathBuf>,
    /// Worker processes; 0: one for each core.
    #[arg(long, default_value_t = 0)]
    jobs: usize,
    /// Stop at the first failure.
    #[arg(long)]
    fail_fast: bool,
    /// Run each seed twice and compare.
    #[arg(long)]
    twice: bool,
    /// Print how often each mark of the coverage was met, as a table.
    #[arg(long)]
    table: bool,
    /// For this program itself: read seeds from the standard input, tell results on the standard output.
    #[arg(long, hide = true)]
    worker: bool,
}

fn seeds(text: &str) -> Result<std::ops::Range<u64>, String> {
    let (first, end) = text.split_once("..").ok_or("seeds are given as FIRST..END")?;
    let number = |text: &str| text.parse().map_err(|_| format!("'{text}' is not a number"));
    Ok(number(first)?..number(end)?)
}

fn list_features() -> String {
    let line = |feature: &Feature| format!("\n  {:<12}{}", feature.name(), feature.about());
    format!("Features:{}", Feature::ALL.iter().map(line).collect::<String>())
}

fn choice(arguments: &Arguments) -> Result<Choice, String> {
    let (on, off) = (arguments.with.check()?, arguments.without);
    match (arguments.features, on.iter().find(|feature| off.has(*feature))) {
        (Some(features), _) => Ok(Choice::exactly(features.check()?)),
        (None, Some(both)) => Err(format!("both --with and --without name {}", both.name())),
        (None, None) => Ok(Choice { on, off }),
    }
}

fn main() -> ExitCode {
    execute(Arguments::parse()).unwrap_or_else(|error| {
        eprintln!("sim: {error}");
        ExitCode::from(2)
    })
}

/// An error is one of the arguments.
fn execute(arguments: Arguments) -> Result<ExitCode, String> {
    let choice = choice(&arguments)?;
    if arguments.worker {
        runner::work(arguments.twice);
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(word) = &arguments.replay {
        runner::replay(choice.parse(word)?);
        return Ok(ExitCode::SUCCESS);
    }
    let kept = arguments.kept.as_deref().map(runner::read_seeds).transpose()?.unwrap_or_default();
    let run = Run {
        seeds: arguments.seeds,
        choice,
        kept,
        fresh: arguments.fresh,
        duration: arguments.minutes.map(|minutes| Duration::from_secs(60 * minutes)),
        jobs: arguments.jobs,
        fail_fast: arguments.fail_fast,
        twice: arguments.twice,
        table: arguments.table,
    };
    Ok(match runner::run(run) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("sim: {error}");
            ExitCode::from(3)
        }
    })
}
