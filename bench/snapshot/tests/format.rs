//! The `format` command. This test also makes `cargo test` build the binary, which the gate runs.

use std::path::Path;
use std::process::Command;

#[test]
fn format_writes_the_node_id() {
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("node-{}", std::process::id()));
    let mut format = Command::new(env!("CARGO_BIN_EXE_snapshot-node"));
    assert!(format.args(["format", "--node", "2", "--dir"]).arg(&dir).status().unwrap().success());
    let properties = std::fs::read_to_string(dir.join("meta.properties")).unwrap();
    std::fs::remove_dir_all(dir).unwrap();
    assert!(properties.contains("node.id=2"), "{properties}");
}
