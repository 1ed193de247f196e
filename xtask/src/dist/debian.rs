//! The Debian package.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use quorate_testkit::stdout_of;

use super::{copy, with_parents};
use crate::step::succeed;

/// Moves the files below `prefix` into a package in `out`, and returns its path.
pub(super) fn build(prefix: &Path, version: &str, work: &Path, out: &Path) -> Result<PathBuf> {
    let tree = work.join("debian/quorate");
    fs::rename(prefix, with_parents(tree.join("usr"))?)?;
    fs::remove_dir_all(tree.join("usr/launcher"))?;
    symlink("../../../bin/quorate", with_parents(tree.join("usr/lib/quorate/bin/java"))?)?;
    let doc = tree.join("usr/share/doc/quorate");
    fs::rename(doc.join("LICENSE"), doc.join("copyright"))?;
    let zsh = tree.join("usr/share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions"))?;
    copy(&["packaging/controller.properties"], &tree.join("etc/quorate"))?;
    copy(&["packaging/quorate.service"], &tree.join("usr/lib/systemd/system"))?;
    copy(&["packaging/debian/."], &tree.join("DEBIAN"))?;

    let architecture = stdout_of(Command::new("dpkg").arg("--print-architecture"))?;
    let architecture = architecture.trim();
    let libraries = library_dependencies(work, &tree.join("usr/bin/quorate"))?;
    let name = std::env::var("DEBFULLNAME").unwrap_or_else(|_| "Local build".to_owned());
    let email = std::env::var("DEBEMAIL").unwrap_or_else(|_| "root@localhost".to_owned());
    let control = format!(
        "Package: quorate\nVersion: {version}\nArchitecture: {architecture}\n\
         Maintainer: {name} <{email}>\nDepends: adduser, {libraries}\n\
         Suggests: default-jre-headless\nSection: net\nPriority: optional\n\
         Description: KRaft controller for Apache Kafka\n \
         Replaces the Java controllers of a Kafka cluster. Brokers, tools,\n \
         configuration and data directories stay as they are.\n"
    );
    fs::write(tree.join("DEBIAN/control"), control)?;

    let package = out.join(format!("quorate_{version}_{architecture}.deb"));
    succeed(Command::new("chmod").args(["-R", "u=rwX,go=rX"]).arg(&tree))?;
    succeed(Command::new("dpkg-deb").args(["--root-owner-group", "-b"]).arg(&tree).arg(&package))?;
    Ok(package)
}

/// Returns the packages of the shared libraries that the binary needs, with their lowest versions.
fn library_dependencies(work: &Path, binary: &Path) -> Result<String> {
    // dpkg-shlibdeps runs only in a source package.
    fs::write(work.join("debian/control"), "Source: quorate\n")?;
    // Search Debian's libraries first. A GCC from outside Debian can put its own libgcc before
    // them in the loader's path, and no package provides that file.
    let multiarch = stdout_of(Command::new("dpkg-architecture").arg("-qDEB_HOST_MULTIARCH"))?;
    let mut shlibdeps = Command::new("dpkg-shlibdeps");
    shlibdeps.arg(format!("-l/lib/{}", multiarch.trim())).arg("-O").arg(binary);
    let line = stdout_of(shlibdeps.current_dir(work))?;
    let list = line.trim().strip_prefix("shlibs:Depends=");
    Ok(list.with_context(|| format!("dpkg-shlibdeps printed {line:?}"))?.to_owned())
}
