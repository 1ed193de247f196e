//! `cargo xtask page`: the status page in a real browser, through a failover.

mod browser;

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_testkit::{End, FakeBroker, NodeSpec, ProcessCluster, stdout_of};

use self::browser::Browser;
use crate::brokers::requests::create_topic;
use crate::case::{Case, Stage};
use crate::monitoring::quorum::Listeners;
use crate::mortal_broker::MortalBroker;
use crate::step::root;

const HOST: &str = "<img src=x onerror=alert(1)>";
const RACK: &str = "</td><script>alert(2)</script>&amp;";
const SCREENSHOT: &str = "docs/images/status.png";

/// Flags of `cargo xtask page`.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// Skip the loss of the majority, and the page's recovery after a restart.
    #[arg(long)]
    quick: bool,
    /// Write docs/images/status.png.
    #[arg(long)]
    screenshot: bool,
}

struct Scene {
    browser: Browser,
    cluster: ProcessCluster,
    listeners: Listeners,
    /// The node whose page is open.
    watched: i32,
}

pub(crate) fn case(options: Options) -> Case {
    Case::new("page", move |stage| run(&options, stage)).built_by(crate::binary::debug)
}

fn run(options: &Options, stage: &Stage) -> Result<String> {
    // Chromium's socket paths are limited in length, so its directory is not the stage's.
    let (dir, listeners) = (tempfile::tempdir()?, Listeners::reserve()?);
    let specs = listeners.specs(&NodeSpec::quorate().args(&["--workload", "size=64,rate=20"]));
    // The brokers advertise other hosts.
    let builder = stage.builder().properties("quorate.broker.probes.enable=false");
    let mut cluster = builder.controllers(specs).start()?;
    cluster.wait_for_clean_start()?;
    let browser = Browser::start(dir.path())?;
    listeners.wait_until_ready()?;
    let broker = |id: u8, rack| {
        FakeBroker::start_at(&cluster, id, (&format!("broker-{id}.example.com"), 9092), Some(rack))
    };
    let _brokers = [broker(101, "zone-a")?, broker(102, "zone-b")?];
    let failing = broker(103, "zone-c")?;
    create_topic(&cluster, "orders", 24, &[101, 102, 103])?;
    create_topic(&cluster, "audit-log", 3, &[103])?;
    let watched = cluster.wait_for_leader(0)?.leader % 3 + 1;
    let mut scene = Scene { browser, cluster, listeners, watched };

    stage.step("a follower's page", || scene.open())?;
    stage.step("a narrow screen", || scene.narrow_screen())?;
    failing.stop()?;
    stage.step("a broker fails", || scene.offline_partitions())?;
    stage.step("failover", || scene.fail_over(options.screenshot))?;
    stage.step("markup stays text", || scene.markup())?;
    stage.step("the node stops", || scene.outage(options.quick))?;
    let Scene { browser, mut cluster, .. } = scene;
    cluster.kill_all();
    stage.step("notes on brokers", || broker_notes(&stage.within("brokers"), &browser))?;
    Ok("the page followed a failover and an outage, and showed markup as text".to_owned())
}

/// Uses a sole voter, because only the leader that has fenced a broker early knows that.
fn broker_notes(stage: &Stage, browser: &Browser) -> Result<String> {
    let listeners = Listeners::reserve()?;
    let builder = stage.builder().properties("broker.session.timeout.ms=600000");
    let mut cluster =
        builder.controllers(listeners.specs(&NodeSpec::quorate()).drain(..1)).format()?;
    cluster.start_controllers()?;
    let broker = |id| MortalBroker::start(&cluster, id);
    let [mut demoted, _unprobed, mut flaky] = [broker(11)?, broker(12)?, broker(13)?];
    demoted.listen()?;
    flaky.listen()?;
    stdout_of(&mut cluster.broker_command(&["demote", "11"]))?;
    browser.open(&format!("http://{}/", listeners.address(1)))?;
    browser.wait_for("#brokers .notes", |text| text == ["demoted", "not probed", ""])?;

    let notes = "#brokers tr:last-child .notes";
    flaky.vanish()?;
    browser.wait_for(notes, |text| text.concat().ends_with(" ago (refused)"))?;
    flaky.resume()?;
    browser.wait_for(notes, |text| text.concat().contains(" ago (refused), but alive"))?;
    let series = [
        r#"broker_demoted{broker="11"} 1"#,
        r#"broker_probed{broker="11"} 1"#,
        r#"broker_probed{broker="12"} 0"#,
        r#"early_fencings_total{evidence="refused"} 1"#,
        "false_fencings_total 1",
    ];
    let has_all =
        |page: &str| series.iter().all(|it| page.contains(&format!("\nquorate_controller_{it}")));
    listeners.wait_for(1, "/metrics", 200, has_all)?;

    // These brokers copy nothing, so the plan stays.
    create_topic(&cluster, "orders", 12, &[12])?;
    stdout_of(&mut cluster.broker_command(&["drain", "12", "--yes"]))?;
    browser.wait_for("#plan-summary", |text| text.concat().contains("0 of 12 done"))?;
    Ok(String::new())
}

impl Scene {
    fn open(&self) -> Result<String> {
        self.browser.open(&format!("http://{}/", self.listeners.address(self.watched)))?;
        self.expect_healthy()?;
        self.browser.wait_for("#chart path[d*='L']", |lines| lines.len() == 3)?;
        self.browser.wait_for("#banner.good", |text| text.len() == 1)?;
        // On a busy machine, the watched node may have become the leader.
        let link = "#scope[hidden], #scope:not([hidden]) a[href^='http://127.0.0.1:']";
        self.browser.wait_for(link, |text| text.len() == 1)?;
        Ok(String::new())
    }

    /// One script sets the width and measures, so the page cannot refresh in between.
    fn narrow_screen(&self) -> Result<String> {
        let lines = self.browser.evaluate(
            "[390].map(width => {
                document.body.style.width = `${width}px`;
                const address = document.createRange();
                address.selectNodeContents(document.querySelector('#voters .text'));
                const lines = address.getClientRects().length;
                document.body.style.width = '';
                return lines;
            })[0]",
        )?;
        ensure!(lines == 1, "an address has {lines} lines");
        Ok(String::new())
    }

    fn expect_healthy(&self) -> Result<()> {
        self.browser.wait_for("#tolerated", |text| text == ["1"])?;
        self.browser.wait_for("#voters .badge.good", |text| text == ["follower"; 2])
    }

    fn offline_partitions(&self) -> Result<String> {
        self.browser.wait_for("#brokers .badge", |text| text == ["active", "active", "fenced"])?;
        self.browser.wait_for("#offline td:first-child", |text| text == ["audit-log"; 3])?;
        self.browser.wait_for("#offline td:last-child", |text| text == ["broker 103"; 3])?;
        self.browser.wait_for("#findings li.bad", |text| text.concat().contains("3 of 27"))?;
        self.browser.wait_for("#banner.bad #verdict", |text| text == ["Alarm"])?;
        self.browser.wait_for("#findings li", |text| text.concat().contains("103 is fenced"))?;
        self.browser.wait_for("#endangered", |text| text == ["27"])?;
        Ok(String::new())
    }

    fn fail_over(&mut self, takes_screenshot: bool) -> Result<String> {
        // On a busy machine, an election may have made the watched node the leader.
        let mut before = self.cluster.wait_for_leader(0)?;
        while before.leader == self.watched {
            let other = (self.watched % 3 + 1).to_string();
            self.cluster.run_quorum_command(&["transfer", "--to", &other])?;
            before = self.cluster.wait_for_leader(before.epoch)?;
        }
        self.cluster.end(before.leader, End::Kill)?;
        let after = self.cluster.wait_for_leader(before.epoch)?;
        self.browser.wait_for("#elections tr:first-child td", |cells| {
            let [_, epoch, leader, reason, _] = cells else { return false };
            let is_new = epoch.parse().is_ok_and(|epoch: i32| epoch >= after.epoch);
            is_new && !leader.ends_with(&format!("→ {}", before.leader)) && !reason.is_empty()
        })?;
        self.browser.wait_for("#voters .badge.bad", |text| text == ["not fetching"])?;
        self.browser
            .wait_for("#findings li", |text| text.concat().contains("is down or cut off"))?;
        self.browser.wait_for("#chart line.election", |lines| !lines.is_empty())?;
        self.cluster.start(before.leader)?;
        self.expect_healthy()?;
        if takes_screenshot {
            self.screenshot(before.leader)?;
        }
        Ok(self.browser.texts("#elections tr:first-child td")?[1..].join(", "))
    }

    /// Restarts a voter first, so that the chart shows some lag.
    fn screenshot(&mut self, voter: i32) -> Result<()> {
        sleep(Duration::from_secs(3));
        self.cluster.end(voter, End::Kill)?;
        sleep(Duration::from_secs(6));
        self.cluster.start(voter)?;
        self.expect_healthy()?;
        sleep(Duration::from_secs(4));
        fs::create_dir_all(root().join("docs/images"))?;
        Ok(fs::write(root().join(SCREENSHOT), self.browser.screenshot()?)?)
    }

    fn markup(&self) -> Result<String> {
        let _broker = FakeBroker::start_at(&self.cluster, 104, (HOST, 9092), Some(RACK))?;
        let expected = [format!("{HOST}:9092"), RACK.to_owned()];
        self.browser.wait_for("#brokers tr:last-child .text", |text| text == expected)?;
        let elements = self.browser.texts("main img, main script, #brokers .text *")?;
        ensure!(elements.is_empty(), "the markup created elements: {elements:?}");
        let foreign = self.browser.evaluate(
            "performance.getEntriesByType('resource').filter(e => !e.name.startsWith(origin)).length",
        )?;
        ensure!(foreign == 0, "the page loaded {foreign} external resources");
        let log = self.browser.take_log()?;
        ensure!(log.is_empty(), "the browser's console has {log:?}");
        Ok(String::new())
    }

    fn outage(&mut self, is_quick: bool) -> Result<String> {
        if !is_quick {
            for id in (1..=3).filter(|id| *id != self.watched) {
                self.cluster.end(id, End::Kill)?;
            }
            self.browser.wait_for("#reason", |text| text[0].contains("because 1 of 3 voters"))?;
            self.browser.wait_for("#leader", |text| text == ["none"])?;
        }
        self.cluster.end(self.watched, End::Kill)?;
        self.browser.wait_for("#verdict", |text| text == ["No response"])?;
        self.browser.wait_for("main.stale #voters tr", |rows| rows.len() == 3)?;
        if !is_quick {
            self.cluster.start_controllers()?;
            self.expect_healthy()?;
            self.browser.wait_for("main.stale", <[String]>::is_empty)?;
        }
        Ok(String::new())
    }
}
