//! `cargo xtask dist`: a tarball and a Debian package for this machine's architecture.

mod check;
mod debian;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::binary;
use crate::step::{output, root, step, succeed, target};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Each shell, and the path below `share` at which it looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/quorate"),
    ("fish", "fish/vendor_completions.d/quorate.fish"),
    ("zsh", "zsh/site-functions/_quorate"),
];

/// The manual's pages on the library. They keep their paths, so that the links to them work.
const LIBRARY_PAGES: [&str; 14] = [
    "crates/quorate-node/src/program.md",
    "crates/quorate-node/src/app/guide.md",
    "crates/quorate-node/src/app/guide/clusters.md",
    "crates/quorate-node/src/app/guide/commands.md",
    "crates/quorate-node/src/app/guide/coordination.md",
    "crates/quorate-node/src/app/guide/databases.md",
    "crates/quorate-node/src/app/guide/upgrades.md",
    "crates/quorate-node/src/app/guide/security.md",
    "crates/quorate-node/src/app/guide/testing.md",
    "crates/quorate-node/src/app/guide/limits.md",
    "crates/quorate-app/src/format.md",
    "examples/coordinator/README.md",
    "examples/kv/README.md",
    "examples/sqlite/README.md",
];

/// Flags of `cargo xtask dist`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Build only the tarball, which needs no Debian tools. Its binary is not self-contained.
    #[arg(long, conflicts_with = "check")]
    no_deb: bool,
    /// Include Kerberos. This needs libkrb5-dev, libclang-dev and pkg-config.
    #[arg(long)]
    kerberos: bool,
    /// Unpack both files outside the checkout, verify the unit, and serve a Kafka broker.
    #[arg(long)]
    check: bool,
    /// Also check `cargo package` and `cargo install --git` of HEAD. Each is a full build.
    #[arg(long, requires = "check")]
    cargo: bool,
}

/// Builds the files in `target/dist`.
pub(crate) fn run(options: &Options) -> Result<String> {
    let (binary, version, features) = match options.kerberos {
        true => (binary::lto_gssapi("dist")?, format!("{VERSION}+kerberos"), "gssapi"),
        false => (binary::lto("dist")?, VERSION.to_owned(), "default"),
    };
    let out = target().join("dist");
    fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
    let work = tempfile::tempdir_in(&out)?;
    let name = format!("quorate-{version}-{}-linux", std::env::consts::ARCH);
    let prefix = work.path().join(&name);
    let tarball = out.join(format!("{name}.tar.gz"));
    step("dist", "tarball", || {
        if options.kerberos || options.no_deb {
            stage(&binary, features, &prefix)?;
        } else {
            stage(&binary::self_contained("dist")?, features, &prefix)?;
            let mut licenses = Command::new(root().join("packaging/libc-licenses.sh"));
            succeed(licenses.arg(prefix.join("share/doc/quorate/third-party")).arg("static"))?;
        }
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--owner=0", "--group=0", "--mode=u=rwX,go=rX", "-czf"]);
        succeed(tar.arg(&tarball).arg(&name).current_dir(&work))?;
        describe(&prefix.join("bin/quorate"))
    })?;
    if options.no_deb {
        return Ok(format!("{} in {}", describe(&tarball)?, out.display()));
    }
    let prefix = work.path().join("package");
    stage(&binary, features, &prefix)?;
    let package = debian::build(&prefix, &version, work.path(), &out)
        .context("the Debian package needs dpkg-dev; --no-deb builds only the tarball")?;
    if options.kerberos {
        step("dist", "Kerberos", || check::needs_kerberos(&package))?;
    }
    if options.check {
        step("dist", "unpack and run", || check::archives(&tarball, &package))?;
    }
    if options.cargo {
        step("dist", "cargo package", check::cargo_package)?;
        step("dist", "cargo install", check::cargo_install)?;
    }
    Ok(format!("{} and {} in {}", describe(&tarball)?, describe(&package)?, out.display()))
}

/// Lays out the files as they are installed below a prefix such as `/usr/local`.
fn stage(binary: &Path, features: &str, prefix: &Path) -> Result<()> {
    let stripped = with_parents(prefix.join("bin/quorate"))?;
    succeed(Command::new("strip").arg(binary).arg("-o").arg(stripped))?;
    // Not in `bin`, where it would hide the real Java.
    symlink("../../bin/quorate", with_parents(prefix.join("launcher/bin/java"))?)?;
    let share = prefix.join("share");
    for (shell, path) in COMPLETIONS {
        let script = output(Command::new(binary).args(["generate", "completions", shell]))?;
        fs::write(with_parents(share.join(path))?, script)?;
    }
    let man = share.join("man/man1");
    succeed(Command::new(binary).env_clear().args(["generate", "man"]).arg(&man))?;
    succeed(Command::new("gzip").arg("-9nr").arg(&man))?;
    let docs = [
        "README.md",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "LICENSE",
        "SECURITY.md",
        "docs",
    ];
    copy(&docs, &share.join("doc/quorate"))?;
    for page in LIBRARY_PAGES {
        let installed = with_parents(share.join("doc/quorate").join(page))?;
        fs::copy(root().join(page), installed).context(page)?;
    }
    let licenses = share.join("doc/quorate/third-party");
    succeed(Command::new(root().join("packaging/licenses.sh")).arg(licenses).arg(features))?;
    let results = ["bench/README.md", "bench/RESULTS.md", "bench/plots"];
    copy(&results, &share.join("doc/quorate/bench"))?;
    copy(&["packaging/monitoring"], &share.join("quorate"))?;
    let bridge = share.join("quorate/jmx-bridge.jar");
    succeed(Command::new(root().join("packaging/jmx-bridge/build.sh")).arg(bridge))?;
    let examples = ["packaging/controller.properties", "packaging/quorate.service"];
    copy(&examples, &share.join("doc/quorate/examples"))
}

/// Copies files and directories of the checkout into a directory.
fn copy(sources: &[&str], dir: &Path) -> Result<()> {
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    succeed(Command::new("cp").arg("-r").args(sources).arg(dir).current_dir(root()))
}

fn with_parents(file: PathBuf) -> Result<PathBuf> {
    let dir = file.parent().context("the path has no parent")?;
    fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    Ok(file)
}

fn describe(file: &Path) -> Result<String> {
    let megabytes = fs::metadata(file)?.len() as f64 / 1e6;
    Ok(format!("{} ({megabytes:.1} MB)", file.file_name().unwrap_or_default().display()))
}
