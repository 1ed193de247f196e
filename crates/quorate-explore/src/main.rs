//! `quorate-explore [--bound NAME]`: explores the core within a bound.

use std::process::ExitCode;

use clap::Parser;
use quorate_explore::{BOUNDS, Bound, Figures, explore, explore_guards};

/// Model-check the Raft core within a bound.
#[derive(Parser)]
struct Options {
    /// The bound to explore: ci, large, two-voters, observer, membership or guards.
    #[arg(long, default_value = "ci")]
    bound: String,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let report = |label: &str, figures: &Figures| {
        println!(
            "{label}: depth {}, {} states, {} replica states, {} transitions, {:.1} s",
            figures.depth,
            figures.states,
            figures.nodes,
            figures.transitions,
            figures.time.as_secs_f64()
        );
    };
    let result = if let Some(bound) = Bound::named(&options.bound) {
        println!("explore: {bound:?}");
        explore(*bound, |figures| report("explore", figures))
    } else if options.bound == "guards" {
        explore_guards(|name, figures| report(&format!("explore: {name}"), figures))
    } else {
        let names: Vec<&str> = BOUNDS.iter().map(|bound| bound.name).chain(["guards"]).collect();
        println!("FAIL explore: unknown bound {} (available: {})", options.bound, names.join(", "));
        return ExitCode::FAILURE;
    };
    let figures = match &result {
        Ok(figures) => *figures,
        Err(violation) => violation.figures,
    };
    let line = format!(
        "bound={} states={} transitions={} depth={} seconds={:.0}",
        options.bound,
        figures.states,
        figures.transitions,
        figures.depth,
        figures.time.as_secs_f64()
    );
    match result {
        Ok(_) => {
            let Figures { elections, committed, outside, .. } = figures;
            println!(
                "explore: up to {elections} elections and {committed} committed batches on a path"
            );
            println!("explore: {outside} transitions lead outside the bound");
            println!("PASS explore: {line}");
            ExitCode::SUCCESS
        }
        Err(violation) => {
            for line in &violation.story {
                println!("{line}");
            }
            println!("FAIL explore: {}; {line}", violation.rule);
            ExitCode::FAILURE
        }
    }
}
