//! `cargo xtask properties`: compares the properties parser with `java.util.Properties`, and the
//! table of configuration keys with Kafka's jars.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_controller::secrets::is_secret_key;
use quorate_server::keys;
use quorate_storage::properties;
use quorate_testkit::Release;
use quorate_testkit::kafka::VERSIONS;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng as _};

use crate::case::Case;
use crate::step::{output, root, succeed};

/// Flags of `cargo xtask properties`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of files to generate.
    #[arg(long, default_value_t = 10_000)]
    files: usize,
    /// The seed of the generator.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The fragments of the generated files, separated by `|`.
const FRAGMENTS: &[u8] =
    b"log.dirs|a|t|n|r|f|00|=|=|:| | |\t|\x0c|\n|\n|\n|\r|\r\n|#|!|\\|\\|\\\\|\
    \\\n|\\\r|\\\r\n|\\u0041|\\u003d|\\u000A|\\u005c|\\ud83d|\\uDE00|\\u00\\\n e9|u|\x85|\xa0|\x96|\
    \xef\xbb\xbf|\xff\xfe|\0|${env:A}";

fn generate(random: &mut Xoshiro256PlusPlus) -> Vec<u8> {
    let fragments: Vec<_> = FRAGMENTS.split(|byte| *byte == b'|').collect();
    let mut below = |limit: usize| random.next_u32() as usize % limit;
    // Some files cross the end of Java's 8 KiB read buffer.
    let mut file = if below(100) == 0 { vec![b'x'; 8170 + below(30)] } else { Vec::new() };
    let most = [5, 20, 100][below(3)];
    for _ in 0..=below(most) {
        match fragments.get(below(fragments.len() + 2)) {
            Some(fragment) => file.extend_from_slice(fragment),
            None => file.push(below(256).to_le_bytes()[0]),
        }
    }
    file
}

fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(crate) fn case(options: Options) -> Case {
    Case::new("properties::kafka", move |stage| run(&options, &stage.dir)).without_binary()
}

fn run(options: &Options, dir: &Path) -> Result<String> {
    let mut random = Xoshiro256PlusPlus::seed_from_u64(options.seed);
    let files: Vec<_> = (0..options.files).map(|_| generate(&mut random)).collect();
    let mut javac = Command::new("javac");
    javac.args(["-J-XX:TieredStopAtLevel=1", "-Xlint:all", "-Werror", "-d"]).arg(dir);
    succeed(javac.arg(root().join("tests/system/src/properties/Reference.java")))?;
    let input = dir.join("files.hex");
    fs::write(&input, files.iter().map(|file| hex(file) + "\n").collect::<String>())?;
    let mut java = Command::new("java");
    java.arg("-XX:TieredStopAtLevel=1");
    java.arg("-cp").arg(dir).arg("Reference").arg(&input);
    for version in VERSIONS {
        java.arg(Release::install(version)?.libs());
    }
    let output = String::from_utf8(output(&mut java)?)?;

    let results: Vec<_> = output.lines().filter_map(|line| line.strip_prefix("file")).collect();
    ensure!(results.len() == files.len(), "Java read only {} files", results.len());
    for (file, java) in files.iter().zip(&results) {
        let ours = match properties::parse_latin1(file) {
            Ok(all) => all.iter().map(|p| format!(" {}={}", hex(&p.key), hex(&p.value))).collect(),
            Err(_) => " error".to_owned(),
        };
        ensure!(ours == *java, "\"{}\": Java reads{java}, Quorate{ours}", file.escape_ascii());
    }

    let mut names = BTreeSet::new();
    for (key, kind) in output.lines().filter_map(|line| line.strip_prefix("key ")?.split_once(' '))
    {
        ensure!(keys::is_known(key), "{key} is not in keys.txt");
        ensure!(kind != "PASSWORD" || is_secret_key(key), "{key} is not treated as a secret");
        names.insert(key);
    }
    ensure!(names.contains("node.id"), "Java did not list Kafka's keys");
    let malformed = results.iter().filter(|result| **result == " error").count();
    Ok(format!(
        "{} files parse as in Java ({malformed} malformed); {} keys are classified",
        files.len(),
        names.len()
    ))
}
