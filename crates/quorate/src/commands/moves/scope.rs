//! What a rebalance covers.

use std::collections::BTreeSet;

use glob::Pattern;
use quorate_balance::Layout;
use quorate_maintenance::planning::proposal::pin_other_topics;

use crate::failure::Failure;

#[derive(Debug, Default, clap::Args)]
pub(super) struct Scope {
    /// Also even out the writes that each broker leads. That reorders replicas, and copies nothing.
    #[arg(long, conflicts_with = "repair_only")]
    pub(super) traffic: bool,
    /// Move only these topics. In a pattern, * stands for any text and ? for one character.
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',')]
    topics: Vec<Pattern>,
    /// Leave these topics where they are. They still count as load.
    #[arg(long, value_name = "PATTERN,...", value_delimiter = ',')]
    exclude_topics: Vec<Pattern>,
    /// Store the plan although only some brokers have a rack. The others count as one rack.
    #[arg(long)]
    pub(super) allow_mixed_racks: bool,
}

impl Scope {
    /// Returns the selected ones of all topics. A mistyped exclusion would move what should stay, so
    /// each pattern must match.
    pub(super) fn select<T: AsRef<str> + Ord>(
        &self,
        all: impl Iterator<Item = T>,
    ) -> Result<BTreeSet<T>, Failure> {
        let mut all = BTreeSet::from_iter(all);
        for (flag, patterns) in
            [("--topics", &self.topics), ("--exclude-topics", &self.exclude_topics)]
        {
            if let Some(pattern) =
                patterns.iter().find(|it| !all.iter().any(|name| it.matches(name.as_ref())))
            {
                return Err(Failure::new(format!("{flag} '{pattern}' matches no topic")).next("use names, or patterns such as 'orders-*'; `quorate metadata topics` lists the topics"));
            }
        }
        let matches =
            |patterns: &[Pattern], name: &T| patterns.iter().any(|it| it.matches(name.as_ref()));
        all.retain(|it| {
            (self.topics.is_empty() || matches(&self.topics, it))
                && !matches(&self.exclude_topics, it)
        });
        Ok(all)
    }

    pub(super) fn apply(&self, layout: &mut Layout) -> Result<(), Failure> {
        let selected = self.select(layout.partitions.iter().map(|it| it.topic.clone()))?;
        pin_other_topics(layout, &selected);
        layout.traffic = self.traffic;
        Ok(())
    }
}
