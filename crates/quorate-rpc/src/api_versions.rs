//! ApiVersions: advertises APIs and negotiates versions (KIP-35, KIP-511, KIP-853, KIP-1242).

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_core::message::{ErrorCode, KRaftVersion, Unreachable};
use quorate_wire::EncodeError;
use quorate_wire::frame::encode_request as frame;
use quorate_wire::message::{
    ApiKey, ApiVersion, ApiVersionsRequest, ApiVersionsResponse, FinalizedFeatureKey,
    SupportedFeatureKey,
};

use crate::client::decode_answer;
use crate::extension::{EXTENSIONS, belongs_to_service};
use crate::service::{ApiSpec, Features};

/// The highest supported ApiVersions version. A new connection tries it first.
pub const LATEST: i16 = 5;

/// The APIs that every node serves. A service can add others.
pub const SERVED: [ApiKey; 14] = [
    ApiKey::Fetch,
    ApiKey::ApiVersions,
    ApiKey::Vote,
    ApiKey::BeginQuorumEpoch,
    ApiKey::EndQuorumEpoch,
    ApiKey::DescribeQuorum,
    ApiKey::UpdateFeatures,
    ApiKey::FetchSnapshot,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::UpdateRaftVoter,
    ApiKey::DescribeReplica,
    ApiKey::CreateSnapshot,
    ApiKey::AlterQuorum,
];

/// The software name of Quorate's clients. Private APIs are advertised only to this name.
pub const SOFTWARE_NAME: &str = "quorate";

/// The levels of metadata.version that Kafka 4.4 supports. A Java controller takes us into its quorum
/// only if we claim the level that the cluster has; the log's data records are opaque to us.
const METADATA_VERSIONS: (i16, i16) = (7, 33);
const METADATA_VERSION: &str = "metadata.version";
const KRAFT_VERSION: &str = "kraft.version";
/// From this version on a client can take a feature whose minimum is 0 (KAFKA-17011).
const ZERO_MINIMUM_SINCE: i16 = 4;

/// The tag of a listener that serves the ReadIndex requests of one connection concurrently.
const CONCURRENT_READS: u32 = 31001;

/// The answer to a version that we do not know: read as version 0, with the versions that we know.
pub(crate) fn unsupported() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UNSUPPORTED_VERSION.0,
        api_keys: vec![listed(&ApiSpec::new(ApiKey::ApiVersions))],
        ..Default::default()
    }
}

/// What we serve, or INVALID_REQUEST for a client that names itself badly.
pub(crate) fn answer(
    request: &ApiVersionsRequest,
    version: i16,
    kraft_version: KRaftVersion,
    service_apis: &[ApiSpec],
    features: &Features,
) -> ApiVersionsResponse {
    if !is_valid(request, version) {
        return ApiVersionsResponse {
            error_code: ErrorCode::INVALID_REQUEST.0,
            ..Default::default()
        };
    }
    let ours = request.client_software_name == SOFTWARE_NAME;
    let extensions = EXTENSIONS.into_iter().filter(|api| !belongs_to_service(*api));
    // A service's entry replaces the Raft layer's.
    let specs = SERVED.into_iter().chain(extensions).map(ApiSpec::new);
    let specs = specs.chain(service_apis.iter().cloned());
    let specs = specs.filter(|spec| ours || !spec.api.is_private());
    let specs: BTreeMap<ApiKey, ApiSpec> = specs.map(|spec| (spec.api, spec)).collect();
    let ends = |levels: &RangeInclusive<i16>| (*levels.start(), *levels.end());
    let always = [
        (
            METADATA_VERSION,
            features.supported.get(METADATA_VERSION).map_or(METADATA_VERSIONS, ends),
        ),
        (KRAFT_VERSION, (KRaftVersion::SUPPORTED.0.0, KRaftVersion::SUPPORTED.1.0)),
    ];
    let others = features.supported.iter().map(|(name, levels)| (name.as_str(), ends(levels)));
    let others = others.filter(|(name, _)| ![METADATA_VERSION, KRAFT_VERSION].contains(name));
    let mut finalized = features.finalized.clone();
    finalized.insert(KRAFT_VERSION.to_owned(), kraft_version.0);
    let mut response = ApiVersionsResponse {
        api_keys: specs.values().map(listed).collect(),
        supported_features: always
            .into_iter()
            .chain(others)
            .filter(|(_, (min, _))| *min > 0 || version >= ZERO_MINIMUM_SINCE)
            .map(|(name, (min, max))| SupportedFeatureKey {
                name: name.to_owned(),
                min_version: min,
                max_version: max,
                ..Default::default()
            })
            .collect(),
        finalized_features_epoch: features.epoch.unwrap_or(-1),
        finalized_features: finalized
            .into_iter()
            .filter(|(_, level)| *level > 0)
            .map(|(name, level)| FinalizedFeatureKey {
                name,
                max_version_level: level,
                min_version_level: level,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    if ours {
        response.unknown.push(crate::stream::SUPPORTED, Bytes::new());
        response.unknown.push(CONCURRENT_READS, Bytes::new());
    }
    response
}

fn listed(ApiSpec { api, versions, .. }: &ApiSpec) -> ApiVersion {
    ApiVersion {
        api_key: api.code(),
        min_version: *versions.start(),
        max_version: *versions.end(),
        ..Default::default()
    }
}

fn is_valid(request: &ApiVersionsRequest, version: i16) -> bool {
    let named = version < 3
        || (is_software_name(&request.client_software_name)
            && is_software_name(&request.client_software_version));
    named && request.cluster_id.is_some() == (request.node_id != -1)
}

/// Letters and digits, with `-` and `.` inside.
fn is_software_name(name: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    name.starts_with(edge)
        && name.ends_with(edge)
        && name.chars().all(|c| edge(c) || c == '-' || c == '.')
}

/// The API versions and feature levels that a peer supports.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Versions {
    apis: BTreeMap<i16, (i16, i16)>,
    features: BTreeMap<String, (i16, i16)>,
    has_streams: bool,
    has_concurrent_reads: bool,
}

impl Versions {
    /// Whether a Fetch to the peer may offer a stream.
    pub fn has_streams(&self) -> bool {
        self.has_streams
    }

    /// Whether a ReadIndex request to the peer need not wait for the previous response.
    pub fn has_concurrent_reads(&self) -> bool {
        self.has_concurrent_reads
    }

    /// The highest version of this API that both sides support.
    pub fn choose(&self, api: ApiKey) -> Option<i16> {
        self.common(api.code(), &api.versions())
    }

    /// The highest version in `ours` that the peer serves.
    pub fn common(&self, key: i16, ours: &RangeInclusive<i16>) -> Option<i16> {
        let (min, max) = *self.apis.get(&key)?;
        let highest = max.min(*ours.end());
        (highest >= min && highest >= *ours.start()).then_some(highest)
    }

    /// The peer's versions of an API, lowest and highest.
    pub fn of(&self, key: i16) -> Option<(i16, i16)> {
        self.apis.get(&key).copied()
    }

    /// The levels of a feature that the peer supports, lowest and highest.
    pub fn feature(&self, name: &str) -> Option<(i16, i16)> {
        self.features.get(name).copied()
    }
}

/// The outcome of an ApiVersions request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The peer's supported versions.
    Versions(Versions),
    /// The peer does not support the request's version. Retry at this lower version.
    AskAgain(i16),
}

/// Encodes an ApiVersions request frame as buffers for a vectored write.
///
/// # Errors
/// If `client_id` exceeds the maximum string length.
pub fn encode_request(
    version: i16,
    correlation_id: i32,
    client_id: &str,
) -> Result<Vec<Bytes>, EncodeError> {
    let request = ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME.to_owned(),
        client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
        ..Default::default()
    };
    frame(version, correlation_id, client_id, &request)
}

/// Decodes the response to an ApiVersions request sent at `version`.
///
/// # Errors
/// The error in the response, [`Unreachable::UnsupportedVersion`] if there is no common version, or
/// [`Unreachable::Malformed`].
pub fn decode_response(version: i16, frame: Bytes) -> Result<Answer, Unreachable> {
    let decode =
        |version| decode_answer::<ApiVersionsResponse>(ApiKey::ApiVersions, version, frame.clone());
    // A peer that does not know our version answers in version 0, whose error code comes first too.
    let unsupported = frame.get(4..6) == Some(&ErrorCode::UNSUPPORTED_VERSION.0.to_be_bytes());
    let version_of_answer = if unsupported { 0 } else { version };
    let response = decode(version_of_answer).map_err(|_| Unreachable::Malformed)?;
    let versions = Versions {
        has_streams: response.unknown.get(crate::stream::SUPPORTED).is_some(),
        has_concurrent_reads: response.unknown.get(CONCURRENT_READS).is_some(),
        apis: response
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect(),
        features: response
            .supported_features
            .into_iter()
            .map(|feature| (feature.name, (feature.min_version, feature.max_version)))
            .collect(),
    };
    match ErrorCode(response.error_code) {
        ErrorCode::NONE => Ok(Answer::Versions(versions)),
        ErrorCode::UNSUPPORTED_VERSION => {
            // Very old servers list nothing; version 0 is what they must know.
            let lower = match versions.apis.is_empty() {
                true => Some(0),
                false => versions.common(ApiKey::ApiVersions.code(), &(0..=version - 1)),
            };
            lower
                .filter(|lower| *lower < version)
                .map(Answer::AskAgain)
                .ok_or(Unreachable::UnsupportedVersion)
        }
        error => Err(Unreachable::TopLevel(error)),
    }
}

/// The levels of kraft.version that a peer supports as a voter, from its response to an ApiVersions
/// request at `version`. A broker's listener names the feature too, but does not serve Vote.
pub(crate) fn kraft_versions(
    version: i16,
    frame: Bytes,
) -> Result<Option<(KRaftVersion, KRaftVersion)>, Unreachable> {
    match decode_response(version, frame)? {
        Answer::Versions(versions) => {
            let levels =
                versions.feature(KRAFT_VERSION).filter(|_| versions.choose(ApiKey::Vote).is_some());
            Ok(levels.map(|(least, most)| (KRaftVersion(least), KRaftVersion(most))))
        }
        Answer::AskAgain(_) => Err(Unreachable::UnsupportedVersion),
    }
}
