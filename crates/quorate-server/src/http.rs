//! The read-only HTTP listener: metrics, health checks and the status page.
//!
//! It runs on the thread `quorate-http`. A sampler asks the node for its statistics twice per
//! second, and requests are served from the latest sample. No request reaches the Raft thread or
//! waits for it, so the listener can report a thread or a disk that is stuck.

mod connections;
mod health;
mod metrics;
mod progress;
mod sample;
mod status;

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router, middleware};
use quorate_core::Endpoint;
use tokio::sync::{oneshot, watch};
use tracing::info;

use self::connections::BoundedListener;
use self::health::Reason;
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

/// The listener's thread. Dropping this closes the listener.
#[derive(Debug)]
pub(crate) struct HttpServer {
    address: SocketAddr,
    sources: Option<oneshot::Sender<Sources>>,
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
    /// Starts the listener, if one is configured. It reports that the node is starting until
    /// [`attach`](HttpServer::attach) is called.
    pub(crate) fn start(config: &Config) -> Result<Option<HttpServer>, Error> {
        let Some(endpoint) = &config.http_listener else { return Ok(None) };
        let listener = bind(endpoint).map_err(|error| bind_error(endpoint, &error))?;
        let server = HttpServer::spawn(config, listener)
            .map_err(|error| Error::internal(format!("cannot start the HTTP listener: {error}")))?;
        info!(address = %server.address, "serving HTTP");
        Ok(Some(server))
    }

    pub(crate) fn attach(&mut self, sources: Sources) {
        if let Some(sender) = self.sources.take() {
            drop(sender.send(sources));
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    fn spawn(config: &Config, listener: TcpListener) -> std::io::Result<HttpServer> {
        let address = listener.local_addr()?;
        listener.set_nonblocking(true)?;
        let (sampler, samples) = Sampler::new(config.node, config.quorum.fetch_timeout);
        let (viewed, views) = watch::channel(());
        let (sources, attached) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let (started, has_started) = std::sync::mpsc::channel();
        // The runtime is created on its thread, because it cannot be dropped inside another.
        let serve = move || -> std::io::Result<()> {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime.block_on(async {
                let listener = BoundedListener::new(tokio::net::TcpListener::from_std(listener)?);
                tokio::spawn(sampler.run(attached, views));
                tokio::spawn(
                    axum::serve(listener, router(Shared { samples, viewed })).into_future(),
                );
                let _ = started.send(());
                let _ = stopped.await;
                Ok(())
            })
        };
        let thread = thread::Builder::new().name("quorate-http".to_owned()).spawn(|| {
            if let Err(error) = serve() {
                tracing::error!(%error, "the HTTP listener has failed");
            }
        })?;
        has_started.recv().map_err(|_| std::io::Error::other("its thread has ended"))?;
        Ok(HttpServer { address, sources: Some(sources), thread: Some((stop, thread)) })
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.thread.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

pub(crate) fn bind_error(endpoint: &Endpoint, error: &std::io::Error) -> Error {
    Error::config(format!("cannot listen on {KEY}={endpoint}: {error}"))
        .next(format!("free the port, or correct {KEY}"))
}

pub(crate) fn bind(endpoint: &Endpoint) -> std::io::Result<TcpListener> {
    match &*endpoint.host {
        "" => TcpListener::bind(("::", endpoint.port))
            .or_else(|_| TcpListener::bind(("0.0.0.0", endpoint.port))),
        host => TcpListener::bind((host, endpoint.port)),
    }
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
        .layer(middleware::map_response(add_headers))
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
