//! `scripts/sim`: whole brokers with clients under a seed, and again under the same seed.
#![forbid(unsafe_code)]

use std::ops::Range;
use std::process::ExitCode;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use sim_tests::cluster::{
    Mutant, Outcome, Plan, Workload, bridge_mutants, keep_panics, mutants, queue_mutants, run, shrink,
    tell_log_lines,
};

const USAGE: &str = "usage: scripts/sim --seed N [--world N] [--trouble MS] [--only ITEM,ITEM…]   one run, in words
       scripts/sim --seed N --mutant NAME                                    the same with a planted bug
       scripts/sim --seeds A..B [--hours H] [--jobs N] [--shrink RUNS]       many, on all cores
       scripts/sim --mutants A..B [--mutant NAME,NAME…] [--jobs N]           how many it takes to notice planted bugs
       each with --brokers N                                                 in clusters of so many
       each with --workload queues                                           with AMQP clients
       each with --workload bridges                                          with MQTT, schedules and bridges";

struct Options {
    seeds: Range<u64>,
    brokers: usize,
    workload: Workload,
    /// In words.
    tells: bool,
    /// With each of these bugs planted.
    mutants: Vec<Mutant>,
    world: Option<u64>,
    trouble_ms: Option<u64>,
    only: Option<Vec<usize>>,
    time: Option<Duration>,
    jobs: usize,
    shrink_runs: usize,
}

impl Options {
    fn plan(&self, seed: u64) -> Plan {
        let plan = Plan::of_seed(seed, self.brokers);
        match self.workload {
            Workload::Kafka => plan,
            Workload::Queues => plan.with_queues(),
            Workload::Bridges => plan.with_bridges(),
        }
    }
}

fn main() -> ExitCode {
    let options = match parse(std::env::args().skip(1)) {
        Ok(options) => options,
        Err(message) => {
            eprintln!("{message}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    keep_panics();
    let is_good = match () {
        () if options.tells => tell(&options),
        () if !options.mutants.is_empty() => run_mutants(&options),
        () => run_many(&options),
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// One run with everything that happens in it.
fn tell(options: &Options) -> bool {
    tell_log_lines();
    let mut plan = options.plan(options.seeds.start);
    plan.world_seed = options.world.unwrap_or(plan.world_seed);
    plan.trouble_ms = options.trouble_ms.unwrap_or(plan.trouble_ms);
    if let Some(only) = &options.only {
        plan = plan.with_only(only);
    }
    println!("seed {}: {plan}", plan.seed);
    let outcome = match options.mutants.first() {
        Some(mutant) => mutant.run(&plan, true),
        None => run(&plan, true),
    };
    outcome.story.iter().for_each(|line| println!("{line}"));
    println!("{} batches, trace {:016x}", outcome.batches, outcome.trace);
    match &outcome.broken {
        Some(broken) => println!("BROKEN {broken}"),
        None => println!("everything holds"),
    }
    outcome.broken.is_none()
}

/// Run many seeds on several threads, and make each failure small.
fn run_many(options: &Options) -> bool {
    let (next, failures, batches) =
        (AtomicU64::new(options.seeds.start), AtomicU64::new(0), AtomicU64::new(0));
    let began = Instant::now();
    let work = || {
        while options.time.is_none_or(|time| began.elapsed() < time) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= options.seeds.end {
                return;
            }
            let plan = options.plan(seed);
            let outcome = run(&plan, false);
            batches.fetch_add(outcome.batches as u64, Ordering::Relaxed);
            if outcome.broken.is_some() {
                failures.fetch_add(1, Ordering::Relaxed);
                report(&plan, &outcome, options.shrink_runs);
            }
        }
    };
    std::thread::scope(|scope| (0..options.jobs).for_each(|_| drop(scope.spawn(work))));
    let (failures, batches) = (failures.into_inner(), batches.into_inner());
    let ran = next.into_inner().min(options.seeds.end) - options.seeds.start;
    println!(
        "{ran} seeds from {}, {batches} batches, {failures} failures, {} s",
        options.seeds.start,
        began.elapsed().as_secs()
    );
    failures == 0
}

/// The seed in `known_seeds.txt` that has noticed a planted bug with these options.
fn known_seed(options: &Options, mutant: Mutant) -> Option<u64> {
    let start = format!("{:?} {} {mutant} ", options.workload, options.brokers);
    let mut lines = include_str!("../../known_seeds.txt").lines();
    lines.find_map(|line| line.strip_prefix(&start)?.parse().ok()).filter(|it| options.seeds.contains(it))
}

/// Run seeds with each planted bug until one notices it, and print how many that took. A known seed goes first, then those with a scene for
/// the bug.
fn run_mutants(options: &Options) -> bool {
    let (next, rows) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let work = || {
        while let Some(mutant) = options.mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
            let seeds = |aimed| {
                options
                    .seeds
                    .clone()
                    .filter(move |seed| mutant.has_scene_in(options.workload, *seed) == aimed)
            };
            let seeds = known_seed(options, *mutant).into_iter().chain(seeds(true)).chain(seeds(false));
            let noticed = seeds.zip(1..).find_map(|(seed, tried)| {
                let broken = mutant.run(&options.plan(seed), false).broken?;
                Some((tried, format!("{tried} | {seed} | {}", broken.invariant)))
            });
            let (tried, cells) = noticed.unwrap_or_else(|| (u64::MAX, "all | | nobody".to_owned()));
            rows.lock().expect("nobody panics with it").push((tried, mutant.to_string(), cells));
        }
    };
    std::thread::scope(|scope| (0..options.jobs).for_each(|_| drop(scope.spawn(work))));
    let mut rows = rows.into_inner().expect("nobody panics with it");
    rows.sort();
    println!("| planted bug | seeds tried | last seed | noticed by |\n|---|---|---|---|");
    for (_, mutant, cells) in &rows {
        println!("| {mutant} | {cells} |");
    }
    rows.iter().all(|(tried, ..)| *tried < u64::MAX)
}

fn report(plan: &Plan, outcome: &Outcome, shrink_runs: usize) {
    let Some(broken) = &outcome.broken else { return };
    println!("seed {}: {broken}", plan.seed);
    let small = shrink(plan, outcome, shrink_runs);
    let items: Vec<String> = small.item_numbers().iter().map(ToString::to_string).collect();
    println!(
        "  smaller: scripts/sim{} --brokers {} --seed {} --world {} --trouble {} --only {}",
        match small.workload {
            Workload::Kafka => "",
            Workload::Queues => " --workload queues",
            Workload::Bridges => " --workload bridges",
        },
        small.brokers,
        small.seed,
        small.world_seed,
        small.trouble_ms,
        items.join(",")
    );
}

fn parse(mut args: impl Iterator<Item = String>) -> Result<Options, String> {
    let jobs = std::thread::available_parallelism().map_or(1, usize::from);
    let mut options = Options {
        seeds: 0..100,
        brokers: 1,
        workload: Workload::Kafka,
        tells: false,
        mutants: Vec::new(),
        world: None,
        trouble_ms: None,
        only: None,
        time: None,
        shrink_runs: SHRINK_RUNS,
        jobs,
    };
    let (mut plants, mut named) = (false, Vec::new());
    while let Some(flag) = args.next() {
        let value = args.next().ok_or_else(|| format!("{flag} wants a value"))?;
        let wrong = || format!("{flag}: {value:?} is not understood");
        let number = |text: &str| text.parse::<u64>().map_err(|_| wrong());
        match flag.as_str() {
            "--seed" => {
                let seed = number(&value)?;
                (options.seeds, options.tells) = (seed..seed + 1, true);
            }
            "--seeds" => {
                let (first, end) = value.split_once("..").ok_or_else(wrong)?;
                options.seeds = number(first)?..if end.is_empty() { u64::MAX } else { number(end)? };
            }
            "--mutants" => {
                let (first, end) = value.split_once("..").ok_or_else(wrong)?;
                (options.seeds, plants) = (number(first)?..number(end)?, true);
            }
            "--mutant" => named.extend(value.split(',').map(str::to_owned)),
            "--brokers" => {
                options.brokers = value.parse().ok().filter(|count| *count > 0).ok_or_else(wrong)?
            }
            "--workload" if value == "queues" => options.workload = Workload::Queues,
            "--workload" if value == "bridges" => options.workload = Workload::Bridges,
            "--workload" => return Err(wrong()),
            "--world" => options.world = Some(number(&value)?),
            "--trouble" => options.trouble_ms = Some(number(&value)?),
            "--only" => {
                let items = value.split(',').filter(|item| !item.is_empty());
                options.only =
                    Some(items.map(|item| item.parse().map_err(|_| wrong())).collect::<Result<_, _>>()?);
            }
            "--hours" => {
                let hours: f64 = value.parse().map_err(|_| wrong())?;
                options.time = Some(Duration::try_from_secs_f64(hours * 3_600.0).map_err(|_| wrong())?);
            }
            "--shrink" => options.shrink_runs = value.parse().map_err(|_| wrong())?,
            "--jobs" => options.jobs = value.parse().map_err(|_| wrong())?,
            _ => return Err(format!("unknown option {flag}")),
        }
    }
    let all = match options.workload {
        Workload::Kafka => mutants(options.brokers).to_vec(),
        Workload::Queues => queue_mutants().to_vec(),
        Workload::Bridges => bridge_mutants(),
    };
    let find = |name: &String| all.iter().find(|mutant| mutant.to_string() == *name).copied();
    options.mutants = match &named[..] {
        [] if plants => all,
        names => {
            let found = names.iter().map(|name| find(name).ok_or_else(|| format!("no planted bug {name:?}")));
            found.collect::<Result<_, _>>()?
        }
    };
    Ok(options)
}

/// Runs that may go into making a failure small.
const SHRINK_RUNS: usize = 150;
