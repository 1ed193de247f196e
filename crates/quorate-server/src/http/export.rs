//! Serves Kafka's metrics under the names that the Prometheus JMX exporter or the Strimzi Metrics
//! Reporter would give them. The `quorate_` metrics follow, because an operator such as Strimzi
//! lets Prometheus reach no other port.
//!
//! A listener renders one scrape at a time on the thread `quorate-export`, so that a slow rule file
//! delays neither the sampler nor the health checks.

mod object_name;
mod page;
mod reporter;
mod rule_file;
mod rules;
#[cfg(test)]
mod tests;
mod yaml;

use std::sync::Arc;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use quorate_core::Endpoint;
use tokio::sync::{Mutex, watch};

pub(crate) use self::page::Naming;
pub(crate) use self::reporter::Reporter;
pub(crate) use self::rule_file::RuleFile;
use super::metrics::{self, CONTENT_TYPE, OWN_PREFIX};
use super::sample::Sample;

/// A listener that is not bound yet.
pub(crate) struct Exporter {
    /// The key or option that has asked for it.
    pub(crate) setting: &'static str,
    pub(crate) endpoint: Endpoint,
    pub(crate) format: Format,
}

pub(crate) enum Format {
    Rules(Box<RuleFile>),
    Strimzi(Reporter),
}

impl Format {
    fn render(&mut self, sample: Arc<Sample>) -> Result<String, String> {
        let kafka = match self {
            Format::Rules(file) => file.render(&sample)?,
            Format::Strimzi(reporter) => reporter.render(&sample),
        };
        Ok(kafka + &metrics::render_only(sample, OWN_PREFIX).map_err(|error| error.to_string())?)
    }

    pub(crate) fn warnings(&self) -> &[String] {
        match self {
            Format::Rules(file) => file.warnings(),
            Format::Strimzi(_) => &[],
        }
    }
}

/// Every other path has the metrics. Releases of the exporter differ there, and it is a setting.
pub(super) fn router(format: Format, samples: watch::Receiver<Arc<Sample>>) -> Router {
    let format = Arc::new(Mutex::new(format));
    let metrics = get(move || scrape(format.clone(), samples.clone()));
    Router::new().route("/-/healthy", get("Exporter is healthy.\n")).fallback_service(metrics)
}

async fn scrape(format: Arc<Mutex<Format>>, samples: watch::Receiver<Arc<Sample>>) -> Response {
    let mut format = format.lock_owned().await;
    let sample = samples.borrow().clone();
    let rendered = tokio::task::spawn_blocking(move || format.render(sample));
    match rendered.await {
        Ok(Ok(text)) => ([(header::CONTENT_TYPE, CONTENT_TYPE)], text).into_response(),
        Ok(Err(reason)) => (StatusCode::SERVICE_UNAVAILABLE, reason + "\n").into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}
