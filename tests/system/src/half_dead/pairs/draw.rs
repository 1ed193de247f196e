//! The choices of one seed.

use std::fmt;
use std::time::Duration;

use crate::faults::Disk;
use crate::half_dead::site::BROKERS;
use crate::half_dead::table::{Row, Victim};
use crate::random::Random;

const ROWS: [Row; 10] = [
    Row::Kill,
    Row::Terminate,
    Row::Pause,
    Row::CrashLoop,
    Row::Disk(Disk::Slow),
    Row::Disk(Disk::Hung),
    Row::Disk(Disk::Full),
    Row::Disk(Disk::Failed),
    Row::OneWayLink,
    Row::WrongAddress,
];

/// The following voters are alike, so only one of them is listed.
const PLACES: [Place; 5] = [
    Place::Voter(0),
    Place::Voter(1),
    Place::Broker(BROKERS[0]),
    Place::Broker(BROKERS[1]),
    Place::Broker(BROKERS[2]),
];

#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    /// The distance from the id of the quorum's first leader.
    Voter(i32),
    Broker(i32),
}

/// One fault of one node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cell {
    place: Place,
    pub(super) row: Row,
}

/// The way in which the active controller changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Handover {
    Transfer,
    Kill,
}

pub(super) struct Draw {
    /// The faults of two different nodes, in the order in which they begin.
    pub(super) cells: [Cell; 2],
    /// The time between their starts.
    pub(super) gap: Duration,
    /// Whether the failover from impaired brokers is on.
    pub(super) fails_over: bool,
    /// In even seeds, a change of the active controller, and its delay after the second fault.
    pub(super) handover: Option<(Duration, Handover)>,
    /// The order in which `can-stop` is asked about the brokers.
    pub(super) candidates: Vec<i32>,
}

impl Draw {
    pub(super) fn new(seed: u64) -> Draw {
        let mut random = Random::new(seed);
        let places = random.shuffled(PLACES);
        let mut cells = [places[0], places[1]].map(|place| Cell { place, row: random.pick(&ROWS) });
        // A wrong address begins with an orderly restart, which the other fault could block.
        cells.sort_by_key(|cell| cell.row != Row::WrongAddress);
        let gap = random.millis(0..10_000);
        let fails_over = random.one_in(2);
        let delay = random.millis(0..15_000);
        let how = random.pick(&[Handover::Transfer, Handover::Kill]);
        let handover = if seed.is_multiple_of(2) { Some((delay, how)) } else { None };
        Draw { cells, gap, fails_over, handover, candidates: random.shuffled(BROKERS) }
    }
}

impl Cell {
    /// Returns the victim's id, given the quorum's leader before the faults.
    pub(super) fn node(self, leader: i32) -> i32 {
        match self.place {
            Place::Voter(distance) => (leader - 1 + distance) % 3 + 1,
            Place::Broker(id) => id,
        }
    }

    pub(super) fn victim(self) -> Victim {
        match self.place {
            Place::Voter(0) => Victim::LeadingVoter,
            Place::Voter(_) => Victim::FollowingVoter,
            Place::Broker(id) if id == BROKERS[2] => Victim::FollowingBroker,
            Place::Broker(_) => Victim::LeadingBroker,
        }
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.place {
            Place::Voter(0) => write!(f, "{:?} of the leading voter", self.row),
            Place::Voter(_) => write!(f, "{:?} of a following voter", self.row),
            Place::Broker(id) => write!(f, "{:?} of broker {id}", self.row),
        }
    }
}

impl fmt::Display for Draw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second] = self.cells;
        write!(f, "{first}, and {} s later {second}", self.gap.as_secs())?;
        if let Some((delay, how)) = self.handover {
            write!(f, "; {how:?} of the active controller after {} s", delay.as_secs())?;
        }
        let state = if self.fails_over { "on" } else { "off" };
        write!(f, "; the failover from impaired brokers is {state}")
    }
}
