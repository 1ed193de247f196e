//! Strimzi's config providers, which read Secrets and ConfigMaps as the pod's service account.
//!
//! The variables and system properties are those of the fabric8 client, which Strimzi's classes use.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_security::tls::ClientTls;
use quorate_security::{JvmOptions, Secret, Settings, http};

use super::Pass;
use crate::config::properties::read_limited;
use crate::text::abbreviate;

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A pass looks up no further variable after this time.
const PASS_TIMEOUT: Duration = Duration::from_secs(30);
/// A request is repeated only if the pass has this much time left for it.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(4);
/// Kubernetes limits the data of an object to 1 MiB, before Base64 and annotations.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Secret,
    ConfigMap,
}

impl Kind {
    pub(super) fn of_class(class: &str) -> Option<Kind> {
        match class {
            "io.strimzi.kafka.KubernetesSecretConfigProvider" => Some(Kind::Secret),
            "io.strimzi.kafka.KubernetesConfigMapConfigProvider" => Some(Kind::ConfigMap),
            _ => None,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

type Data = BTreeMap<String, Secret>;

/// The latest result for each object, by its path in the variables. Failures are kept too, so that
/// an API server in trouble gets no more requests than a healthy one.
#[derive(Default)]
pub(super) struct Objects(BTreeMap<(Kind, String), (Instant, Result<Data, String>)>);

impl Objects {
    /// Joins the values whose keys match the glob `pattern`, in the order of their keys.
    pub(super) fn get(
        &mut self,
        kind: Kind,
        path: &str,
        pattern: &str,
        separator: &str,
        pass: &mut Pass,
    ) -> Result<String, String> {
        let id = (kind, path.to_owned());
        let in_time = pass.started.elapsed() < PASS_TIMEOUT;
        let is_stale = |at: Instant| pass.started.saturating_duration_since(at) >= pass.max_age;
        if in_time && self.0.get(&id).is_none_or(|(at, _)| is_stale(*at)) {
            let data = request(kind, path, pass).map_err(|reason| abbreviate(&reason).into_owned());
            self.0.insert(id.clone(), (Instant::now(), data));
        }
        let data = match self.0.get(&id) {
            Some((_, Err(reason))) => return Err(reason.clone()),
            Some((_, Ok(data))) if in_time => data,
            _ => return Err("the Kubernetes API has taken more than 30 s; check it".to_owned()),
        };
        let glob = glob::Pattern::new(pattern)
            .map_err(|error| format!("{} is not a glob: {}", abbreviate(pattern), error.msg))?;
        let mut values = Vec::new();
        for (_, value) in data.iter().filter(|(key, _)| glob.matches(key)) {
            pass.count(value.expose().len() + separator.len())?;
            values.push(value.expose());
        }
        Ok(values.join(separator))
    }
}

fn request(kind: Kind, path: &str, pass: &mut Pass) -> Result<Data, String> {
    let (namespace, name) = path.split_once('/').map_or((None, path), |(a, b)| (Some(a), b));
    if !is_name(name) || !namespace.is_none_or(is_name) {
        return Err(format!(
            "write the variable as ${{PROVIDER:[NAMESPACE/]NAME:KEY}}, with the lower-case name of a {kind}"
        ));
    }
    let server = server()?;
    let namespace = namespace.map_or_else(own_namespace, |it| Ok(it.to_owned()))?;
    let object = format!("the {kind} {namespace}/{name}");
    // The kubelet replaces both files while the pod runs.
    let token_file = file("kubernetes.auth.serviceAccount.token", "token");
    let ca_file = file("kubernetes.certs.ca.file", "ca.crt");
    let token = read(&token_file)?;
    let tls = ClientTls::new(&Settings::new([("ssl.truststore.location", &ca_file)]));
    let tls =
        tls.map_err(|error| format!("cannot use the CA in {ca_file}: {}", error.parts().1))?;
    let resource = format!("{kind}s").to_lowercase();
    let url = format!("{server}/api/v1/namespaces/{namespace}/{resource}/{name}");
    let get = |timeout| http::get(tls.clone(), &url, &token, timeout, MAX_RESPONSE_BYTES);
    let (response, attempts) = with_retries(pass, get);
    let attempts = if attempts > 1 { format!(" in {attempts} attempts") } else { String::new() };
    let failed = |cause: &str| format!("cannot get {object} from {server}{attempts}: {cause}");
    let http::Response { status, body, .. } = response.map_err(|error| {
        let error = error.message;
        failed(&format!("{error}; check the API server, {ca_file} and the network policies"))
    })?;
    pass.count(body.expose().len())?;
    match status {
        200 => parse(kind, &body).ok_or_else(|| failed(&format!("the response is not a {kind}"))),
        401 => Err(failed(&format!("the token is rejected (HTTP 401); check {token_file}"))),
        403 => Err(format!(
            "{object} is forbidden; give the pod's service account a Role with `get` on it"
        )),
        404 => Err(format!("{object} does not exist; create it, or correct its name")),
        _ => Err(failed(&format!("HTTP {status}; check the API server"))),
    }
}

/// Repeats a request while the API server is overloaded or unreachable, and the pass has time.
/// Returns the last result and the number of attempts.
///
/// A running node makes one attempt, because it keeps its values and asks again later.
fn with_retries(
    pass: &Pass,
    get: impl Fn(Duration) -> Result<http::Response, http::RequestError>,
) -> (Result<http::Response, http::RequestError>, u32) {
    let remaining = || PASS_TIMEOUT.saturating_sub(pass.started.elapsed());
    let (mut backoff, mut attempts) = (FIRST_BACKOFF, 1);
    loop {
        let result = get(remaining().clamp(MIN_REQUEST_TIMEOUT, REQUEST_TIMEOUT));
        let pause = match &result {
            Ok(http::Response { status: 429 | 500..=599, retry_after, .. }) => {
                backoff.max(retry_after.unwrap_or_default())
            }
            Err(error) if error.is_transient => backoff,
            _ => return (result, attempts),
        };
        if pass.is_repeated || remaining().saturating_sub(pause) < MIN_REQUEST_TIMEOUT {
            return (result, attempts);
        }
        std::thread::sleep(pause);
        (backoff, attempts) = (MAX_BACKOFF.min(backoff * 2), attempts + 1);
    }
}

/// Discards the parser's errors, which can quote a value.
fn parse(kind: Kind, body: &Secret) -> Option<Data> {
    #[derive(serde::Deserialize)]
    struct Object {
        kind: String,
        data: Option<BTreeMap<String, String>>,
    }
    let object = serde_json::from_str::<Object>(body.expose()).ok();
    let data = object.filter(|object| object.kind == kind.to_string())?.data.unwrap_or_default();
    let decode = |text: String| match kind {
        // As in Java. An object can have binary values beside the ones in use.
        Kind::Secret => Some(String::from_utf8_lossy(&STANDARD.decode(text).ok()?).into_owned()),
        Kind::ConfigMap => Some(text),
    };
    data.into_iter().map(|(key, text)| Some((key, Secret::new(decode(text)?)))).collect()
}

/// Returns whether the text can be a name in Kubernetes, and is one segment of a URL.
fn is_name(text: &str) -> bool {
    let is_valid = |c: char| matches!(c, 'a'..='z' | '0'..='9' | '.' | '-');
    text.chars().all(is_valid) && text.contains(char::is_alphanumeric)
}

fn server() -> Result<String, String> {
    if let Some(url) = setting("kubernetes.master") {
        let address = url.strip_prefix("https://").unwrap_or(&url).trim_end_matches('/');
        if address.contains("://") || address.contains('@') {
            return Err("set KUBERNETES_MASTER to https://HOST:PORT, or remove it".to_owned());
        }
        return Ok(format!("https://{address}"));
    }
    match (setting("KUBERNETES_SERVICE_HOST"), setting("KUBERNETES_SERVICE_PORT")) {
        (Some(host), Some(port)) if host.contains(':') => Ok(format!("https://[{host}]:{port}")),
        (Some(host), Some(port)) => Ok(format!("https://{host}:{port}")),
        _ => {
            Err("KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set; run this in a pod"
                .to_owned())
        }
    }
}

fn own_namespace() -> Result<String, String> {
    let namespace = match setting("kubernetes.namespace") {
        Some(namespace) => namespace,
        None => read(&file("kubenamespace", "namespace"))?.expose().to_owned(),
    };
    let invalid = "the pod's namespace is not a valid name; write NAMESPACE/NAME in the variable";
    if is_name(&namespace) { Ok(namespace) } else { Err(invalid.to_owned()) }
}

/// Returns a system property, or else the environment variable that is named after it.
fn setting(property: &str) -> Option<String> {
    let variable = || std::env::var(property.to_uppercase().replace('.', "_")).ok();
    let value = JvmOptions::current().get(property).map(str::to_owned).or_else(variable);
    value.filter(|value| !value.is_empty())
}

fn file(property: &str, name: &str) -> String {
    setting(property).unwrap_or_else(|| format!("{SERVICE_ACCOUNT}/{name}"))
}

fn read(file: &str) -> Result<Secret, String> {
    let bytes = read_limited(file.as_ref())
        .map_err(|reason| format!("{reason}; mount the service account's token in the pod"))?;
    Ok(Secret::new(String::from_utf8_lossy(&bytes).trim()))
}
