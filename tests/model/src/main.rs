//! `millrace-test-model [--walks N] [--seed N] [--majority] [--ablations]`: walks through the durability rule. With `--ablations` each
//! thing that can be left out of the rule has to be found; otherwise nothing may be. Exits with 1 if not.
#![forbid(unsafe_code)]

use std::process::ExitCode;

use model_tests::{ABLATIONS, Ablation, MAJORITY_ABLATIONS, MAJORITY_SEEDS, Options, Outcome, walks};
use replication::Mutant;

fn main() -> ExitCode {
    let mut options = Options { seed: 0, walks: 20_000, ablation: None };
    let (mut ablations, mut majority) = (false, false);
    let mut args = std::env::args().skip(1);
    while let Some(flag) = args.next() {
        let number = args.next_if_number(&flag);
        match (flag.as_str(), number) {
            ("--walks", Some(number)) => options.walks = number,
            ("--seed", Some(number)) => options.seed = number,
            ("--ablations", None) => ablations = true,
            ("--majority", None) => majority = true,
            _ => {
                eprintln!("usage: [--walks N] [--seed N] [--majority] [--ablations]");
                return ExitCode::from(2);
            }
        }
    }
    if majority {
        options.seed |= MAJORITY_SEEDS;
    }
    let is_good = if ablations {
        let all = if majority { &MAJORITY_ABLATIONS[..] } else { &ABLATIONS };
        all.iter().filter(|ablation| !is_found(options, **ablation)).count() == 0
    } else {
        let outcome = walks(options);
        print(&outcome);
        outcome.violation.is_none()
    };
    if is_good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Seeds that have found the rarest ablations, and are tried first. If one no longer does, the search only takes longer.
const KNOWN_SEEDS: [(Ablation, u64); 2] =
    [(Ablation::Planted(Mutant::IgnoresEpoch), 51_919), (Ablation::LastRecordsEpoch, 45_960)];

fn is_found(options: Options, ablation: Ablation) -> bool {
    let options = Options { ablation: Some(ablation), ..options };
    let known = KNOWN_SEEDS.iter().filter(|(it, _)| *it == ablation);
    let mut found = known.map(|&(_, seed)| walks(Options { seed, walks: 1, ..options }));
    let outcome = found.find(|it| it.violation.is_some()).unwrap_or_else(|| walks(options));
    print!("{ablation:?}: ");
    print(&outcome);
    outcome.violation.is_some()
}

fn print(outcome: &Outcome) {
    let Outcome { walks, steps, acknowledged, elections, .. } = outcome;
    println!("{walks} walks, {steps} steps, {acknowledged} records acknowledged, {elections} elections");
    if let Some((broken, path, seed)) = &outcome.violation {
        println!("  seed {seed}: {broken:?}");
        println!("  {}", path.iter().map(|step| format!("{step:?}")).collect::<Vec<_>>().join(" · "));
    }
}

trait NextIfNumber {
    fn next_if_number(&mut self, flag: &str) -> Option<u64>;
}

impl<I: Iterator<Item = String>> NextIfNumber for I {
    fn next_if_number(&mut self, flag: &str) -> Option<u64> {
        if ["--ablations", "--majority"].contains(&flag) {
            None
        } else {
            self.next().and_then(|value| value.parse().ok())
        }
    }
}
