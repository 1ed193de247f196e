//! Headless Chromium, driven through ChromeDriver's WebDriver API.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use quorate_testkit::{Process, TIMEOUT, free_port, wait_for};
use serde_json::{Value, json};

use crate::monitoring::quorum::{CLIENT, get, json};

/// The browser contacts nothing but the page under test.
const FLAGS: [&str; 9] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-proxy-server",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
];

pub(super) struct Browser {
    session: String,
    _driver: Process,
}

impl Browser {
    pub(super) fn start(dir: &Path) -> Result<Browser> {
        let port = free_port()?;
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}"));
        let mut driver =
            Process::start("chromedriver", &mut command, &dir.join("chromedriver.log"))
                .context("install Debian's packages chromium and chromium-driver")?;
        let url = format!("http://127.0.0.1:{port}");
        wait_for("ChromeDriver to start", TIMEOUT, || {
            driver.check().map(|()| get(&format!("{url}/status")).ok())
        })?;
        let mut args = FLAGS.map(str::to_owned).to_vec();
        args.push(format!("--user-data-dir={}", dir.join("chromium").display()));
        // Chromium's sandbox does not run as root.
        args.extend(rustix::process::geteuid().is_root().then(|| "--no-sandbox".to_owned()));
        let options = json!({
            "goog:chromeOptions": { "args": args },
            "goog:loggingPrefs": { "browser": "ALL" },
        });
        let request = json!({ "capabilities": { "alwaysMatch": options } });
        let created = post(&format!("{url}/session"), &request)?;
        let id = created["sessionId"].as_str().context("ChromeDriver gave no session id")?;
        Ok(Browser { session: format!("{url}/session/{id}"), _driver: driver })
    }

    pub(super) fn open(&self, url: &str) -> Result<()> {
        self.command("url", &json!({ "url": url })).map(drop)
    }

    pub(super) fn evaluate(&self, expression: &str) -> Result<Value> {
        self.command(
            "execute/sync",
            &json!({ "script": format!("return {expression}"), "args": [] }),
        )
    }

    /// Returns the text of each element that matches a CSS selector.
    pub(super) fn texts(&self, selector: &str) -> Result<Vec<String>> {
        let all = format!("[...document.querySelectorAll({})]", json!(selector));
        Ok(serde_json::from_value(self.evaluate(&format!("{all}.map(e => e.textContent)"))?)?)
    }

    /// Waits until `accepts` takes the [texts](Browser::texts) of a selector.
    pub(super) fn wait_for(
        &self,
        selector: &str,
        accepts: impl Fn(&[String]) -> bool,
    ) -> Result<()> {
        let mut last = Vec::new();
        let found = wait_for(&format!("the expected text in {selector}"), TIMEOUT, || {
            last = self.texts(selector)?;
            Ok(accepts(&last).then_some(()))
        });
        found.with_context(|| format!("the page has {last:?}"))
    }

    /// Takes the console's messages, which include exceptions and violations of the CSP.
    pub(super) fn take_log(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(self.command("se/log", &json!({ "type": "browser" }))?)?)
    }

    /// Returns a PNG of the whole page.
    pub(super) fn screenshot(&self) -> Result<Vec<u8>> {
        let devtools = |cmd, params| {
            self.command("goog/cdp/execute", &json!({ "cmd": cmd, "params": params }))
        };
        let resize = |height: Value| {
            let size =
                json!({ "width": 1200, "height": height, "deviceScaleFactor": 1, "mobile": false });
            devtools("Emulation.setDeviceMetricsOverride", size)
        };
        resize(json!(2000))?;
        resize(self.evaluate("document.body.offsetHeight")?)?;
        let image = devtools("Page.captureScreenshot", json!({}))?;
        Ok(BASE64_STANDARD.decode(image["data"].as_str().context("no screenshot")?)?)
    }

    fn command(&self, path: &str, body: &Value) -> Result<Value> {
        post(&format!("{}/{path}", self.session), body)
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Ends Chromium, which would outlive its driver.
        let _ = CLIENT.delete(&self.session).call();
    }
}

fn post(url: &str, body: &Value) -> Result<Value> {
    let response = CLIENT.post(url).content_type("application/json").send(body.to_string())?;
    Ok(json(response)?["value"].take())
}
