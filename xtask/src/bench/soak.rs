//! Topic churn, broker restarts and controller kills, to see whether resource use levels off.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::Args;
use quorate_testkit::{End, NodeSpec};

use super::controller::PROPERTIES;
use super::harness::{self, Bound, Output, Plot, Report, Sample, Target, mib};
use crate::load::{FIRST_BROKER, Load, count};

/// Flags of `cargo xtask bench soak`.
#[derive(Args)]
pub(crate) struct Options {
    /// Smoke test: three cycles with 1,000 partitions.
    #[arg(long, conflicts_with_all = ["duration", "partitions"])]
    quick: bool,
    /// How long to run, such as 90s, 30m or 2h. From 15m, growing resource use fails the run.
    #[arg(long, default_value = "30m", value_parser = crate::duration::parse)]
    duration: Duration,
    /// The number of partitions. Each cycle replaces a fifth of them.
    #[arg(long, default_value_t = 100_000, value_parser = count(500))]
    partitions: usize,
    #[command(flatten)]
    measured: harness::Measured,
    #[command(flatten)]
    output: Output,
}

/// In a shorter run, the log may not have reached its retention limit in the first third.
const FULL_RUN: Duration = Duration::from_secs(15 * 60);
/// The shortest time from one cycle to the next.
const PACE: Duration = Duration::from_secs(3);
/// Retention deletes whole segments, so disk use could not level off with the default of 1 GiB.
const SEGMENTS: &str = "metadata.log.segment.bytes=8388608";
/// Makes even `--quick` write snapshots, which restarted brokers then download.
const QUICK: &str = "metadata.log.max.record.bytes.between.snapshots=50000";
/// This controller is never killed, because a restart would hide a leak.
const SURVIVOR: i32 = 1;

const TABLE: &str = "Highest use in each period";
const GROWTH: &str = "Last third / second third";
const FIGURES: [&str; 4] =
    ["Controller 1, MiB", "Any controller, MiB", "File descriptors", "Disk, MiB"];

/// The minutes since the start, and the value of each of [`FIGURES`].
type Reading = (f64, [f64; 4]);

pub(crate) fn run(options: &Options) -> Result<String> {
    let binary = options.measured.binary("bench soak", options.quick)?;
    let (partitions, duration) =
        if options.quick { (1000, Duration::ZERO) } else { (options.partitions, options.duration) };
    harness::run("soak", &options.output, |report| {
        let readings = report.in_dir(|dir| {
            let spec = NodeSpec::quorate().properties(PROPERTIES);
            let spec = spec.properties(if options.quick { QUICK } else { SEGMENTS });
            soak(Load::start(&binary, dir, &vec![spec; 3], 10)?, partitions, duration)
        })?;
        report.conditions.push(format!("{} cycles, {partitions} partitions", readings.len()));
        judge(report, &readings, duration >= FULL_RUN);
        let [survivor, any, descriptors, disk] = FIGURES;
        report.plots.push(Plot::lines("soak", TABLE, &[&[survivor, any], &[descriptors], &[disk]]));
        Ok(())
    })
}

fn soak(mut load: Load, partitions: usize, duration: Duration) -> Result<Vec<Reading>> {
    load.fill(partitions, 100, 1)?;
    load.start_fetching()?;
    let (start, mut readings) = (Instant::now(), Vec::new());
    for broker in (FIRST_BROKER..FIRST_BROKER + 10).cycle() {
        let next = Instant::now() + PACE.min(duration);
        load.fill(partitions / 5, 100, 1)?;
        load.shrink_to(partitions)?;

        load.remove_broker(broker, true)?;
        load.restart_broker(broker)?;
        load.expand_isrs()?;
        load.verify()?;
        let reading = (start.elapsed().as_secs_f64() / 60.0, read(&mut load)?);
        readings.push(reading);
        println!(
            "bench soak: cycle {}, minute {:.1}: {:.0?}",
            readings.len(),
            reading.0,
            reading.1
        );

        // The survivor also leads at times, and then hands over to the controller that is killed.
        let victim = load.leader()?.max(SURVIVOR + 1);
        if load.leader()? == SURVIVOR {
            load.cluster.run_quorum_command(&["transfer", "--to", &victim.to_string()])?;
        }
        load.cluster.end(victim, End::Kill)?;
        load.first_write(Instant::now())?;
        load.cluster.start(victim)?;
        load.verify_state()?;
        load.cluster.wait_for_voters()?;
        if readings.len() >= 3 && start.elapsed() >= duration {
            break;
        }
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    load.verify_from_start()?;
    load.finish().map(|_| readings)
}

fn read(load: &mut Load) -> Result<[f64; 4]> {
    let (mut descriptors, mut disk) = (0, 0.0_f64);
    for id in load.cluster.running() {
        let open = fs::read_dir(format!("/proc/{}/fd", load.cluster.process(id)?.id()))?.count();
        (descriptors, disk) = (descriptors.max(open), disk.max(load.disk_mib(id)?));
    }
    let survivor = mib(load.cluster.usage(SURVIVOR)?.resident_kib);
    Ok([survivor, mib(load.cluster.most_resident_kib()?), descriptors as f64, disk])
}

/// A resource has levelled off if its peak in the last third is within 10% of that in the second.
fn judge(report: &mut Report, readings: &[Reading], is_full_run: bool) {
    let most = |readings: &[Reading], index: usize| {
        readings.iter().map(|(_, values)| values[index]).fold(f64::NAN, f64::max)
    };
    for period in readings.chunks(readings.len().div_ceil(15).max(1)) {
        let minute = period.last().map_or(0.0, |(minute, _)| *minute);
        let mut sample = Sample::default().label("Until minute", format!("{minute:.2}"));
        for (index, figure) in FIGURES.into_iter().enumerate() {
            sample = sample.with(figure, most(period, index));
        }
        report.add(TABLE, 1, sample);
    }
    let (second, last) = readings[readings.len() / 3..].split_at(readings.len() / 3);
    for (index, figure) in FIGURES.into_iter().enumerate() {
        let name = format!("{figure}: last third / second third");
        let growth = most(last, index) / most(second, index);
        let sample = Sample::default().label("Resource", figure);
        let sample = sample.with("Peak", most(readings, index)).with(GROWTH, growth);
        report.add("Whole run", 1, sample);
        report.targets.push(Target::new(name, Bound::AtMost(1.1), [growth]).required(is_full_run));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_fails_and_a_plateau_passes() {
        let passes = |disk: fn(f64) -> f64| {
            let reading = |minute| (minute, [50.0, 50.0, 40.0, disk(minute)]);
            let readings: Vec<Reading> = (0..30).map(f64::from).map(reading).collect();
            let mut report = Report::default();
            judge(&mut report, &readings, true);
            !report.targets.iter().any(Target::fails_run)
        };
        assert!(passes(|minute| (20.0 * minute).min(100.0) + minute % 4.0));
        assert!(!passes(|minute| 100.0 + 2.0 * minute));
    }
}
