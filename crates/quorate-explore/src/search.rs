//! Breadth-first search, so that the first violation found has a shortest trace.

use std::cell::RefCell;
use std::collections::HashSet;
use std::rc::Rc;
use std::time::{Duration, Instant};

use crate::bound::Bound;
use crate::cluster::Cluster;
use crate::intern::{Fingerprint, PlainBuild};
use crate::node::quieten_the_core;
use crate::reach::Reach;
use crate::scenario::{GUARDS, Scenario};
use crate::state::{Action, State};
use crate::story::tell;
use crate::world::World;

/// Statistics of an exploration.
#[derive(Clone, Copy, Debug, Default)]
pub struct Figures {
    /// Distinct states.
    pub states: u64,
    /// The number of transitions tried: one per enabled action in each state.
    pub transitions: u64,
    /// The number of transitions that leave the bound.
    pub outside: u64,
    /// The length of the longest shortest path.
    pub depth: u32,
    /// The most epochs that had a leader on one path.
    pub elections: usize,
    /// The most batches that were committed on one path, the leader changes included.
    pub committed: usize,
    /// Distinct states of a replica with its disk.
    pub nodes: usize,
    /// The elapsed time.
    pub time: Duration,
}

/// An invariant violation and its counterexample.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The checker's description of the violation.
    pub rule: String,
    /// The trace of events from the initial state.
    pub story: Vec<String>,
    /// The statistics at the time of the violation.
    pub figures: Figures,
}

/// Where a state was first reached from.
struct Parent {
    state: u32,
    action: Action,
}

/// Explores everything within a bound. `report` is called after each depth.
///
/// # Errors
/// The first violation found, with a shortest trace.
pub fn explore(bound: Bound, report: impl FnMut(&Figures)) -> Result<Figures, Box<Violation>> {
    search(Cluster::new(Scenario::new(bound, &[]), Rc::default()), report)
}

/// Runs the searches of the bound `guards`, reports each by name, and returns their totals.
///
/// # Errors
/// The first violation found, or the guards and commands that no search has reached.
pub fn explore_guards(mut report: impl FnMut(&str, &Figures)) -> Result<Figures, Box<Violation>> {
    let reach: Rc<RefCell<Reach>> = Rc::default();
    let mut total = Figures::default();
    for scenario in GUARDS {
        let name = scenario.bound.name;
        let figures =
            search(Cluster::new(*scenario, reach.clone()), |_| {}).map_err(|mut violation| {
                violation.story.insert(0, format!("in the search {name}:"));
                violation
            })?;
        report(name, &figures);
        total = Figures {
            states: total.states + figures.states,
            transitions: total.transitions + figures.transitions,
            outside: total.outside + figures.outside,
            depth: total.depth.max(figures.depth),
            elections: total.elections.max(figures.elections),
            committed: total.committed.max(figures.committed),
            nodes: total.nodes + figures.nodes,
            time: total.time + figures.time,
        };
    }
    let missing = reach.borrow().missing();
    if !missing.is_empty() {
        let rule = format!("no search reaches {}", missing.join(", "));
        return Err(Box::new(Violation { rule, story: vec![], figures: total }));
    }
    Ok(total)
}

fn search(cluster: Cluster, mut report: impl FnMut(&Figures)) -> Result<Figures, Box<Violation>> {
    quieten_the_core();
    let start = Instant::now();
    let mut figures = Figures { states: 1, ..Figures::default() };
    let (mut world, root) = World::new(cluster).map_err(|rule| {
        Box::new(Violation { rule, story: vec!["all replicas start".into()], figures })
    })?;
    let mut seen: HashSet<Fingerprint, PlainBuild> = HashSet::default();
    seen.insert(root.fingerprint());
    let mut parents = vec![Parent { state: 0, action: Action::Durable(0) }];
    let mut frontier: Vec<(u32, State)> = vec![(0, root.clone())];
    let mut actions = Vec::new();
    while !frontier.is_empty() {
        let mut next_frontier = Vec::new();
        for (number, state) in &frontier {
            actions.clear();
            world.actions(state, &mut actions);
            for action in &actions {
                figures.transitions += 1;
                let next = match world.act(state, *action) {
                    Ok(Some(next)) => next,
                    Ok(None) => {
                        figures.outside += 1;
                        continue;
                    }
                    Err(rule) => {
                        figures.time = start.elapsed();
                        figures.nodes = world.nodes.len();
                        let mut path = path_to(&parents, *number);
                        path.push(*action);
                        let story = tell(&mut world, &root, &path);
                        return Err(Box::new(Violation { rule, story, figures }));
                    }
                };
                if seen.insert(next.fingerprint()) {
                    let next_number = u32::try_from(parents.len()).expect("fewer than 2^32 states");
                    parents.push(Parent { state: *number, action: *action });
                    next_frontier.push((next_number, next));
                }
            }
        }
        figures.states += u64::try_from(next_frontier.len()).unwrap_or(u64::MAX);
        figures.depth += u32::from(!next_frontier.is_empty());
        figures.time = start.elapsed();
        figures.nodes = world.nodes.len();
        (figures.elections, figures.committed) = (world.elections, world.committed);
        report(&figures);
        frontier = next_frontier;
    }
    if let Some((_, injection)) = world.cluster.scenario.script.get(usize::from(world.injected)) {
        let rule = format!("no path reaches the event {injection:?}");
        return Err(Box::new(Violation { rule, story: vec![], figures }));
    }
    Ok(figures)
}

fn path_to(parents: &[Parent], mut state: u32) -> Vec<Action> {
    let mut path = Vec::new();
    while state != 0 {
        let parent = &parents[usize::try_from(state).expect("a number of ours")];
        path.push(parent.action);
        state = parent.state;
    }
    path.reverse();
    path
}
