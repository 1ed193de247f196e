//! A few messages through Kafka's console tools.

use anyhow::{Result, ensure};
use quorate_testkit::Tools;

/// Creates a topic, and checks that the messages produced to it can be consumed.
pub fn round_trip(tools: &Tools, topic: &str, messages: &[&str]) -> Result<()> {
    tools.succeeds(&format!("kafka-topics --create --topic {topic}"), &["Created topic"])?;
    tools.produce(topic, messages)?;
    println!("Created the topic {topic:?} and produced: {}.", messages.join(", "));
    let consumed = tools.consume(topic, messages.len())?;
    ensure!(consumed == messages, "produced {messages:?}, but consumed {consumed:?}");
    println!("Consumed: {}.", consumed.join(", "));
    Ok(())
}
