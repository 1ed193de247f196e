//! Resources that a node is about to run out of. All voters tend to do so together, because they
//! have equal logs, equal disks, and certificates of one day.

use quorate_core::wording::term;
use quorate_wire::message::DescribeReplicaResponse;

use super::{Finding, FindingKind, format_age};

const MIB: i64 = 1 << 20;
/// The space that a node needs besides two snapshots, as in the alert `QuorateLowDiskSpace`.
const RESERVE_BYTES: i64 = 256 * MIB;

pub(crate) fn shortages(view: &DescribeReplicaResponse) -> Vec<Finding> {
    let Some(diagnostics) = view.diagnostics() else { return Vec::new() };
    let disk = low_disk_space(view, diagnostics.free_bytes);
    let certificate = expiring_certificate(view.node_id, diagnostics.certificate_left_ms);
    disk.into_iter().chain(certificate).collect()
}

fn low_disk_space(view: &DescribeReplicaResponse, free_bytes: i64) -> Option<Finding> {
    let snapshot_bytes = view.latest_snapshot.as_ref().map_or(0, |snapshot| snapshot.size.max(0));
    let needed_bytes = snapshot_bytes.saturating_mul(2).saturating_add(RESERVE_BYTES);
    if !(0..needed_bytes).contains(&free_bytes) {
        return None;
    }
    let cause = format!(
        "node {} has only {} MiB of free disk space, and should have {} MiB",
        view.node_id,
        free_bytes / MIB,
        needed_bytes / MIB
    );
    let step = term(
        "The node stops if its log fills the disk. Enlarge the disk, or remove other programs' \
         files; see docs/operating/disks.md",
        "The node stops if its log fills the disk. Enlarge the disk, or remove other programs' files",
    );
    Some(Finding::new(FindingKind::LowDiskSpace, view.node_id, &cause, step))
}

fn expiring_certificate(node: i32, left_ms: i64) -> Option<Finding> {
    let cause = match left_ms {
        ..0 => return None,
        0 => format!("a certificate of node {node} has expired"),
        _ => format!("a certificate of node {node} expires in {}", format_age(left_ms)),
    };
    let step =
        "Its log names the certificate. Renew it and replace the store, which needs no restart";
    Some(Finding::new(FindingKind::CertificateExpiring, node, &cause, step))
}
