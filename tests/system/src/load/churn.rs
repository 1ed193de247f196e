//! Brokers and security objects that come and go.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use quorate_testkit::client::{decode, is_retriable};
use quorate_testkit::{FakeBroker, ProcessCluster, Task};
use quorate_wire::message::{
    AlterClientQuotasRequest, AlterUserScramCredentialsRequest, CreateDelegationTokenRequest,
    DeleteAclsFilter, DeleteAclsRequest, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResource, IncrementalAlterableConfig, QuotaAlteration, QuotaEntity,
    QuotaOperation, ScramCredentialDeletion, ScramCredentialUpsertion, UnregisterBrokerRequest,
};

use super::Load;
use super::work::{UNKNOWN_SERVER_ERROR, forwarded};

/// The value that matches everything, in each field of an ACL filter.
const ANY: i8 = 1;
const SCRAM_SHA_256: i8 = 1;
const GROUP_RESOURCE: i8 = 32;

impl Load {
    /// Runs `work`, in which sessions may expire, and then unfences all brokers.
    pub(crate) fn without_heartbeats(
        &mut self,
        work: impl FnOnce(&mut ProcessCluster) -> Result<()>,
    ) -> Result<()> {
        Task::stop_all(self.brokers.values_mut().filter_map(|broker| broker.heartbeats().take()))?;
        work(&mut self.cluster)?;
        self.brokers.values_mut().try_for_each(FakeBroker::join)
    }

    /// Starts and shuts down brokers with new ids. The first `retired` stay registered.
    pub(crate) fn churn_brokers(&mut self, ids: Range<i32>, retired: usize) -> Result<()> {
        for id in ids.clone() {
            self.restart_empty_broker(id, 1)?;
        }
        let unregister = |broker_id| UnregisterBrokerRequest { broker_id, ..Default::default() };
        self.send(ids.skip(retired).map(unregister), 8, |response| vec![response.error_code])?;
        Ok(())
    }

    /// Starts a broker without replicas and shuts it down, `count` times.
    pub(crate) fn restart_empty_broker(&mut self, id: i32, count: usize) -> Result<()> {
        let mut epoch = -1;
        for _ in 0..count {
            self.register(id, epoch)?;
            let broker = self.broker(id)?;
            broker.join()?;
            broker.leave(true)?;
            epoch = broker.epoch();
        }
        self.brokers.remove(&id);
        self.listeners.remove(&id);
        Ok(())
    }

    /// Creates and deletes `count` each of ACLs, quotas, SCRAM credentials and group configs.
    pub(crate) fn churn_users(&mut self, prefix: &str, count: usize) -> Result<()> {
        let names: Vec<String> = (0..count).map(|number| format!("{prefix}-{number}")).collect();
        self.create_acls(prefix, count)?;
        for remove in [false, true] {
            self.send([quotas(&names, remove)], 1, |response| {
                response.entries.iter().map(|entry| entry.error_code).collect()
            })?;
            self.send([credentials(&names, remove)], 1, |response| {
                response.results.iter().map(|result| result.error_code).collect()
            })?;
            self.send([group_configs(&names, remove)], 1, |response| {
                response.responses.iter().map(|result| result.error_code).collect()
            })?;
        }
        let all = DeleteAclsFilter {
            resource_type_filter: ANY,
            resource_name_filter: None,
            pattern_type_filter: ANY,
            principal_filter: None,
            host_filter: None,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        };
        self.send(
            [DeleteAclsRequest { filters: vec![all], ..Default::default() }],
            1,
            |response| response.filter_results.iter().map(|result| result.error_code).collect(),
        )?;
        self.acls = 0;
        Ok(())
    }

    /// Creates delegation tokens that expire after a day. Fails if the controller's clock is
    /// before `earliest`.
    pub(crate) fn create_tokens(&mut self, count: usize, earliest: SystemTime) -> Result<()> {
        let request = forwarded(&CreateDelegationTokenRequest::default())?;
        let envelope = self.client.call(&request, |envelope| is_retriable(envelope.error_code))?;
        let response = envelope.response_data.context("the envelope has no response")?;
        let first = decode::<CreateDelegationTokenRequest>(response)?;
        ensure!(first.error_code == 0, "cannot create a token: error code {}", first.error_code);
        let earliest_ms = i64::try_from(earliest.duration_since(UNIX_EPOCH)?.as_millis())?;
        ensure!(
            first.issue_timestamp_ms >= earliest_ms,
            "the controller's clock has not moved: test a dynamically linked binary"
        );
        self.send(vec![request; count - 1], 16, |envelope| {
            match envelope.response_data.clone().map(decode::<CreateDelegationTokenRequest>) {
                Some(Ok(response)) => vec![response.error_code],
                _ => vec![envelope.error_code, UNKNOWN_SERVER_ERROR],
            }
        })?;
        Ok(())
    }
}

fn quotas(users: &[String], remove: bool) -> AlterClientQuotasRequest {
    let entries = users.iter().map(|user| QuotaAlteration {
        entity: vec![QuotaEntity {
            entity_type: "user".to_owned(),
            entity_name: Some(user.clone()),
            ..Default::default()
        }],
        ops: vec![QuotaOperation {
            key: "producer_byte_rate".to_owned(),
            value: 1e6,
            remove,
            ..Default::default()
        }],
        ..Default::default()
    });
    AlterClientQuotasRequest { entries: entries.collect(), ..Default::default() }
}

fn credentials(users: &[String], remove: bool) -> AlterUserScramCredentialsRequest {
    let mut request = AlterUserScramCredentialsRequest::default();
    for name in users.iter().cloned() {
        if remove {
            request.deletions.push(ScramCredentialDeletion {
                name,
                mechanism: SCRAM_SHA_256,
                ..Default::default()
            });
        } else {
            request.upsertions.push(ScramCredentialUpsertion {
                name,
                mechanism: SCRAM_SHA_256,
                iterations: 4096,
                salt: Bytes::from_static(&[1; 16]),
                salted_password: Bytes::from_static(&[2; 32]),
                ..Default::default()
            });
        }
    }
    request
}

fn group_configs(groups: &[String], remove: bool) -> IncrementalAlterConfigsRequest {
    let resources = groups.iter().map(|group| IncrementalAlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group.clone(),
        configs: vec![IncrementalAlterableConfig {
            name: "consumer.session.timeout.ms".to_owned(),
            // SET is 0, and DELETE is 1.
            config_operation: remove.into(),
            value: Some("50000".to_owned()),
            ..Default::default()
        }],
        ..Default::default()
    });
    IncrementalAlterConfigsRequest { resources: resources.collect(), ..Default::default() }
}
