//! Builds the committed Containerfiles with buildah, on stand-ins for their base images.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use anyhow::{Context, Result, ensure};
use quorate_testkit::{Release, stdout_of};
use serde_json::Value;

use super::KAFKA;
use super::engine::{Image, share};
use crate::case::Stage;
use crate::step::root;

/// The real Java of the stand-in for Kafka's image.
pub(super) const JAVA_HOME: &str = "/opt/java/real";

/// The directories with this machine's programs and libraries.
const SYSTEM: [&str; 6] = ["/usr", "/bin", "/sbin", "/lib", "/lib64", "/etc/alternatives"];

/// The stand-in for Rust's image. Its files are mounts.
const RUST: &str = "
FROM scratch
ENV PATH=/toolchain/bin:/jdk/bin:/usr/bin:/bin CARGO_HOME=/cargo CARGO_NET_OFFLINE=true
";

/// The stand-in for Kafka's image. Its shell, Java and jars are mounts.
const KAFKA_IMAGE: &str = r#"
FROM scratch
COPY --chown=1000:1000 root/ /
ENV JAVA_HOME=/opt/java/real PATH=/opt/java/real/bin:/usr/bin:/bin
WORKDIR /opt/kafka
USER 1000
ENTRYPOINT ["sh", "-eu"]
CMD ["/start"]
"#;

/// Makes the two Java calls of Apache's image. The first fails if the volume is already formatted.
const START: &str = r#"
set -- "$JAVA_HOME/bin/java" -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 \
    -Dcom.sun.management.jmxremote=true -cp '/opt/kafka/libs/*'
"$@" kafka.docker.KafkaDockerWrapper setup -D /mnt/shared/config -M /mnt/shared/config \
    -F /opt/kafka/config >/tmp/setup 2>&1 || grep 'already formatted' /tmp/setup ||
    { cat /tmp/setup; exit 1; }
exec "$@" kafka.Kafka /opt/kafka/config/server.properties
"#;

/// Builds our image. Every instruction runs, but the binary under test replaces the compilation.
pub(super) fn own(stage: &Stage) -> Result<Image> {
    own_with(stage, &[])
}

/// Like [`own`], with more arguments for the build.
pub(super) fn own_with(stage: &Stage, arguments: &[&str]) -> Result<Image> {
    stage.step_for("build the image", || {
        stdout_of(buildah().arg("--version")).context("install buildah")?;
        stand_in("rust", RUST)?;
        let toolchain = stdout_of(Command::new("rustc").args(["--print", "sysroot"]))?;
        let cargo = env::var_os("CARGO_HOME").map(PathBuf::from);
        let cargo = cargo.or_else(|| Some(env::home_dir()?.join(".cargo"))).context("no home")?;
        let mut mounts = system()?;
        mounts.push((toolchain.trim().into(), "/toolchain".into()));
        mounts.push((jdk()?, "/jdk".into()));
        mounts.extend([(cargo, "/cargo".into()), (stage.binary.clone(), "/binary".into())]);
        let mut build = build("quorate");
        for (from, to) in mounts {
            build.arg(format!("--volume={}:{}:ro", from.display(), to.display()));
        }
        build.args(["--build-arg=RUST=localhost/rust", "--build-arg=BINARY=/binary"]);
        stdout_of(build.args(arguments).arg(root()))?;
        Ok((unpack("quorate", Vec::new())?, String::new()))
    })
}

/// Builds the overlay with the files of [`own`], and checks that it starts as its base does.
pub(super) fn overlay(stage: &Stage, base: &Image) -> Result<Image> {
    stage.step_for("build the overlay", || {
        let name = format!("{}-quorate", base.name);
        let mut build = build(&name);
        build.arg(format!("--build-arg=BASE=localhost/{}", base.name));
        stdout_of(build.arg(root().join("packaging/overlay")))?;
        let image = unpack(&name, base.mounts.clone())?;
        for key in ["User", "Entrypoint", "Cmd", "WorkingDir"] {
            ensure!(image.config[key] == base.config[key], "{key} changed: {}", image.config);
        }
        let licenses = image.root.join("opt/quorate/share/doc/quorate/third-party/glibc/LGPL-2.1");
        ensure!(licenses.exists(), "{} is missing", licenses.display());
        let bridge = image.root.join("opt/quorate/share/quorate/jmx-bridge.jar");
        ensure!(bridge.exists(), "{} is missing", bridge.display());
        Ok((image, String::new()))
    })
}

/// Builds the stand-in for Kafka's image.
pub(super) fn kafka() -> Result<Image> {
    let files = context("kafka").join("root");
    for dir in ["opt/kafka/config", "mnt/shared/config", "var/lib/kafka/data", "tmp"] {
        fs::create_dir_all(files.join(dir))?;
    }
    fs::write(files.join("start"), START)?;
    stand_in("kafka", KAFKA_IMAGE)?;

    let mut mounts = system()?;
    mounts.push((share(&jdk()?, "jdk")?, JAVA_HOME.into()));
    mounts.push((share(&Release::installed(KAFKA)?.libs(), "jars")?, "/opt/kafka/libs".into()));
    unpack("kafka", mounts)
}

/// Returns the JDK of the `java` in PATH, which need not be Debian's.
fn jdk() -> Result<PathBuf> {
    let java = stdout_of(Command::new("sh").args(["-c", "command -v java"]))?;
    let java = Path::new(java.trim()).canonicalize()?;
    Ok(java.ancestors().nth(2).context("java is not in a JDK")?.to_owned())
}

fn system() -> Result<Vec<(PathBuf, PathBuf)>> {
    let present = SYSTEM.into_iter().map(PathBuf::from).filter(|dir| dir.exists());
    let mut mounts: Vec<_> = present.map(|dir| (dir.clone(), dir)).collect();
    // Debian's JDK links to its configuration there.
    for entry in fs::read_dir("/etc")? {
        let path = entry?.path();
        if path.to_string_lossy().starts_with("/etc/java") {
            mounts.push((path.clone(), path));
        }
    }
    Ok(mounts)
}

fn context(name: &str) -> PathBuf {
    Path::new("/run/contexts").join(name)
}

fn stand_in(name: &str, recipe: &str) -> Result<()> {
    fs::create_dir_all(context(name))?;
    fs::write(context(name).join("Containerfile"), recipe)?;
    stdout_of(build(name).arg(context(name))).map(drop)
}

fn unpack(name: &str, mounts: Vec<(PathBuf, PathBuf)>) -> Result<Image> {
    let tag = format!("localhost/{name}");
    let container = stdout_of(buildah().args(["from", "--pull=never", &tag]))?;
    let root = stdout_of(buildah().args(["mount", container.trim()]))?.trim().into();
    let description = stdout_of(buildah().args(["inspect", "--type=image", &tag]))?;
    let config = serde_json::from_str::<Value>(&description)?["OCIv1"]["config"].take();
    Ok(Image { name: name.to_owned(), root, config, mounts })
}

fn build(name: &str) -> Command {
    let mut build = buildah();
    build.args(["build", "--isolation=chroot", "--pull=never", "--tag", name]);
    build
}

/// Returns a command whose images are in the private `/run` of the confined process.
fn buildah() -> Command {
    let mut buildah = Command::new("buildah");
    buildah.args(["--storage-driver=vfs", "--root=/run/images", "--runroot=/run/images-state"]);
    buildah
}
