//! Evens out the log directories of one broker, and empties its cordoned ones.

use std::cmp::Reverse;

use quorate_server::balance::{Disks, Fill, Name};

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
    /// Plans for the selected topics. Each replica moves at most once.
    pub fn plan(disks: &Disks, is_selected: impl Fn(&str) -> bool) -> Shifts {
        let mut plan = Shifts { moves: Vec::new(), after: disks.clone(), stranded: 0 };
        plan.after.futures.clear();
        for (name, future) in &disks.futures {
            plan.count(future.directory, -future.size.cast_signed());
            plan.add(name.clone(), future.directory);
        }
        let topics = disks.replicas.iter().filter(|(topic, _)| is_selected(topic));
        let mut all =
            Vec::from_iter(topics.flat_map(|(topic, own)| {
                own.iter().map(|(index, it)| ((topic.clone(), *index), *it))
            }));
        all.retain(|(name, _)| !disks.futures.contains_key(name));
        all.sort_by_key(|(_, it)| (!disks.directories[it.directory].is_cordoned, Reverse(it.size)));
        // The total size, unlike the free space, does not wait for the deletion of old copies.
        let total = |a: usize| disks.directories[a].total.max(1) as f64;
        let fill = |now: &Disks, a: usize, change: f64| {
            (now.directories[a].used as f64 + change) / total(a)
        };
        let mean = disks.directories.iter().map(|it| it.used as f64).sum::<f64>()
            / disks.open().map(total).sum::<f64>();
        loop {
            let count = plan.moves.len();
            all.retain(|(name, it)| {
                let (now, from, size) = (&plan.after, it.directory, it.size as f64);
                let fitting =
                    now.open().filter(|b| it.size.cast_signed() <= now.space(*b, Fill::Planned));
                // This also counts the files of other programs.
                let taken = |a: usize, change: f64| {
                    1.0 - (now.directories[a].free as f64 - change) / total(a)
                };
                let helps = |to: &usize| {
                    it.size > 0
                        && !disks.may_share(from, *to)
                        && fill(now, *to, 0.0) < EVEN * fill(now, from, 0.0)
                        && fill(now, from, -size / 2.0) > mean
                        && taken(*to, size) < taken(from, -size / 2.0)
                        && fill(now, *to, size) < fill(now, from, -size / 2.0)
                };
                let to = fitting
                    .filter(|to| now.directories[from].is_cordoned || helps(to))
                    .min_by(|a, b| taken(*a, size).total_cmp(&taken(*b, size)));
                to.map(|to| plan.add(name.clone(), to)).is_none()
            });
            if plan.moves.len() == count {
                plan.stranded = all
                    .iter()
                    .filter(|(_, it)| disks.directories[it.directory].is_cordoned)
                    .count();
                return plan;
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
        let plan =
            Shifts::plan(&Disks::new(response, Some((&first, Default::default()))), |_| true);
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
}
