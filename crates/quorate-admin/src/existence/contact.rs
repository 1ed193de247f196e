//! The requests from which an address gets its verdict.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::time::Duration;

use quorate_core::message::ErrorCode;
use quorate_wire::message::{DescribeReplicaResponse, FetchResponse, Listener};
use tokio::task::JoinSet;

use super::{Report, Verdict};
use crate::addresses::{self, Addresses, LOOKUP_TIMEOUT, name_of};
use crate::error::printable;
use crate::survey::MAX_NODES;
use crate::{Connection, Connector, Endpoint, Error, ErrorKind, Result};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Contacts every address of `servers`, and then the voters that they name. It ends as soon as a
/// node has records.
///
/// `own` has the addresses that the caller advertises or will bind. They are not contacted, because
/// a forwarder in front of the caller would look like a node that refuses the login.
pub async fn survey(
    connector: &Connector,
    cluster: &str,
    servers: &[Endpoint],
    own: &[Endpoint],
) -> Vec<Report> {
    let Addresses { first, reserve } = addresses::resolve(connector, servers).await;
    let (mut reports, mut further) = contact(connector, cluster, &first, own).await;
    if reports.iter().any(|report| report.verdict == Verdict::Records) {
        return reports;
    }
    let is_own_name =
        |at: &Endpoint| reports.iter().any(|it| it.verdict == Verdict::Own && it.address == *at);
    further.extend(reserve.into_iter().filter(|address| !is_own_name(&name_of(address))));
    further.retain(|address| !servers.contains(address));
    further.sort();
    further.dedup();
    further.truncate(MAX_NODES);
    // The caller did not list these addresses, so they count only if they may know the cluster.
    let (further, _) = contact(connector, cluster, &further, own).await;
    reports.extend(further.into_iter().filter(|report| {
        use Verdict::{Java, KnowsLeader, Records, Refused, Rejected};
        matches!(report.verdict, Records | Java | KnowsLeader | Rejected | Refused)
    }));
    reports
}

/// Returns the reports in the order of the addresses, and the voters that the nodes name.
async fn contact(
    connector: &Connector,
    cluster: &str,
    addresses: &[Endpoint],
    own: &[Endpoint],
) -> (Vec<Report>, Vec<Endpoint>) {
    let mut requests = JoinSet::new();
    for address in addresses.iter().cloned() {
        let (connector, cluster, own) = (connector.clone(), cluster.to_owned(), own.to_vec());
        requests.spawn(async move {
            let mut voters = Vec::new();
            let result = match is_own(&connector, &address, &own).await {
                true => Ok((Verdict::Own, "this node's own address".to_owned())),
                false => examine(&connector, &cluster, &address, &mut voters).await,
            };
            let (verdict, reason) = result.unwrap_or_else(|error| {
                let reason = error.message().trim_start_matches(&format!("{address}: ")).to_owned();
                (if error.may_be_running() { Verdict::Refused } else { Verdict::Silent }, reason)
            });
            (Report { address, verdict, reason }, voters)
        });
    }
    let (mut reports, mut named) = (Vec::new(), Vec::new());
    while let Some(result) = requests.join_next().await {
        let (report, voters) = result.expect("a request neither panics nor is cancelled");
        if report.verdict == Verdict::Records {
            return (vec![report], Vec::new());
        }
        reports.push(report);
        named.extend(voters);
    }
    reports.sort_by_key(|report| addresses.iter().position(|it| *it == report.address));
    (reports, named)
}

async fn examine(
    connector: &Connector,
    cluster: &str,
    address: &Endpoint,
    voters: &mut Vec<Endpoint>,
) -> Result<(Verdict, String)> {
    let endpoint = |listener: &Listener| Endpoint::new(&listener.host, listener.port);
    let mut connection = Connection::open(connector, address, TIMEOUT).await?;
    if connection.is_broker() {
        if let Ok(Some(quorum)) = connection.describe_quorum().await {
            voters.extend(quorum.listeners().filter_map(|(_, listener)| listener).map(endpoint));
        }
        return Err(Error::broker(address));
    }
    let view = match connection.describe_replica().await {
        Err(error) if error.kind() == ErrorKind::Unsupported => {
            return Ok(judge_java(&connection.fetch_in_epoch_zero(Some(cluster)).await?));
        }
        view => view?,
    };
    // Another listener can have another security protocol.
    let contacted = view.listeners.iter().find(|it| it.port == address.port).map(|it| &it.name);
    for voter in view.voters.iter().filter(|_| view.cluster_id == cluster) {
        let same = voter.endpoints.iter().find(|it| Some(&it.name) == contacted);
        voters.extend(same.or(voter.endpoints.first()).map(endpoint));
    }
    Ok(judge_view(&view, cluster))
}

pub(super) fn judge_view(view: &DescribeReplicaResponse, cluster: &str) -> (Verdict, String) {
    if view.error_code != 0 {
        rejected(ErrorCode(view.error_code))
    } else if view.cluster_id != cluster {
        let reason = format!("it belongs to cluster {}, not {cluster}", view.cluster_id);
        (Verdict::OtherCluster, printable(&reason))
    } else if view.log_end_offset > 0 {
        (Verdict::Records, "it responds, and has records".to_owned())
    } else if view.leader_id >= 0 {
        (Verdict::KnowsLeader, "it is empty, but knows a leader".to_owned())
    } else if view.epoch > 0 || !view.voters.is_empty() {
        (Verdict::Empty, "it is empty, but knows of a quorum".to_owned())
    } else {
        (Verdict::New, "it is empty".to_owned())
    }
}

/// The first leader has epoch 1, and a node's epoch is at least that of its last record. A Java
/// controller that is still in epoch 0 therefore has no records.
pub(super) fn judge_java(response: &FetchResponse) -> (Verdict, String) {
    let partition = response.responses.iter().flat_map(|topic| &topic.partitions).next();
    let partition = partition.filter(|_| response.error_code == 0);
    match ErrorCode(partition.map_or(response.error_code, |it| it.error_code)) {
        ErrorCode::INCONSISTENT_CLUSTER_ID => {
            (Verdict::OtherCluster, "it belongs to another cluster".to_owned())
        }
        ErrorCode::FENCED_LEADER_EPOCH => {
            (Verdict::Java, "it is a Java controller that has seen an election".to_owned())
        }
        ErrorCode::NOT_LEADER_OR_FOLLOWER
            if partition.is_some_and(|it| it.current_leader.leader_epoch == 0) =>
        {
            (
                Verdict::Empty,
                "it is an empty Java controller, which may know of a quorum".to_owned(),
            )
        }
        error => rejected(error),
    }
}

fn rejected(error: ErrorCode) -> (Verdict, String) {
    (Verdict::Rejected, format!("it responds with {error}, and may have records"))
}

pub(super) async fn is_own(connector: &Connector, address: &Endpoint, own: &[Endpoint]) -> bool {
    if own.contains(&name_of(address)) {
        return true;
    }
    for own in own.iter().filter(|own| own.port == address.port) {
        let theirs = connector.addresses(address, LOOKUP_TIMEOUT).await;
        for ours in connector.addresses(own, LOOKUP_TIMEOUT).await {
            let is_bound = |ip: &IpAddr| ours.is_unspecified() && is_local(*ip, address.port);
            if theirs.contains(&ours) || theirs.iter().any(is_bound) {
                return true;
            }
        }
    }
    false
}

/// Whether the route to `ip` starts at `ip`. Connecting a UDP socket sends nothing. A successful
/// bind would be no proof, because `ip_nonlocal_bind` allows any address.
fn is_local(ip: IpAddr, port: u16) -> bool {
    let source = || {
        let socket = match ip {
            IpAddr::V4(_) => UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)),
            IpAddr::V6(_) => UdpSocket::bind((Ipv6Addr::UNSPECIFIED, 0)),
        }?;
        socket.connect((ip, port))?;
        socket.local_addr()
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}
