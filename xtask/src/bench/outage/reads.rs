//! How often a client of a real broker changes a config, and then reads the old value.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_admin::{BlockingConnection, Connector, Endpoint};
use quorate_testkit::{NodeSpec, ProcessCluster, Release, TIMEOUT, wait_for};
use quorate_wire::message::{
    CreatableTopic, CreateTopicsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsResource, IncrementalAlterableConfig,
};

use super::{HEAP, JVM, Row, SYSTEMS, System, controller};
use crate::bench::harness::{Bound, KAFKA, Report, Sample, Target};

const TABLE: &str = "Stale reads of a client's own change, %";
/// Each figure, and the pause between the change and the read.
const DELAYS_MS: [(&str, u64); 3] = [("At once", 0), ("After 1 ms", 1), ("After 5 ms", 5)];
/// The pause in which the controllers become idle again.
const REST: Duration = Duration::from_millis(10);
const BROKER: i32 = 11;
const TOPIC: &str = "configs";
const TOPIC_RESOURCE: i8 = 2;
const KEY: &str = "retention.ms";

pub(super) fn run(
    report: &mut Report,
    binary: &Path,
    system: System,
    is_quick: bool,
) -> Result<()> {
    let (release, count) = (Release::installed(KAFKA)?, if is_quick { 10 } else { 300 });
    let sample = report.in_dir(|dir| {
        let builder = ProcessCluster::builder(binary, dir).release(&release);
        let controllers = vec![controller(&release, system, Row::Reads); 3];
        let mut cluster = builder.controllers(controllers).start()?;
        let spec = NodeSpec::java(&release).kafka_opts(JVM).kafka_opts(HEAP);
        cluster.launch_brokers(&[BROKER], &spec)?;
        cluster.wait_for_voters()?;
        let endpoint = Endpoint::new("127.0.0.1", cluster.port(BROKER)?);
        let mut broker = BlockingConnection::open(&Connector::plaintext(), &endpoint, TIMEOUT)?;
        let topics = vec![CreatableTopic {
            name: TOPIC.to_owned(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }];
        let response = broker.send(&CreateTopicsRequest { topics, ..Default::default() })?;
        ensure!(response.topics.iter().all(|it| it.error_code == 0), "{response:?}");
        let mut value = 1_000_000;
        let mut is_stale = |delay_ms| -> Result<bool> {
            value += 1;
            sleep(REST);
            write(&mut broker, value)?;
            sleep(Duration::from_millis(delay_ms));
            let is_stale = !has(&mut broker, value)?;
            wait_for("the new value", TIMEOUT, || Ok(has(&mut broker, value)?.then_some(())))?;
            Ok(is_stale)
        };
        // The JVMs compile their request handling.
        (0..count).try_for_each(|_| is_stale(0).map(drop))?;
        let mut stale = [0_u32; DELAYS_MS.len()];
        for _ in 0..count {
            for (stale, (_, delay_ms)) in stale.iter_mut().zip(DELAYS_MS) {
                *stale += u32::from(is_stale(delay_ms)?);
            }
        }
        let mut sample = Sample::default().label("Controllers", SYSTEMS[system as usize]);
        for (stale, (name, _)) in stale.into_iter().zip(DELAYS_MS) {
            sample = sample.with(name, f64::from(100 * stale) / f64::from(count));
        }
        Ok(sample)
    })?;
    report.add(TABLE, 1, sample);
    report.save()
}

pub(super) fn judge(report: &mut Report) {
    for (figure, _) in DELAYS_MS {
        if let [Some(java), Some(ours)] =
            SYSTEMS.map(|system| report.series(TABLE, &[system], figure).remove(&1))
        {
            let name = format!("Stale reads {}, % minus Java's", figure.to_lowercase());
            report.targets.push(Target::new(name, Bound::AtMost(0.0), [ours - java]));
        }
    }
}

fn write(broker: &mut BlockingConnection, value: u32) -> Result<()> {
    let (name, value) = (KEY.to_owned(), Some(value.to_string()));
    let resources = vec![IncrementalAlterConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: TOPIC.to_owned(),
        configs: vec![IncrementalAlterableConfig { name, value, ..Default::default() }],
        ..Default::default()
    }];
    let response =
        broker.send(&IncrementalAlterConfigsRequest { resources, ..Default::default() })?;
    ensure!(response.responses.iter().all(|it| it.error_code == 0), "{response:?}");
    Ok(())
}

fn has(broker: &mut BlockingConnection, value: u32) -> Result<bool> {
    let resources = vec![DescribeConfigsResource {
        resource_type: TOPIC_RESOURCE,
        resource_name: TOPIC.to_owned(),
        configuration_keys: Some(vec![KEY.to_owned()]),
        ..Default::default()
    }];
    let response = broker.send(&DescribeConfigsRequest { resources, ..Default::default() })?;
    let mut configs = response.results.iter().flat_map(|it| &it.configs);
    Ok(configs.any(|it| it.value == Some(value.to_string())))
}
