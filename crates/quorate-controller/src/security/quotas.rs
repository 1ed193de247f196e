//! AlterClientQuotas (KIP-546). Brokers enforce all quotas except the mutation quota.

use std::collections::BTreeMap;
use std::net::IpAddr;

use quorate_metadata::Metadata;
use quorate_wire::message::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, QuotaAlterationResult, QuotaEntity,
};
use quorate_wire::metadata::{ClientQuotaRecord, MetadataRecord};

use crate::settings::hash_order;
use crate::turn::Turn;
use crate::turn::error::{ApiError, code};
use crate::turn::mutation_quota::{CLIENT_ID, MUTATION_RATE, USER};
use crate::turn::records::Records;

const IP: &str = "ip";
const CONNECTION_RATE: &str = "connection_creation_rate";

/// Entity types and names. `None` is the default entity of a type.
type Entity<'a> = [(&'a str, Option<&'a str>)];

/// Handles AlterClientQuotas. As in Kafka, the first entry of a repeated entity takes effect, and
/// the entity's result reports that the others were ignored.
pub(crate) fn alter(
    turn: &mut Turn<'_, '_>,
    request: &AlterClientQuotasRequest,
) -> Result<AlterClientQuotasResponse, ApiError> {
    let (mut records, mut results) = (Records::new(turn), BTreeMap::new());
    for entry in &request.entries {
        let parts =
            entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
        let entity = hash_order::collect(parts, entry.entity.len());
        let changes = entry.ops.iter().map(|op| (&*op.key, (!op.remove).then_some(op.value)));
        let changes = hash_order::collect(changes, entry.ops.len());
        let mut identity = entity.clone();
        identity.sort_unstable();

        let result = match changes.len() < entry.ops.len() || results.contains_key(&identity) {
            true => Err(format!("Ignoring duplicate entity {}", describe(&entity))),
            false => check(turn.latest(), &entity, &changes),
        };
        for (key, value) in changes {
            // Skipping unknown keys bounds the lookups, each of which copies the entity.
            let is_known = key == CONNECTION_RATE || check_value(false, key, 1.0).is_ok();
            if result.is_ok() && is_known && turn.latest().quota(&entity, key) != value {
                records.push(MetadataRecord::ClientQuota(ClientQuotaRecord {
                    entity: to_wire(&identity),
                    key: key.to_owned(),
                    value: value.unwrap_or(0.0),
                    remove: value.is_none(),
                    ..Default::default()
                }))?;
            }
        }
        let result = result.map_err(|message| ApiError::new(code::INVALID_REQUEST, message));
        let (error_code, error_message) = ApiError::fields(result);
        let entity = to_wire(&entity);
        let result =
            QuotaAlterationResult { error_code, error_message, entity, ..Default::default() };
        results.insert(identity, result);
    }
    match request.validate_only {
        true => records.validate(turn)?,
        false => records.append(turn)?,
    }
    Ok(AlterClientQuotasResponse { entries: results.into_values().collect(), ..Default::default() })
}

fn check(
    latest: &Metadata,
    entity: &Entity<'_>,
    changes: &[(&str, Option<f64>)],
) -> Result<(), String> {
    for (kind, name) in entity {
        if ![USER, CLIENT_ID, IP].contains(kind) {
            return Err(format!("Unhandled client quota entity type: {kind}"));
        }
        if *name == Some("") {
            return Err(format!("Empty {kind} not supported"));
        }
    }
    let is_ip = entity.iter().any(|(kind, _)| *kind == IP);
    match entity {
        [] => Err("Invalid empty client quota entity".to_owned()),
        [_, _, ..] if is_ip => Err("Invalid quota entity combination, IP entity shouldnot be \
                                    combined with User or ClientId"
            .to_owned()),
        // Differs from Kafka, which resolves the name while all other requests wait.
        [(IP, Some(host))]
            if host.parse::<IpAddr>().is_err()
                && *host != "localhost"
                && latest.quota(entity, CONNECTION_RATE).is_none() =>
        {
            Err(format!("{host} is not a valid IP or resolvable host."))
        }
        _ => changes.iter().try_for_each(|(key, value)| {
            value.map_or(Ok(()), |value| check_value(is_ip, key, value))
        }),
    }
}

fn check_value(is_ip: bool, key: &str, value: f64) -> Result<(), String> {
    let integer = match (is_ip, key) {
        (true, CONNECTION_RATE) => Some((f64::from(i32::MAX), "an INT")),
        (false, "producer_byte_rate" | "consumer_byte_rate") => Some((i64::MAX as f64, "a LONG")),
        (false, "request_percentage" | MUTATION_RATE) => None,
        _ => return Err(format!("Invalid configuration key {key}")),
    };
    Err(match integer {
        _ if !value.is_finite() => format!("Quota {key} must be a finite number"),
        _ if value <= 0.0 => format!("Quota {key} must be greater than 0"),
        Some((max, kind)) if value > max => {
            format!("Proposed value for {key} is too large for {kind}.")
        }
        Some(_) if value.fract() > 1e-6 => format!("{key} cannot be a fractional value."),
        _ => return Ok(()),
    })
}

fn describe(entity: &Entity<'_>) -> String {
    let parts = entity.iter().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("null")));
    format!("ClientQuotaEntity(entries={{{}}})", parts.take(16).collect::<Vec<_>>().join(", "))
}

fn to_wire(entity: &Entity<'_>) -> Vec<QuotaEntity> {
    let parts = entity.iter().map(|&(kind, name)| QuotaEntity {
        entity_type: kind.to_owned(),
        entity_name: name.map(str::to_owned),
        ..Default::default()
    });
    parts.collect()
}
