//! Evens out the log directories of one broker, and empties its cordoned ones.

use std::cmp::Reverse;

use super::copying::{Obstacle, check_start};
use crate::plans::{Disks, Fill, Name, can_finish};

/// Two volumes are even if the emptier one is this full, relative to the other.
const EVEN: f64 = 0.9;

/// The move of a replica between two directories.
#[derive(Clone, Debug)]
pub struct Shift {
    /// The partition.
    pub name: Name,
    /// The path of the new directory.
    pub to: String,
    /// The bytes of the replica.
    pub size: u64,
    /// The bytes per second that are written to it.
    pub writes: u64,
}

/// The plan for one broker.
#[derive(Debug)]
pub struct Shifts {
    /// The moves, starting with those that the broker has already begun.
    pub moves: Vec<Shift>,
    /// The directories afterwards.
    pub after: Disks,
    /// The replicas that stay in cordoned directories, for lack of space in the others.
    pub stranded: usize,
}

impl Shifts {
    /// Plans copies of `rate` bytes per second for the selected topics. Each replica moves at most
    /// once. Also returns the replicas that should move, but whose growth during the copy does not
    /// fit even after all other moves.
    pub fn plan(
        disks: &Disks,
        rate: u64,
        is_selected: impl Fn(&str) -> bool,
    ) -> (Shifts, Vec<(Name, Obstacle)>) {
        let mut plan = Shifts { moves: Vec::new(), after: disks.clone(), stranded: 0 };
        plan.after.futures.clear();
        for (name, future) in &disks.futures {
            plan.count(future.directory, -future.size.cast_signed());
            plan.add(name.clone(), future.directory);
        }
        let mut remaining = Vec::new();
        for (topic, replicas) in disks.replicas.iter().filter(|(topic, _)| is_selected(topic)) {
            let all = replicas.iter().map(|(index, replica)| ((topic.clone(), *index), *replica));
            remaining.extend(all.filter(|(name, _)| !disks.futures.contains_key(name)));
        }
        let is_cordoned = |directory: usize| disks.directories[directory].is_cordoned;
        remaining
            .sort_by_key(|(_, replica)| (!is_cordoned(replica.directory), Reverse(replica.size)));
        let used: f64 = disks.directories.iter().map(|directory| directory.used as f64).sum();
        let mean = used / disks.open().map(|directory| total(disks, directory)).sum::<f64>();
        // Each move makes room, so the replicas that it has passed over get another chance.
        loop {
            let planned = plan.moves.len();
            let mut blocked = Vec::new();
            plan.stranded = 0;
            for (name, replica) in std::mem::take(&mut remaining) {
                let from = replica.directory;
                let writes = replica.write_rate();
                // The command refuses a rate that a copy cannot follow, and advises twice the writes.
                let rate = if can_finish(writes, rate) { rate } else { 2 * writes };
                let check = |to| check_start(&plan.after, [from, to], replica.size, writes, rate);
                let targets = targets(&plan.after, from, replica.size, mean);
                if let Some(to) = targets.iter().copied().find(|to| check(*to).is_ok()) {
                    plan.add(name, to);
                    continue;
                }
                match targets.first().and_then(|to| check(*to).err()) {
                    Some(obstacle) => blocked.push((name.clone(), obstacle)),
                    None => plan.stranded += usize::from(is_cordoned(from)),
                }
                remaining.push((name, replica));
            }
            if plan.moves.len() == planned {
                return (plan, blocked);
            }
        }
    }

    fn add(&mut self, name: Name, to: usize) {
        let Some(it) = self.after.replica(&name.0, name.1) else { return };
        self.count(it.directory, -it.size.cast_signed());
        self.count(to, it.size.cast_signed());
        let to = self.after.directories[to].path.clone();
        self.moves.push(Shift { name, to, size: it.size, writes: it.write_rate() });
    }

    fn count(&mut self, directory: usize, bytes: i64) {
        let it = &mut self.after.directories[directory];
        (it.used, it.free) =
            (it.used.saturating_add_signed(bytes), it.free.saturating_add_signed(-bytes));
    }
}

/// The size of a directory's volume. Unlike the free space, it does not wait for deletions.
fn total(disks: &Disks, directory: usize) -> f64 {
    disks.directories[directory].total.max(1) as f64
}

/// Returns the directories to which a replica should move, the best first. `mean` is the share of
/// the open volumes that all replicas take.
fn targets(disks: &Disks, from: usize, bytes: u64, mean: f64) -> Vec<usize> {
    let size = bytes as f64;
    let fill = |directory: usize, change: f64| {
        (disks.directories[directory].used as f64 + change) / total(disks, directory)
    };
    // This also counts the files of other programs.
    let taken = |directory: usize, change: f64| {
        1.0 - (disks.directories[directory].free as f64 - change) / total(disks, directory)
    };
    let helps = |to: usize| {
        bytes > 0
            && !disks.may_share(from, to)
            && fill(to, 0.0) < EVEN * fill(from, 0.0)
            && fill(from, -size / 2.0) > mean
            && taken(to, size) < taken(from, -size / 2.0)
            && fill(to, size) < fill(from, -size / 2.0)
    };
    let fitting = disks.open().filter(|to| bytes.cast_signed() <= disks.space(*to, Fill::Planned));
    let must_move = disks.directories[from].is_cordoned;
    let mut targets = Vec::from_iter(fitting.filter(|to| must_move || helps(*to)));
    targets.sort_by(|a, b| taken(*a, size).total_cmp(&taken(*b, size)));
    targets
}

#[cfg(test)]
mod tests {
    use quorate_wire::message::{
        DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult,
        DescribeLogDirsTopic,
    };

    use super::*;

    /// Each directory has a size, replicas of 100 bytes, and whether it is cordoned. Returns their
    /// replicas after the plan, the moves, and the stranded replicas. A negative count is other files.
    fn plan(directories: &[(i64, i32, bool)]) -> (Vec<u64>, usize, usize) {
        let mut response = DescribeLogDirsResponse::default();
        for (number, &(total, count, is_cordoned)) in directories.iter().enumerate() {
            let (mut it, mut topic) =
                (DescribeLogDirsResult::default(), DescribeLogDirsTopic::default());
            (it.log_dir, topic.name) = (number.to_string(), number.to_string());
            for index in 0..count {
                let mut replica = DescribeLogDirsPartition::default();
                (replica.partition_index, replica.partition_size) = (index, 100);
                topic.partitions.push(replica);
            }
            (it.total_bytes, it.usable_bytes) = (total, total - 100 * i64::from(count.abs()));
            (it.topics, it.is_cordoned) = (vec![topic], is_cordoned);
            response.results.push(it);
        }
        let first = Disks::new(response.clone(), None);
        let plan = Shifts::plan(
            &Disks::new(response, Some((&first, Default::default()))),
            u64::MAX,
            |_| true,
        )
        .0;
        (
            plan.after.directories.iter().map(|it| it.used / 100).collect(),
            plan.moves.len(),
            plan.stranded,
        )
    }

    #[test]
    fn directories_end_equally_full_and_cordoned_ones_empty() {
        assert_eq!(
            plan(&[(2000, 16, false), (2000, 0, false), (4000, 0, false)]),
            (vec![4, 4, 8], 12, 0)
        );
        assert_eq!(plan(&[(2000, 4, false), (2000, 5, false), (4000, 8, false)]).1, 0);
        assert_eq!(plan(&[(2000, 12, true), (1000, 0, false), (1000, 0, false)]).0, [0, 6, 6]);
        assert_eq!(plan(&[(2000, 12, true), (1000, 0, false)]), (vec![4, 8], 8, 4));
        assert_eq!(plan(&[(1000, 4, false), (2000, -17, false)]).1, 0);
    }

    /// The first of two directories of 100,000 KiB has these replicas, and 12,000 KiB free. The
    /// first replica is written at 200 KiB/s.
    fn plan_under_writes(
        sizes: &[i64],
        rate: u64,
        excluded: Option<i32>,
    ) -> (Vec<i32>, Vec<(Name, Obstacle)>) {
        let response = |grown: i64| {
            let mut response = DescribeLogDirsResponse::default();
            for (path, free, sizes) in [("old", 12_000, sizes), ("new", 100_000, &[])] {
                let mut directory = DescribeLogDirsResult::default();
                for (index, size) in (0..).zip(sizes) {
                    let mut topic =
                        DescribeLogDirsTopic { name: index.to_string(), ..Default::default() };
                    let replica = DescribeLogDirsPartition {
                        partition_index: index,
                        partition_size: (size + if index == 0 { grown } else { 0 }) << 10,
                        ..Default::default()
                    };
                    topic.partitions.push(replica);
                    directory.topics.push(topic);
                }
                directory.log_dir = path.to_owned();
                directory.total_bytes = 100_000 << 10;
                directory.usable_bytes = free << 10;
                response.results.push(directory);
            }
            response
        };
        let first = Disks::new(response(-200), None);
        let disks = Disks::new(response(0), Some((&first, std::time::Duration::from_secs(1))));
        let (plan, blocked) =
            Shifts::plan(&disks, rate << 10, |topic| topic.parse().ok() != excluded);
        (plan.moves.iter().map(|shift| shift.name.1).collect(), blocked)
    }

    #[test]
    fn a_replica_whose_growth_does_not_fit_makes_way_for_others_or_names_a_rate() {
        assert_eq!(plan_under_writes(&[49_000, 39_000], 3000, None), (vec![0], vec![]));
        assert_eq!(plan_under_writes(&[49_000, 39_000], 600, None), (vec![1], vec![]));
        let obstacle = Obstacle::Growth { sufficient_rate: Some(2650 << 10) };
        let blocked = vec![(("0".to_owned(), 0), obstacle)];
        assert_eq!(plan_under_writes(&[49_000, 39_000], 600, Some(1)), (vec![], blocked));
        assert_eq!(plan_under_writes(&[49_000, 39_000], 2650, Some(1)), (vec![0], vec![]));
    }
}
