//! The voter pool, as the leader describes it.

use quorate_wire::message::DescribedPool;

use crate::Survey;
use crate::error::printable;

impl Survey {
    /// Returns the voter pool of this leader, if it has one. Its text is safe to print.
    pub fn voter_pool(&self, leader: i32) -> Option<DescribedPool> {
        let mut views = self.views().filter(|(_, view)| view.node_id == leader);
        let mut pool = views.find_map(|(_, view)| view.diagnostics()?.pool)?;
        let texts = pool.members.iter_mut().flat_map(|it| [&mut it.zone, &mut it.problem]);
        texts.chain([&mut pool.next_step]).flatten().for_each(|text| *text = printable(text));
        Some(pool)
    }
}
