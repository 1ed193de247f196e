//! `quorate format`: the arguments and the output of Kafka's storage tool.

use std::io::Write;

use quorate_offline::format::{self, Bootstrap, Options, Step};
use quorate_server::text::HIDDEN;
use quorate_storage::RealFs;

use crate::failure::Failure;
use crate::say;

/// Formats the directories of a node, as kafka-storage does.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Create a cluster with three controllers. Generate a cluster id and three directory
ids with `quorate random-uuid`, then run the same command on each node:
  quorate format -t CLUSTER-ID -c controller.properties \\
    -I 1@c1:9093:DIR-ID-1,2@c2:9093:DIR-ID-2,3@c3:9093:DIR-ID-3
The cluster elects its first leader once all three have started.

Create a cluster with one controller, to which you can add others:
  quorate format -t $(quorate random-uuid) -c controller.properties --standalone

A replacement disk, or a new node of an existing cluster, needs --no-initial-controllers:
  quorate format -t CLUSTER-ID -c controller.properties --no-initial-controllers
In a static quorum (controller.quorum.voters), a replacement disk needs --repair instead.
Never repeat --standalone or --initial-controllers on a replacement disk: the first
creates a second cluster, and the second can lose metadata if the old disk returns.

If the quorum includes Kafka 3.9 to 4.3, use --layout 4.0 on every node. Those releases
lose the initial features and users of layout 4.4. Kafka 4.4 reads both layouts.
The oldest node must support the --release-version, so Kafka 3.9 needs --release-version 3.9.

Create SASL/SCRAM users together with the cluster:
  --add-scram 'SCRAM-SHA-256=[name=al,password=PW,iterations=8192]'
  --add-scram 'SCRAM-SHA-512=[name=bob,salt=\"S\",saltedpassword=\"P\"]'
S and P are in Base64. Other users of the machine can see the command line while the command runs.

Exit codes: 0 formatted, or already formatted with -g; 1 formatting failed.")]
pub(crate) struct Args {
    /// The cluster id, which is the same on every node. `quorate random-uuid` generates one.
    #[arg(short = 't', long, value_name = "ID")]
    cluster_id: String,
    #[command(flatten)]
    source: super::config::Source,
    /// Create a new cluster with this node as its only voter.
    #[arg(short, long, conflicts_with_all = ["initial_controllers", "no_initial_controllers"])]
    standalone: bool,
    /// Create a new cluster with these voters: a list of ID@HOST:PORT:DIRECTORY-ID.
    #[arg(short = 'I', long, value_name = "LIST", conflicts_with = "no_initial_controllers")]
    initial_controllers: Option<String>,
    /// Join an existing cluster as an observer. Use this for a replacement disk.
    #[arg(short = 'N', long)]
    no_initial_controllers: bool,
    /// Replace a voter's lost disk: the node does not vote until a leader has restored its log.
    #[arg(long, conflicts_with = "standalone")]
    repair: bool,
    /// Skip directories that are already formatted.
    #[arg(short = 'g', long)]
    ignore_formatted: bool,
    /// The initial metadata.version, such as 4.2 [default: 4.4-IV2, or 4.0-IV3 with --layout 4.0]
    #[arg(short, long, value_name = "RELEASE")]
    release_version: Option<String>,
    /// The initial level of a feature. Can be repeated.
    #[arg(short, long, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
    /// The directory layout. Use 4.0 if the quorum includes Kafka 3.9 to 4.3.
    #[arg(
        long,
        value_enum,
        default_value = "4.4",
        hide_possible_values = true,
        value_name = "4.0|4.4"
    )]
    layout: Layout,
    /// Add a SCRAM user: MECHANISM=[name=..,password=..]. Can be repeated.
    #[arg(short = 'S', long, value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Layout {
    /// Kafka 3.9 to 4.3: the initial records are in `bootstrap.checkpoint`, in every log directory.
    #[value(name = "4.0")]
    V4_0,
    /// Kafka 4.4: the initial records are in the 0-0 checkpoint of controllers.
    #[value(name = "4.4")]
    V4_4,
}

pub(crate) fn run(args: &Args, out: &mut dyn Write) -> Result<(), Failure> {
    let options = Options {
        cluster: args.cluster_id.clone(),
        standalone: args.standalone,
        initial_controllers: args.initial_controllers.clone(),
        no_initial_controllers: args.no_initial_controllers,
        repair: args.repair,
        ignore_formatted: args.ignore_formatted,
        release: args.release_version.clone(),
        features: args.feature.clone(),
        layout: match args.layout {
            Layout::V4_0 => format::Layout::V4_0,
            Layout::V4_4 => format::Layout::V4_4,
        },
        scram: args.add_scram.clone(),
    };
    format::run(&RealFs, &args.source.load_and_warn()?, &options, &mut |step| {
        let line = match step {
            Step::AlreadyFormatted => {
                "All of the log directories are already formatted.".to_owned()
            }
            Step::RestoreIdentity(dir) => {
                format!("Restoring meta.properties of the metadata directory {}.", dir.display())
            }
            Step::Bootstrap(bootstrap) => describe(bootstrap),
            Step::Write { dir, kind, release } => {
                format!("Formatting {kind} {} with metadata.version {release}.", dir.display())
            }
        };
        say(out, &line)
    })
}

/// The line that the storage tool prints, as Java shows these records.
///
/// Differs from Kafka, which prints the keys of SCRAM credentials.
fn describe(bootstrap: &Bootstrap) -> String {
    let levels = bootstrap
        .levels
        .iter()
        .map(|(name, level)| format!("FeatureLevelRecord(name='{name}', featureLevel={level})"));
    let scram = bootstrap.scram.iter().map(|record| {
        format!(
            "UserScramCredentialRecord(name='{}', mechanism={}, salt={HIDDEN}, \
                 storedKey={HIDDEN}, serverKey={HIDDEN}, iterations={})",
            record.name, record.mechanism, record.iterations
        )
    });
    let records = levels.chain(scram);
    let records: Vec<String> =
        records.map(|record| format!("ApiMessageAndVersion({record} at version 0)")).collect();
    format!(
        "Bootstrap metadata: BootstrapMetadata(records=[{}], metadataVersionLevel={}, source=format command)",
        records.join(", "),
        bootstrap.metadata_version.level()
    )
}
