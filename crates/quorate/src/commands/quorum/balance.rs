//! How many failures a set of voters tolerates, before a change and after it.

use std::io::Write;

use quorate_admin::Voters;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::say;

pub(super) fn voters_json(voters: &Voters) -> Value {
    json!({
        "voters": voters.ids().collect::<Vec<_>>(),
        "liveVoters": voters.live_ids().collect::<Vec<_>>(),
        "majority": voters.majority(),
        "toleratedFailures": voters.tolerated().unwrap_or(0),
    })
}

/// A line for each set, under a header.
pub(super) fn table(rows: &[(String, Voters)], out: &mut dyn Write) -> Result<(), Failure> {
    let first = rows.iter().map(|(label, _)| label.len()).max().unwrap_or(0);
    let lists: Vec<String> = rows.iter().map(|(_, voters)| voters.to_string()).collect();
    let second = lists.iter().map(String::len).max().unwrap_or(0).max("voters".len());
    say(out, &format!("{:first$}  {:second$}  size  live  failures tolerated", "", "voters"))?;
    for ((label, voters), list) in rows.iter().zip(lists) {
        let tolerated = match voters.tolerated() {
            Some(tolerated) => tolerated.to_string(),
            None => format!("none: {} must be live", voters.majority()),
        };
        let (size, live) = (voters.size(), voters.live());
        say(out, &format!("{label:first$}  {list:second$}  {size:<4}  {live:<4}  {tolerated}"))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_aligned() {
        let voters = Voters::default().with(1, true).with(2, true).with(10, true);
        let rows = [
            ("now".to_owned(), voters.clone()),
            ("after".to_owned(), voters.with(2, false).without(1)),
        ];
        let mut out = Vec::new();
        table(&rows, &mut out).expect("memory takes it");
        assert_eq!(
            String::from_utf8(out).expect("text"),
            "       voters    size  live  failures tolerated
now    1, 2, 10  3     3     1
after  2, 10     2     1     none: 2 must be live
"
        );
    }
}
