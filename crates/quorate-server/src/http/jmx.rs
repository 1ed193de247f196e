//! The input of the JMX bridge, `packaging/jmx-bridge`.
//!
//! A sample has one line for each attribute, with five fields between tabs: the object name, the
//! attribute, its declared type, the class of its value, and the value. A line with only the time of
//! the sample, in milliseconds since 1970, ends it. Keep this format: after an upgrade of the
//! package, a running node can start the next release's bridge.

use std::fmt::Write as _;
use std::time::Duration;

use quorate_node::raw::NodeStatistics;

use super::metrics::mbean::{self, Measure, Reading, Value};
use super::sample::Sample;
use crate::text::escape;

/// The bridge gives a node that sends nothing the same time.
const MAX_TASK_AGE: Duration = Duration::from_secs(5);

/// The gauges whose class in Kafka is not the usual one. That is `Long` for a whole number of the
/// Yammer library, and otherwise `Double`.
const CLASSES: [(&str, &str); 3] = [
    ("Short", "FinalizedLevel maximum-supported-level minimum-supported-level"),
    (
        "Integer",
        "ActiveBrokerCount ActiveControllerCount BrokerRegistrationState \
         ControlledShutdownBrokerCount CurrentControllerId CurrentMetadataVersion FencedBrokerCount \
         GlobalPartitionCount GlobalTopicCount IgnoredStaticVoters MetadataErrorCount \
         OfflinePartitionsCount PreferredReplicaImbalanceCount TimeSinceLastHeartbeatReceivedMs \
         current-epoch current-leader current-vote log-end-epoch number-of-observers \
         number-of-voters number-unknown-voter-connections uncommitted-voter-change",
    ),
    ("Long", "high-watermark log-end-offset"),
];

pub(super) fn render(sample: &Sample) -> String {
    let mut text = String::new();
    // The controller's last counts remain in a sample while its thread or the Raft thread is stuck.
    let is_current =
        |node: &NodeStatistics| node.apply_task_age.is_none_or(|age| age < MAX_TASK_AGE);
    if sample.node.as_ref().is_some_and(is_current) {
        for reading in mbean::read(sample) {
            write_reading(&mut text, reading);
        }
    }
    let _ = writeln!(text, "{}", sample.taken_ms);
    text
}

fn write_reading(text: &mut String, reading: Reading) {
    let Reading { group, name: metric, .. } = reading;
    let is_gauge = matches!(reading.measure, Measure::Gauge(_));
    let is_meter = matches!(reading.measure, Measure::Meter { .. });
    let properties = reading.properties().into_iter();
    let properties: Vec<_> = properties.map(|(key, value)| key + "=" + &quote(&value)).collect();
    let bean = format!("{}:{}", group.domain, properties.join(","));
    let mut write = |attribute: &str, declared: &str, class: &str, value: &str| {
        let _ = writeln!(text, "{bean}\t{attribute}\t{declared}\t{class}\t{}", escape(value));
    };
    for (attribute, value) in reading.attributes() {
        let (usual, value) = match value {
            Value::Long(number) => ("Long", print(number)),
            Value::Double(number) => ("Double", print(number)),
            Value::Text(text) => ("String", text),
        };
        let special = CLASSES.iter().find(|(_, names)| names.split(' ').any(|name| name == metric));
        let class = special.map_or(usual, |(class, _)| class);
        let declared = match (group.is_yammer, is_gauge, class) {
            (true, true, _) => "java.lang.Object",
            (true, false, "Long") => "long",
            // Kafka's own reporter declares even text as a double.
            _ => "double",
        };
        write(attribute, declared, class, &value);
    }
    if is_meter {
        write("EventType", "java.lang.String", "String", "elections");
        write("RateUnit", "java.util.concurrent.TimeUnit", "TimeUnit", "SECONDS");
    }
}

/// Prints a number as Java parses it.
fn print(number: f64) -> String {
    number.to_string().replace("inf", "Infinity")
}

/// Quotes a property's value if it has a character with a meaning in object names.
fn quote(value: &str) -> String {
    if !value.is_empty() && value.chars().all(|c| c.is_ascii_alphanumeric() || "_-%. ".contains(c))
    {
        return value.to_owned();
    }
    let mut quoted = String::from('"');
    for character in escape(value).replace('\t', " ").chars() {
        if "\"\\*?".contains(character) {
            quoted.push('\\');
        }
        quoted.push(character);
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_controller::Overview;

    use super::*;

    fn sample(node: Option<NodeStatistics>) -> Sample {
        let mut overview = Overview::default();
        overview.features.push(("a,b=\"*\"\t\n7".to_owned(), 1));
        Sample { node, overview: Some(Arc::new(overview)), taken_ms: 42, ..Sample::default() }
    }

    #[test]
    fn a_node_that_does_not_respond_has_no_mbeans() {
        assert_eq!(render(&sample(None)), "42\n");
        for (seconds, has_mbeans) in [(4, true), (5, false)] {
            let mut node = NodeStatistics::default();
            node.apply_task_age = Some(Duration::from_secs(seconds));
            assert_eq!(render(&sample(Some(node))).contains("ActiveControllerCount"), has_mbeans);
        }
    }

    #[test]
    fn outside_text_stays_in_its_field() {
        let text = render(&sample(Some(NodeStatistics::default())));
        let attributes = text.strip_suffix("\n42\n").unwrap();
        assert!(attributes.lines().all(|line| line.split('\t').count() == 5), "{text}");
        assert!(text.contains(r#",featureName="a,b=\"\*\" \\n7""#), "{text}");
        let active = "kafka.controller:type=KafkaController,name=ActiveControllerCount";
        assert!(text.contains(&format!("{active}\tValue\tjava.lang.Object\tInteger\t0\n")));
    }
}
