//! How the replicas or leaders of one topic are spread over the brokers.

use crate::shares::{Band, EPSILON};

/// A count per broker, in memory proportional to the size of the topic.
#[derive(Clone)]
pub(crate) struct Counts {
    /// Brokers and their counts, sorted.
    cells: Vec<(usize, i32)>,
    /// Whether every broker has a cell. If not, most brokers have nothing of the topic.
    pub(crate) is_dense: bool,
}

impl Counts {
    /// Returns zeros for a topic with `total` replicas or leaders.
    pub(crate) fn new(total: usize, brokers: usize) -> Counts {
        let is_dense = total >= brokers / 4;
        let cells = (0..if is_dense { brokers } else { 0 }).map(|b| (b, 0)).collect();
        Counts { cells, is_dense }
    }

    fn find(&self, b: usize) -> Result<usize, usize> {
        if self.is_dense { Ok(b) } else { self.cells.binary_search_by_key(&b, |cell| cell.0) }
    }

    pub(crate) fn get(&self, b: usize) -> i32 {
        self.find(b).map_or(0, |at| self.cells[at].1)
    }

    pub(crate) fn add(&mut self, b: usize, change: i32) {
        match self.find(b) {
            Ok(at) if !self.is_dense && self.cells[at].1 == -change => _ = self.cells.remove(at),
            Ok(at) => self.cells[at].1 += change,
            Err(at) => self.cells.insert(at, (b, change)),
        }
    }

    /// Returns the larger of the totals above and below the brokers' bands.
    pub(crate) fn misplaced(&self, brokers: usize, share: impl Fn(usize) -> f64) -> f64 {
        let [above, below] = self.outside(brokers, share);
        above.max(below)
    }

    /// Returns the totals above and below the brokers' bands.
    pub(crate) fn outside(&self, brokers: usize, share: impl Fn(usize) -> f64) -> [f64; 2] {
        let mean = f64::from(self.cells.iter().map(|cell| cell.1).sum::<i32>()) / brokers as f64;
        let (mut above, mut below) = (0.0, 0.0);
        for &(b, count) in &self.cells {
            let excess = Band::between(share(b), mean, true).excess(count.into());
            *(if excess > 0.0 { &mut above } else { &mut below }) += excess.abs();
        }
        [above, below]
    }
}

/// Returns how far a count is above the bound of rule 6, or a negative number if it is below.
pub(crate) fn crowding(count: i32, share: f64) -> f64 {
    f64::from(count - 1) - (share - EPSILON).ceil()
}

/// Returns whether a move between brokers with this [`crowding`] makes a topic more crowded.
pub(crate) fn crowds(from: f64, to: f64) -> bool {
    to >= from.max(0.0)
}

/// Returns the cost of raising a count by one: at most -1 below the band from `share` to `mean`, 0
/// within it, and at least 1 above. It rises with the count, so an unavoidable excess is spread.
pub(crate) fn step_cost(count: i32, share: f64, mean: f64) -> f64 {
    let (above, below) =
        (f64::from(count) - share.max(mean), share.min(mean) - f64::from(count + 1));
    if above > -EPSILON {
        1.0 + 0.25 * above / (share + 1.0)
    } else if below > -EPSILON {
        -1.0 - 0.25 * below / (share + 1.0)
    } else {
        0.0
    }
}
