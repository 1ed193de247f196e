//! The read-only HTTP listeners: metrics, health checks and the status page, and Kafka's metrics
//! for existing dashboards.
//!
//! They run on the thread `quorate-http`. A sampler asks the node for its statistics twice per
//! second, and requests are served from the latest sample. No request reaches the Raft thread or
//! waits for it, so the listener can report a thread or a disk that is stuck.

mod connections;
pub(crate) mod export;
mod health;
pub(crate) mod inspector;
mod jmx;
mod metrics;
mod progress;
mod sample;
mod settings;
pub(crate) mod status;
mod topic_names;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router, middleware};
use quorate_core::Endpoint;
use quorate_network::bind_host;
use quorate_wire::message::Listener;
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

use self::connections::{BoundedListener, Connections};
use self::export::Exporter;
use self::health::Reason;
pub use self::metrics::count_dropped_log_lines;
pub(crate) use self::sample::Sources;
use self::sample::{Sample, Sampler};
use crate::config::http::KEY;
use crate::{Config, Error};

/// The headers of every response.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
         connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
         require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "no-referrer"),
    (header::CACHE_CONTROL, "no-store"),
    // The limits of a connection are those of one request.
    (header::CONNECTION, "close"),
];

/// The listeners' thread. Dropping this closes the listeners.
#[derive(Debug)]
pub(crate) struct HttpServer {
    /// The address of `quorate.http.listener`.
    address: Option<SocketAddr>,
    sources: Option<oneshot::Sender<Sources>>,
    samples: watch::Receiver<Arc<Sample>>,
    thread: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

/// The state of the handlers.
#[derive(Clone)]
struct Shared {
    samples: watch::Receiver<Arc<Sample>>,
    /// Signals each request for `/status`.
    viewed: watch::Sender<()>,
}

impl HttpServer {
    /// Starts the listeners, if any is configured. They report that the node is starting until
    /// [`attach`](HttpServer::attach) is called.
    pub(crate) fn start(config: &Config) -> Result<Option<HttpServer>, Error> {
        let tolerate = |error: Error| {
            if config.requires_exporters() {
                return Err(error);
            }
            warn!("Kafka's metrics are not served: {error}");
            Ok(())
        };
        let exporters = config.exporters().or_else(|it| tolerate(it).map(|()| Vec::new()))?;
        let needs_mbeans = config.samples_mbeans || !exporters.is_empty();
        if config.http_listener.is_none() && !needs_mbeans {
            return Ok(None);
        }
        let (sampler, samples) = Sampler::new(config, needs_mbeans);
        let (viewed, views) = watch::channel(());
        let (mut listeners, mut own_address) = (Vec::new(), None);
        let mut listen = |setting: &str, endpoint: &Endpoint, router: Router| {
            let failed = |error| bind_error(config, setting, endpoint, &error);
            let router = router.layer(middleware::map_response(add_headers));
            let mut addresses = Vec::new();
            for socket in bind_host(&endpoint.host, endpoint.port).map_err(failed)? {
                addresses.push(socket.local_addr().map_err(failed)?);
                listeners.push((socket, router.clone()));
            }
            Ok::<_, Error>(addresses)
        };
        if let Some(endpoint) = &config.http_listener {
            let addresses =
                listen(KEY, endpoint, router(Shared { samples: samples.clone(), viewed }))?;
            addresses.iter().for_each(|address| info!(%address, "serving HTTP"));
            own_address = addresses.first().copied();
        }
        for Exporter { setting, endpoint, format } in exporters {
            format.warnings().iter().for_each(|warning| warn!("{warning}"));
            match listen(setting, &endpoint, export::router(format, samples.clone())) {
                Ok(addresses) => {
                    for address in addresses {
                        info!(%address, setting, "serving Kafka's metrics");
                    }
                }
                Err(error) => tolerate(error)?,
            }
        }
        let (sources, attached) = oneshot::channel();
        let thread = spawn(sampler.run(attached, views), listeners)
            .map_err(|error| Error::internal(format!("cannot start the HTTP listener: {error}")))?;
        Ok(Some(HttpServer {
            address: own_address,
            sources: Some(sources),
            samples,
            thread: Some(thread),
        }))
    }

    pub(crate) fn attach(&mut self, sources: Sources) {
        if let Some(sender) = self.sources.take() {
            drop(sender.send(sources));
        }
    }

    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.address
    }

    /// The address to which the other nodes' pages link.
    pub(crate) fn advertised(&self, config: &Config) -> Option<Listener> {
        let (bound, configured) = self.address.zip(config.http_listener.as_ref())?;
        let host = if bound.ip().is_unspecified() { "" } else { &configured.host };
        Some(Listener { host: host.to_owned(), port: bound.port(), ..Default::default() })
    }
}

fn spawn(
    sampler: impl Future<Output = ()> + Send + 'static,
    listeners: Vec<(TcpListener, Router)>,
) -> std::io::Result<(oneshot::Sender<()>, JoinHandle<()>)> {
    let (stop, stopped) = oneshot::channel();
    let (started, has_started) = std::sync::mpsc::channel();
    // The runtime is created on its thread, because it cannot be dropped inside another.
    let serve = move || -> std::io::Result<()> {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_all().thread_name("quorate-export").build()?;
        let result = runtime.block_on(async {
            tokio::spawn(sampler);
            let open = Connections::default();
            for (listener, router) in listeners {
                let listener = tokio::net::TcpListener::from_std(listener)?;
                let listener = BoundedListener::new(listener, open.clone());
                tokio::spawn(axum::serve(listener, router).into_future());
            }
            let _ = started.send(());
            let _ = stopped.await;
            Ok(())
        });
        // A scrape in progress does not delay the shutdown.
        runtime.shutdown_background();
        result
    };
    let thread = thread::Builder::new().name("quorate-http".to_owned()).spawn(|| {
        if let Err(error) = serve() {
            tracing::error!(%error, "the HTTP listener has failed");
        }
    })?;
    has_started.recv().map_err(|_| std::io::Error::other("its thread has ended"))?;
    Ok((stop, thread))
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

pub(crate) fn bind_error(
    config: &Config,
    setting: &str,
    endpoint: &Endpoint,
    error: &std::io::Error,
) -> Error {
    let is_shared = setting != KEY
        && error.kind() == std::io::ErrorKind::AddrInUse
        && config.http_listener.as_ref().is_some_and(|own| own.port == endpoint.port);
    Error::config(format!("cannot listen on {setting}={endpoint}: {error}")).next(match is_shared {
        true => format!(
            "give {KEY} another port, or remove it: the port of {setting} has the quorate_* \
             metrics too"
        ),
        false => format!("free the port, or correct {setting}"),
    })
}

fn router(shared: Shared) -> Router {
    let asset = |kind, text: &'static str| get(([(header::CONTENT_TYPE, kind)], text));
    let unknown = "not found; the paths are /, /status, /metrics, /live and /ready\n";
    Router::new()
        .route("/", get(Html(include_str!("http/page/index.html"))))
        .route("/status.css", asset("text/css", include_str!("http/page/status.css")))
        .route("/status.js", asset("text/javascript", include_str!("http/page/status.js")))
        .route("/icon.svg", asset("image/svg+xml", include_str!("http/page/icon.svg")))
        .route("/status", get(status))
        .route("/metrics", get(metrics))
        .route("/live", get(live))
        .route("/ready", get(ready))
        .fallback((StatusCode::NOT_FOUND, unknown))
        .with_state(shared)
}

impl Shared {
    fn sample(&self) -> Arc<Sample> {
        self.samples.borrow().clone()
    }
}

async fn status(State(shared): State<Shared>) -> Response {
    shared.viewed.send_replace(());
    Json(status::render(&shared.sample())).into_response()
}

async fn metrics(State(shared): State<Shared>) -> Response {
    match metrics::render(shared.sample()) {
        Ok(text) => ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

async fn live(State(shared): State<Shared>) -> (StatusCode, String) {
    verdict("live", shared.sample().not_live.as_ref())
}

async fn ready(State(shared): State<Shared>) -> (StatusCode, String) {
    verdict("ready", shared.sample().not_ready.as_ref())
}

fn verdict(check: &str, failure: Option<&Reason>) -> (StatusCode, String) {
    match failure {
        None => (StatusCode::OK, format!("{check}\n")),
        Some(Reason { code, message }) => {
            (StatusCode::SERVICE_UNAVAILABLE, format!("not {check}: {code}: {message}\n"))
        }
    }
}

async fn add_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
