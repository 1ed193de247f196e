//! Checks that each way of installing yields a working controller. Nothing is installed on the
//! system: everything goes to a temporary directory outside the checkout.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_system_tests::check_installed_bridge;
use quorate_testkit::kafka::VERSIONS;
use quorate_testkit::{NodeSpec, ProcessCluster, Release, TIMEOUT, Tools, run, stdout_of};

use crate::licenses;
use crate::round_trip::round_trip;
use crate::step::{cargo, root, succeed};

/// Checks the Debian package and the tarball, each with a broker and with the JMX bridge.
pub(super) fn archives(tarball: &Path, package: &Path) -> Result<String> {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    succeed(Command::new("dpkg-deb").arg("--extract").arg(package).arg(dir))?;
    succeed(
        Command::new("tar").args(["--strip-components=1", "-xf"]).arg(tarball).current_dir(dir),
    )?;
    for prefix in [dir, &dir.join("usr")] {
        let rules = prefix.join("share/quorate/monitoring/alerts.yml");
        ensure!(rules.exists(), "{} is missing", rules.display());
        licenses::check(
            &prefix.join("bin/quorate"),
            &prefix.join("share/doc/quorate/third-party"),
        )?;
        ensure!(!prefix.join("bin/java").exists(), "the launcher would hide the real Java");
        let release = Release::install(VERSIONS[0])?;
        check_installed_bridge(&prefix.join("bin/quorate"), &prefix.join("jmx"), &release)?;
    }
    for java_home in ["usr/lib/quorate", "launcher"] {
        verify_launcher(&dir.join(java_home))?;
    }
    verify_unit(dir)?;
    let sample = dir.join("etc/quorate/controller.properties");
    serve_broker(&dir.join("bin/quorate"), &sample, dir)?;
    serve_broker(&dir.join("usr/bin/quorate"), &sample, &dir.join("usr"))
}

/// Checks that the package's binary links the Kerberos library, and that apt would install it.
pub(super) fn needs_kerberos(package: &Path) -> Result<String> {
    let depends = stdout_of(Command::new("dpkg-deb").arg("--field").arg(package).arg("Depends"))?;
    ensure!(depends.contains("libgssapi-krb5"), "the binary has no Kerberos: it needs {depends}");
    Ok(depends.trim().to_owned())
}

/// Packages the crates and builds each from its archive.
pub(super) fn cargo_package() -> Result<String> {
    // These are never published, and may read files outside their own directories.
    let excluded = ["xtask", "quorate-system-tests", "quorate-fuzz", "quorate-bench-*"];
    let excluded = excluded.map(|name| format!("--exclude={name}"));
    succeed(cargo().args(["package", "--workspace", "--locked"]).args(excluded))?;
    Ok(String::new())
}

/// Installs the last commit from a git URL.
pub(super) fn cargo_install() -> Result<String> {
    let dir = tempfile::tempdir()?;
    let dir = dir.path();
    let mut install = cargo();
    install.args(["install", "--locked", "--git", &format!("file://{}", root().display())]);
    succeed(install.args(["quorate", "--root"]).arg(dir).current_dir(dir))?;
    serve_broker(&dir.join("bin/quorate"), &root().join("packaging/controller.properties"), dir)
}

fn verify_launcher(java_home: &Path) -> Result<()> {
    let version = |java: &Path| stdout_of(Command::new(java).arg("--version"));
    let (launched, real) = (version(&java_home.join("bin/java"))?, version(Path::new("java"))?);
    ensure!(launched == real, "{} does not start the real Java: {launched}", java_home.display());
    Ok(())
}

fn verify_unit(dir: &Path) -> Result<()> {
    let unit = fs::read_to_string(dir.join("usr/lib/systemd/system/quorate.service"))?;
    let relocated = dir.join("quorate.service");
    fs::write(&relocated, unit.replace("ExecStart=", &format!("ExecStart={}", dir.display())))?;
    let mut verify = Command::new("systemd-analyze");
    let output = run(verify.args(["verify", "--man=no"]).arg(relocated), TIMEOUT)?;
    // An unknown key is only a warning, so look at the output too.
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success() && !warnings.contains("quorate"), "systemd: {warnings}");
    Ok(())
}

/// Runs a controller with the sample configuration, on another port and directory.
fn serve_broker(binary: &Path, sample: &Path, dir: &Path) -> Result<String> {
    let release = Release::install(VERSIONS[0])?;
    let builder = ProcessCluster::builder(binary, dir).release(&release);
    let mut cluster = builder.controllers([NodeSpec::quorate()]).format()?;
    let node = cluster.node(1)?;
    let config = fs::read_to_string(sample)?
        .replace(":9093", &format!(":{}", node.port()))
        .replace("/var/lib/quorate", &node.data().to_string_lossy());
    fs::write(node.config(), config)?;
    cluster.start(1)?;
    cluster.launch_brokers(&[11], &NodeSpec::broker(&release, 1))?;
    round_trip(&Tools::via_brokers(&release, &cluster), "installed", &["one", "two"])?;
    Ok(format!("served a Kafka {} broker", release.version()))
}
