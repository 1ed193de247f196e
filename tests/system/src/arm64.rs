//! `cargo xtask arm64`: the self-contained binary for arm64, under QEMU, beside native controllers.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::pki::Authority;
use quorate_testkit::{End, NodeSpec, Release, Tools, logs, stdout_of};

use crate::case::{Case, LONG_FETCH_TIMEOUT, Stage};
use crate::interop::audit::check_faults;
use crate::round_trip::round_trip;
use crate::secure::pki;
use crate::step::{add_rust_target, remove_package_variables, root, succeed, target};

const TARGET: &str = "aarch64-unknown-linux-gnu";
const LINKER: &str = "aarch64-linux-gnu-gcc";
const EMULATOR: &str = "qemu-aarch64";

const TLS: &str = "listener.security.protocol.map=CONTROLLER:SSL,PLAINTEXT:PLAINTEXT\n\
    ssl.client.auth=required\n";

pub(crate) fn case() -> Case {
    Case::with_kafka("arm64", VERSIONS[0], run)
}

fn build() -> Result<PathBuf> {
    for tool in [LINKER, EMULATOR] {
        stdout_of(Command::new(tool).arg("--version"))
            .context("install gcc-aarch64-linux-gnu, libc6-dev-arm64-cross and qemu-user")?;
    }
    add_rust_target(TARGET)?;
    let mut build = Command::new(root().join("packaging/image/build.sh"));
    remove_package_variables(&mut build);
    build.env("CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER", LINKER);
    succeed(build.args(["--release", "--target", TARGET]))?;
    Ok(target().join(TARGET).join("release/quorate"))
}

fn run(stage: &Stage, release: &Release) -> Result<String> {
    // This replaces the native binary, which is the first argument.
    let mut emulator = Command::new("sh");
    emulator.args(["-c", &format!(r#"shift; exec {EMULATOR} "$0" "$@""#)]).arg(build()?);
    let ca = Authority::new("ca")?;
    let tls = TLS.to_owned() + &pki::store_properties(&stage.dir, 0, &ca)?;
    let native = NodeSpec::quorate().properties(&tls).properties(LONG_FETCH_TIMEOUT);
    let emulated = native.clone().within(&emulator);
    let builder = stage.builder().release(release);
    let mut cluster =
        builder.controllers([emulated.clone(), native.clone(), native.clone()]).start()?;
    cluster.set_connector(pki::connector(&ca.issue("admin")?, ca.pem())?);
    cluster.launch_brokers(&[11], &NodeSpec::broker(release, 1).properties(&tls))?;
    let tools = Tools::via_brokers(release, &cluster);

    for id in [1, 2] {
        stage.step(&format!("node {id} leads on arm64"), || {
            if cluster.wait_for_voters()?.leader != id {
                quorate_admin::block_on(cluster.admin().transfer(id))?;
            }
            round_trip(&tools, &format!("led-by-{id}"), &["one", "two"])?;
            let leader = cluster.wait_for_voters()?.leader;
            ensure!(leader == id, "node {leader} has taken over");
            Ok(String::new())
        })?;
        stage.step("each architecture opens the other's directory after a kill", || {
            [id, id + 1].into_iter().try_for_each(|id| cluster.end(id, End::Kill))?;
            cluster.replace(id, native.clone())?;
            cluster.replace(id + 1, emulated.clone())?;
            [id, id + 1].into_iter().try_for_each(|id| cluster.start(id))?;
            cluster.wait_for_voters().map(|_| String::new())
        })?;
    }
    let bytes = logs::compare_committed(&mut cluster)?.bytes;
    cluster.nodes().try_for_each(check_faults)?;
    Ok(format!("led and followed over mutual TLS with a broker; {bytes} equal bytes"))
}
