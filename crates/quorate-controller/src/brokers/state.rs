//! The states of a registered broker, and the transitions that a heartbeat causes.

use super::removal::FenceReason;

#[derive(Clone, Copy, Debug)]
pub(super) enum State {
    /// It is unfenced or released only after it has left all its ISRs.
    Fenced {
        is_being_removed: bool,
    },
    Active {
        leads: bool,
    },
    /// In controlled shutdown. It is fenced once the other brokers know their new leaderships.
    ShuttingDown {
        is_handed_over: bool,
    },
    /// Fenced for a shutdown. Only a new incarnation leaves this state, never a delayed heartbeat.
    Stopped,
}

/// The inputs of a transition, taken from a heartbeat.
#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    /// Whether at least one log directory works.
    pub(super) has_storage: bool,
    /// Whether the broker has read its own registration, and is not known to have died since.
    pub(super) is_ready: bool,
    pub(super) wants_fence: bool,
    pub(super) wants_shutdown: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Transition {
    Stay,
    Unfence,
    Fence(FenceReason),
    BeginShutdown,
    /// The broker may stop its process.
    Release,
}

pub(super) fn transition(state: State, report: Report) -> Transition {
    let Report { has_storage, is_ready, wants_fence, wants_shutdown } = report;
    match state {
        State::Stopped => Transition::Release,
        State::Fenced { is_being_removed: false } if wants_shutdown => Transition::Release,
        State::Fenced { is_being_removed: false } if has_storage && is_ready && !wants_fence => {
            Transition::Unfence
        }
        State::Fenced { .. } => Transition::Stay,
        _ if !has_storage => Transition::Fence(FenceReason::NoDirectories),
        State::Active { .. } if wants_fence => Transition::Fence(FenceReason::Requested),
        State::Active { .. } if !wants_shutdown => Transition::Stay,
        State::Active { leads: true } => Transition::BeginShutdown,
        State::Active { leads: false } | State::ShuttingDown { is_handed_over: true } => {
            Transition::Fence(FenceReason::Shutdown)
        }
        State::ShuttingDown { is_handed_over: false } => Transition::Stay,
    }
}

#[cfg(test)]
mod tests {
    use super::FenceReason::*;
    use super::State::*;
    use super::Transition::*;
    use super::*;

    #[test]
    fn every_state_has_its_transitions() {
        let usual =
            Report { has_storage: true, is_ready: true, wants_fence: false, wants_shutdown: false };
        let reports = [
            usual,
            Report { is_ready: false, ..usual },
            Report { wants_fence: true, ..usual },
            Report { wants_shutdown: true, ..usual },
            Report { has_storage: false, ..usual },
        ];
        let (asked, down, failed) = (Fence(Requested), Fence(Shutdown), Fence(NoDirectories));
        let table = [
            (Fenced { is_being_removed: false }, [Unfence, Stay, Stay, Release, Stay]),
            (Fenced { is_being_removed: true }, [Stay; 5]),
            (Active { leads: true }, [Stay, Stay, asked, BeginShutdown, failed]),
            (Active { leads: false }, [Stay, Stay, asked, down, failed]),
            (ShuttingDown { is_handed_over: false }, [Stay, Stay, Stay, Stay, failed]),
            (ShuttingDown { is_handed_over: true }, [down, down, down, down, failed]),
            (Stopped, [Release; 5]),
        ];
        for (state, expected) in table {
            assert_eq!(reports.map(|report| transition(state, report)), expected, "{state:?}");
        }
    }
}
