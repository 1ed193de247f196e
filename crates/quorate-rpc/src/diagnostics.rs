//! A node's alarms and leader history, in a tagged field of the DescribeReplica response.
//!
//! The driver and the node each fill in their part of a [`ReplicaDiagnostics`]. It is encoded once,
//! and travels beside the response like the records of a Fetch.

use bytes::{Bytes, BytesMut};
use quorate_core::alarms::Alarm;
use quorate_wire::Message;
use quorate_wire::message::{DescribedAlarm, ReplicaDiagnostics};

/// The size limit of an alarm's cause and of its step, which can quote outside text. Together they
/// fit a string on the wire.
const MAX_TEXT_BYTES: usize = 8 << 10;

/// Converts an alarm for the wire.
pub fn describe_alarm(mut alarm: Alarm) -> DescribedAlarm {
    for text in [&mut alarm.cause, &mut alarm.step] {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    }
    DescribedAlarm {
        code: alarm.kind.code().to_owned(),
        node_id: alarm.node.0,
        message: alarm.message(),
        cause_bytes: i32::try_from(alarm.cause.len()).expect("the cause is truncated"),
        ..DescribedAlarm::default()
    }
}

/// Returns the cause of an alarm, and its next step if it has one.
pub fn cause_and_step(alarm: &DescribedAlarm) -> (&str, Option<&str>) {
    let message = alarm.message.as_str();
    // A node that runs 0.1.5 keeps the cause to one sentence instead.
    let end = usize::try_from(alarm.cause_bytes).ok().or_else(|| message.find(Alarm::SEPARATOR));
    if let Some((cause, rest)) = end.and_then(|end| message.split_at_checked(end))
        && let Some(step) = rest.strip_prefix(Alarm::SEPARATOR)
    {
        return (cause, Some(step));
    }
    (message, None)
}

/// Whether the node is a voter with an empty log that waits for the others before it votes.
pub fn is_empty_voter(diagnostics: &ReplicaDiagnostics) -> bool {
    // A node that runs 0.1.5 says so only in the text of its alarm.
    let mut of_last_release = diagnostics.alarms.iter().filter(|alarm| alarm.cause_bytes < 0);
    diagnostics.is_empty_voter
        || of_last_release.any(|alarm| alarm.message.contains("empty and not voting"))
}

/// Encodes the payload that [`encode_response`](crate::server::encode_response) adds to a
/// DescribeReplica response. Its alarms must come from [`describe_alarm`].
pub fn encode(mut diagnostics: ReplicaDiagnostics) -> Bytes {
    let mut bytes = BytesMut::new();
    if diagnostics.encode(0, &mut bytes).is_err() {
        // A host name or a setting is too long for the wire. That must not hide the alarms.
        (diagnostics.links, diagnostics.settings, diagnostics.pool) = (None, None, None);
        bytes.clear();
        diagnostics.encode(0, &mut bytes).expect("the texts of the alarms are truncated");
    }
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use quorate_core::NodeId;
    use quorate_core::alarms::AlarmKind;
    use quorate_wire::message::DescribedLink;

    use super::*;

    fn described(cause: &str, step: &str) -> DescribedAlarm {
        describe_alarm(Alarm::new(AlarmKind::WeakSecurity, NodeId(1), cause, step))
    }

    #[test]
    fn a_cause_may_have_several_sentences() {
        assert_eq!(cause_and_step(&described("a. b", "C. D")), ("a. b", Some("C. D")));
        assert_eq!(cause_and_step(&described("a. b", "")), ("a. b", None));
    }

    #[test]
    fn the_alarm_of_the_last_release_has_a_cause_of_one_sentence() {
        let old = |message: &str| DescribedAlarm { message: message.into(), ..Default::default() };
        assert_eq!(cause_and_step(&old("a. B. C")), ("a", Some("B. C")));
        assert_eq!(cause_and_step(&old("a")), ("a", None));
        assert_eq!(described("a", "B. C").message, "a. B. C");
    }

    #[test]
    fn an_empty_voter_is_known_by_its_field_or_by_the_text_of_the_last_release() {
        let alarm = described("node 1 is empty and not voting: it waits", "");
        let mut diagnostics = ReplicaDiagnostics { alarms: vec![alarm], ..Default::default() };
        assert!(!is_empty_voter(&diagnostics));
        assert!(is_empty_voter(&ReplicaDiagnostics { is_empty_voter: true, ..Default::default() }));
        diagnostics.alarms[0].cause_bytes = -1;
        assert!(is_empty_voter(&diagnostics));
    }

    #[test]
    fn a_wrong_length_keeps_the_whole_message() {
        for cause_bytes in [1, 3, 99] {
            let alarm = DescribedAlarm { cause_bytes, ..described("\u{e9}", "B") };
            assert_eq!(cause_and_step(&alarm), ("\u{e9}. B", None));
        }
    }

    #[test]
    fn a_text_that_is_too_long_hides_no_alarm() {
        let long = "\u{20ac}".repeat(20_000);
        let diagnostics = ReplicaDiagnostics {
            alarms: vec![described(&long, "B"), described("a", &long)],
            links: Some(vec![DescribedLink { host: long.clone(), ..Default::default() }]),
            ..Default::default()
        };
        let decoded = ReplicaDiagnostics::decode_exact(0, encode(diagnostics)).unwrap();
        assert_eq!(cause_and_step(&decoded.alarms[0]).1, Some("B"));
        assert_eq!(cause_and_step(&decoded.alarms[1]).0, "a");
    }
}
