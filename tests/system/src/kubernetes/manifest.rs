//! Plays the kubelet for the manifest's StatefulSet. Each pod is a process in a network namespace,
//! with the manifest's arguments, variables, names and probes. Only the volumes' paths differ.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use quorate_admin::{Admin, Endpoint, block_on};
use quorate_storage::{RealFs, meta_properties};
use quorate_testkit::{End, Process, TIMEOUT, matching_lines, stdout_of, wait_for};
use yaml_rust2::{Yaml, YamlLoader};

use crate::case::Stage;
use crate::monitoring::quorum::get;
use crate::network::{self, Cut};

const NAMESPACE: &str = "kafka";
const CLUSTER_ID: &str = "QuorateManifestTest001";
/// The directory of the default `--final-config`.
const CONFIG_DIR: &str = "/opt/kafka/config";

pub(super) fn check(stage: &Stage) -> Result<()> {
    let mut set = StatefulSet::new(stage)?;
    let replicas = u8::try_from(set.spec["replicas"].as_i64().context("no replicas")?)?;
    stage.step("pod 0 creates the cluster once all pods run", || {
        set.start(0)?;
        set.start(1)?;
        set.wait_for_line(0, &format!("waiting for {}", set.host(2)))?;
        (2..replicas).try_for_each(|pod| set.start(pod))?;
        set.wait_for_line(0, "creating a quorum of one")?;
        set.wait_for_voters()
    })?;
    stage.step("each pod loses its volume", || {
        for pod in (0..replicas).rev() {
            set.replace_volume(pod)?;
            set.wait_for_voters()?;
        }
        Ok(String::new())
    })?;
    stage.step("pod 0 loses its volume while it is cut off", || {
        network::cut(&[(1, 2), (1, 3)], Cut::Refused)?;
        set.replace_volume(0)?;
        set.wait_until_pod_0_waits()?;
        network::heal()?;
        set.wait_for_voters()
    })?;
    stage.step("pod 0 loses its volume while all pods are down", || {
        (1..replicas).try_for_each(|pod| set.kill(pod))?;
        set.replace_volume(0)?;
        set.wait_until_pod_0_waits()?;
        (1..replicas).try_for_each(|pod| set.start(pod))?;
        set.wait_for_voters()
    })?;
    stage.step("scale up to five", || {
        (replicas..5).try_for_each(|pod| set.start(pod))?;
        set.wait_for_voters()
    })?;
    stage.step("two of five pods lose their volumes", || {
        set.replace_volume(0)?;
        set.replace_volume(1)?;
        set.wait_for_voters()
    })?;
    stage.step("only the added pods keep their volumes", || {
        (0..replicas).try_for_each(|pod| set.kill(pod))?;
        for pod in (0..replicas).rev() {
            fs::remove_dir_all(set.volume(pod))?;
            set.start(pod)?;
        }
        set.wait_for_line(0, "joining as an observer")?;
        Ok(String::new())
    })
}

struct StatefulSet<'a> {
    stage: &'a Stage,
    name: String,
    spec: Yaml,
    /// The DNS name of the headless Service.
    domain: String,
    pods: BTreeMap<u8, Process>,
    /// The highest high watermark so far. A second cluster would start below it.
    committed: i64,
}

impl StatefulSet<'_> {
    fn new(stage: &Stage) -> Result<StatefulSet<'_>> {
        let objects = YamlLoader::load_from_str(&fs::read_to_string(super::manifest_file())?)?;
        let find = |kind| objects.iter().find(|it| it["kind"].as_str() == Some(kind)).context(kind);
        let (set, service) = (find("StatefulSet")?, find("Service")?);
        let (spec, budget) = (set["spec"].clone(), find("PodDisruptionBudget")?);
        let labels = &spec["template"]["metadata"]["labels"];
        // The pods below start together, and have names before they are ready.
        ensure!(
            spec["podManagementPolicy"].as_str() == Some("Parallel")
                && service["spec"]["publishNotReadyAddresses"].as_bool() == Some(true)
                && service["spec"]["clusterIP"].as_str() == Some("None")
                && service["metadata"]["name"] == spec["serviceName"]
                && service["spec"]["selector"] == *labels
                && budget["spec"]["selector"]["matchLabels"] == *labels,
            "the Service, the budget and the StatefulSet do not fit together"
        );
        let hosts = stage.dir.join("hosts");
        fs::write(&hosts, "")?;
        stdout_of(Command::new("mount").arg("--bind").arg(hosts).arg("/etc/hosts"))?;
        let name = text(&set["metadata"]["name"])?.to_owned();
        let domain = format!("{}.{NAMESPACE}.svc", text(&spec["serviceName"])?);
        Ok(StatefulSet { stage, name, spec, domain, pods: BTreeMap::new(), committed: 0 })
    }

    fn container(&self) -> &Yaml {
        &self.spec["template"]["spec"]["containers"][0]
    }

    fn host(&self, pod: u8) -> String {
        format!("{}-{pod}.{}", self.name, self.domain)
    }

    fn volume(&self, pod: u8) -> PathBuf {
        self.stage.dir.join(format!("volume-{pod}"))
    }

    fn log(&self, pod: u8) -> PathBuf {
        self.stage.dir.join(format!("pod-{pod}.log"))
    }

    fn variables(&self, pod: u8) -> Result<BTreeMap<&str, String>> {
        let mounts = || items(&self.container()["volumeMounts"]);
        let claim = &self.spec["volumeClaimTemplates"][0]["metadata"]["name"];
        let data = mounts().find(|mount| mount["name"] == *claim).context("no data volume")?;
        ensure!(mounts().any(|mount| mount["mountPath"].as_str() == Some(CONFIG_DIR)));
        let mut variables = BTreeMap::<&str, String>::new();
        for variable in items(&self.container()["env"]) {
            let from = &variable["valueFrom"];
            let source = from["fieldRef"]["fieldPath"].as_str();
            let value = match source.or(from["configMapKeyRef"]["key"].as_str()) {
                Some("metadata.namespace") => NAMESPACE.to_owned(),
                Some("metadata.labels['apps.kubernetes.io/pod-index']") => pod.to_string(),
                Some("cluster-id") => CLUSTER_ID.to_owned(),
                Some(other) => bail!("unknown source {other}"),
                None => {
                    let value = text(&variable["value"])?.to_owned();
                    let expand = |value: String, (name, known): (&&str, &String)| {
                        value.replace(&format!("$({name})"), known)
                    };
                    variables.iter().fold(value, expand)
                }
            };
            variables.insert(text(&variable["name"])?, value);
        }
        let dir = variables.get_mut("KAFKA_LOG_DIRS").context("no log directory")?;
        let below = dir.strip_prefix(text(&data["mountPath"])?).context("not on the volume")?;
        *dir = format!("{}{below}", self.volume(pod).display());
        Ok(variables)
    }

    fn start(&mut self, pod: u8) -> Result<()> {
        fs::create_dir_all(self.volume(pod))?;
        let mut command = network::command(pod + 1);
        command.env_clear().envs(self.variables(pod)?).env("RESOLV_MULTI", "on");
        command.arg(&self.stage.binary);
        command.args(items(&self.container()["args"]).filter_map(Yaml::as_str));
        command.arg("--mounted-config").arg(self.stage.dir.join("absent"));
        command.arg("--final-config").arg(self.log(pod).with_extension("properties"));
        if self.log(pod).exists() {
            fs::rename(self.log(pod), self.log(pod).with_extension("previous"))?;
        }
        self.pods.insert(pod, Process::start(&self.host(pod), &mut command, &self.log(pod))?);
        self.publish_names()
    }

    fn kill(&mut self, pod: u8) -> Result<()> {
        self.pods.remove(&pod).context("the pod is not running")?.end(End::Kill)?;
        self.publish_names()
    }

    fn publish_names(&self) -> Result<()> {
        let line = |&pod| format!("{} {} {}\n", address(pod).host, self.host(pod), self.domain);
        Ok(fs::write(self.stage.dir.join("hosts"), self.pods.keys().map(line).collect::<String>())?)
    }

    fn replace_volume(&mut self, pod: u8) -> Result<()> {
        self.kill(pod)?;
        fs::remove_dir_all(self.volume(pod))?;
        self.start(pod)
    }

    fn check_pods(&mut self) -> Result<()> {
        self.pods.values_mut().try_for_each(Process::check)
    }

    fn wait_for_line(&mut self, pod: u8, text: &str) -> Result<()> {
        wait_for(&format!("{text:?} from pod {pod}"), TIMEOUT, || {
            self.check_pods()?;
            Ok(matching_lines(&self.log(pod), |line| line.contains(text))?.pop().map(drop))
        })
    }

    fn wait_until_pod_0_waits(&mut self) -> Result<()> {
        self.wait_for_line(0, &format!("waiting for {}:9093, {}", self.host(1), self.host(2)))?;
        // Several attempts.
        std::thread::sleep(Duration::from_secs(2));
        ensure!(fs::read_dir(self.volume(0))?.next().is_none(), "pod 0 has formatted its volume");
        Ok(())
    }

    /// Waits until the voters are exactly the pods on their present volumes, and pass every probe.
    fn wait_for_voters(&mut self) -> Result<String> {
        let admin = Admin::new(self.pods.keys().copied().map(address)).with_timeout(Duration::ZERO);
        let partition = wait_for("every pod to be a ready voter", TIMEOUT, || {
            self.check_pods()?;
            let Ok(quorum) = block_on(admin.leader()) else { return Ok(None) };
            let voters = &quorum.partition.current_voters;
            let mut is_done = voters.len() == self.pods.len();
            for &pod in self.pods.keys() {
                let dir = PathBuf::from(&self.variables(pod)?["KAFKA_LOG_DIRS"]);
                let meta = meta_properties::read(&RealFs, &dir).ok().flatten();
                let directory = meta.and_then(|meta| meta.directory).map(|id| *id.as_bytes());
                is_done &= voters.iter().any(|it| Some(it.replica_directory_id.0) == directory)
                    && self.passes_probes(pod)?;
            }
            Ok(Some(quorum.partition).filter(|it| is_done && it.high_watermark >= 0))
        })?;
        ensure!(partition.high_watermark > self.committed, "the log has started again");
        if self.committed > 0 {
            for &pod in self.pods.keys() {
                let created = matching_lines(&self.log(pod), |line| line.contains("creating a"))?;
                ensure!(created.is_empty() || self.is_first_run(pod), "pod {pod}: {created:?}");
            }
        }
        self.committed = partition.high_watermark;
        Ok(format!("{} voters", partition.current_voters.len()))
    }

    fn is_first_run(&self, pod: u8) -> bool {
        !self.log(pod).with_extension("previous").exists()
    }

    fn passes_probes(&self, pod: u8) -> Result<bool> {
        for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
            let request = &self.container()[probe]["httpGet"];
            let port = items(&self.container()["ports"]).find(|it| it["name"] == request["port"]);
            let port = port.and_then(|it| it["containerPort"].as_i64()).context(probe)?;
            let url = format!("http://{}:{port}{}", address(pod).host, text(&request["path"])?);
            if !get(&url).is_ok_and(|(status, _)| status == 200) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn address(pod: u8) -> Endpoint {
    let address = network::raft_address(pod + 1);
    Endpoint::new(&address.ip().to_string(), address.port())
}

fn items(list: &Yaml) -> impl Iterator<Item = &Yaml> {
    list.as_vec().into_iter().flatten()
}

fn text(value: &Yaml) -> Result<&str> {
    value.as_str().with_context(|| format!("{value:?} is not a string"))
}
