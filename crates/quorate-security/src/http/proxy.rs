//! HTTP proxies, selected by system properties as Java does.
//!
//! ureq has one proxy for all schemes, and always sends CONNECT, which most proxies allow only for
//! port 443. Java sends a plain request with the whole URL instead, unless the scheme is `https`.

use std::io::{self, Read, Write};

use ureq::Error;
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, NextTimeout, TcpConnector, Transport, TransportAdapter,
};
use zeroize::Zeroizing;

use crate::JvmOptions;

/// Java adds these to `http.nonProxyHosts`, unless that is set to nothing.
const LOOPBACK: &str = "localhost|127.*|[::1]|0.0.0.0|[::0]";
const MAX_RESPONSE_HEAD_BYTES: usize = 16 << 10;

/// Resolves and connects to the proxy of a URL, or else to its host. The default has no proxy.
#[derive(Clone, Debug, Default)]
pub(super) struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// Patterns of hosts, in lower case and separated by `|`.
    direct: String,
}

#[derive(Clone, Debug)]
struct Proxy {
    /// The property that names the host.
    property: String,
    /// `None` if the host or the port is invalid.
    uri: Option<Uri>,
}

impl Proxies {
    pub(super) fn new(jvm: &JvmOptions) -> Self {
        let direct = match jvm.get("http.nonProxyHosts") {
            Some("") => String::new(),
            more => format!("{}|{LOOPBACK}", more.unwrap_or("").to_lowercase()),
        };
        let (http, https) = (Proxy::new(jvm, "http.", 80), Proxy::new(jvm, "https.", 443));
        Self { http, https, direct }
    }

    fn select(&self, uri: &Uri) -> Option<&Proxy> {
        let host = uri.host()?.to_lowercase();
        let proxy = if uri.scheme_str() == Some("https") { &self.https } else { &self.http };
        proxy.as_ref().filter(|_| !self.direct.split('|').any(|pattern| matches(pattern, &host)))
    }
}

/// A star counts only at the start and at the end.
fn matches(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix('*'), pattern.strip_suffix('*')) {
        (Some(rest), Some(_)) => host.contains(rest.strip_suffix('*').unwrap_or(rest)),
        (Some(end), None) => host.ends_with(end),
        (None, Some(start)) => host.starts_with(start),
        (None, None) => host == pattern,
    }
}

impl Proxy {
    /// `proxyHost` and `proxyPort` stand in for the properties that start with `scheme`.
    fn new(jvm: &JvmOptions, scheme: &str, default_port: u32) -> Option<Self> {
        let (prefix, host) = [scheme, ""].into_iter().find_map(|prefix| {
            Some((prefix, jvm.get(&format!("{prefix}proxyHost")).filter(|it| !it.is_empty())?))
        })?;
        let port = [prefix, scheme, ""].into_iter().find_map(|prefix| {
            jvm.get(&format!("{prefix}proxyPort"))?.parse().ok().filter(|port| *port != 0)
        });
        let port = port.unwrap_or(default_port);
        let uri = match host.parse::<std::net::Ipv6Addr>() {
            Ok(_) => format!("http://[{host}]:{port}"),
            Err(_) => format!("http://{host}:{port}"),
        };
        let uri = uri.parse::<Uri>().ok();
        let uri = uri.filter(|uri| uri.port_u16().is_some() && !host.contains(['/', '@']));
        Some(Self { property: format!("{prefix}proxyHost"), uri })
    }

    /// Names the property instead of its value, in which a user may have put a password.
    fn error(&self, cause: impl std::fmt::Display) -> Error {
        io::Error::other(format!("the proxy in -D{}: {cause}", self.property)).into()
    }
}

impl Resolver for Proxies {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let resolve = |uri| DefaultResolver::default().resolve(uri, config, timeout);
        let Some(proxy) = self.select(uri) else { return resolve(uri) };
        let invalid = || proxy.error("invalid address; give a host name and a port, without a URL");
        resolve(proxy.uri.as_ref().ok_or_else(invalid)?).map_err(|error| proxy.error(error))
    }
}

impl Connector for Proxies {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Self::Out>, Error> {
        let socket = TcpConnector::default().connect(details, None::<()>);
        let socket = socket.and_then(|socket| socket.ok_or(Error::ConnectionFailed));
        let Some(proxy) = self.select(details.uri) else { return Ok(Some(Box::new(socket?))) };
        let socket = socket.map_err(|error| proxy.error(error))?;
        let (host, port) = (details.uri.host().unwrap_or_default(), details.uri.port_u16());
        if !details.needs_tls() {
            let port = port.map(|port| format!(":{port}")).unwrap_or_default();
            let origin = Some(format!("http://{host}{port}"));
            return Ok(Some(Box::new(Forwarded { socket, origin })));
        }
        let mut stream = TransportAdapter::new(socket, details.current_time.clone());
        stream.set_timeout(details.timeout);
        tunnel(&mut stream, &format!("{host}:{}", port.unwrap_or(443)))
            .map_err(|error| proxy.error(error))?;
        Ok(Some(Box::new(stream.into_inner())))
    }
}

/// Sends CONNECT, and reads exactly the head of the response.
fn tunnel(stream: &mut (impl Read + Write), target: &str) -> io::Result<()> {
    stream.write_all(format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes())?;
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == MAX_RESPONSE_HEAD_BYTES {
            return Err(io::Error::other("the response to CONNECT is too long"));
        }
        let mut byte = [0];
        stream.read_exact(&mut byte)?;
        head.extend(byte);
    }
    let head = String::from_utf8_lossy(&head);
    let status = head.strip_prefix("HTTP/").and_then(|rest| rest.split_whitespace().nth(1));
    match status.and_then(|status| status.parse::<u16>().ok()) {
        Some(200) => Ok(()),
        Some(status) => Err(io::Error::other(format!("CONNECT {target} gets HTTP {status}"))),
        None => Err(io::Error::other("the response to CONNECT is not HTTP")),
    }
}

/// A connection to a proxy for one request, whose target becomes a whole URL (RFC 9112, 3.2.2).
#[derive(Debug)]
struct Forwarded<T> {
    socket: T,
    /// The scheme and the authority, until the request line is sent.
    origin: Option<String>,
}

impl<T: Transport> Transport for Forwarded<T> {
    fn buffers(&mut self) -> &mut dyn Buffers {
        self.socket.buffers()
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        let Some(origin) = self.origin.take_if(|_| amount > 0) else {
            return self.socket.transmit_output(amount, timeout);
        };
        let buffer = self.socket.buffers().output();
        let (capacity, head) = (buffer.len(), &buffer[..amount]);
        let (method, rest) = head.split_at(head.iter().position(|&c| c == b'/').unwrap_or(0));
        let head = Zeroizing::new([method, origin.as_bytes(), rest].concat());
        head.chunks(capacity).try_for_each(|chunk| {
            self.socket.buffers().output()[..chunk.len()].copy_from_slice(chunk);
            self.socket.transmit_output(chunk.len(), timeout)
        })
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.socket.await_input(timeout)
    }

    fn is_open(&mut self) -> bool {
        self.socket.is_open()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader};
    use std::net::{TcpListener, TcpStream};

    use quorate_testkit::pki::Authority;
    use quorate_testkit::{HttpStub, TIMEOUT};

    use super::*;
    use crate::Settings;
    use crate::tls::ClientTls;

    /// Sends loopback's requests to the proxy at `port`.
    fn agent(port: u16, tls: Option<ClientTls>) -> ureq::Agent {
        let options = format!("-DproxyHost=127.0.0.1 -DproxyPort={port} -Dhttp.nonProxyHosts=");
        crate::http::agent_with(Proxies::new(&JvmOptions::parse(&options)), tls, TIMEOUT, TIMEOUT)
    }

    #[test]
    fn properties_select_the_proxy_as_in_java() {
        let both = "-Dhttp.proxyHost=p -Dhttp.proxyPort=1 -Dhttps.proxyHost=s";
        let except = format!("{both} -Dhttp.nonProxyHosts=*.IN|10.*|*mid*|a*b||exact");
        for (options, url, expected) in [
            (both, "http://a", Some("p:1")),
            (both, "https://a", Some("s:443")),
            (both, "http://LOCALHOST", None),
            (both, "https://[::1]", None),
            ("-Dhttp.proxyHost=p", "https://a", None),
            ("-Dhttp.proxyHost= -DproxyHost=::2 -Dhttp.proxyPort=2", "http://a", Some("[::2]:2")),
            ("-Dhttp.proxyHost=p -Dhttp.proxyPort=x", "http://a", Some("p:80")),
            ("-Dhttp.proxyHost=p -Dhttp.nonProxyHosts=", "http://127.0.0.1", Some("p:80")),
            ("-Dhttp.proxyHost=p -Dhttp.nonProxyHosts=*", "http://a", None),
            ("-Dhttp.proxyHost=http://user:secret@p", "http://a", Some("invalid")),
            (&except, "https://x.in", None),
            (&except, "http://10.1.2.3", None),
            (&except, "http://amidst", None),
            (&except, "http://exact:8080", None),
            (&except, "http://127.0.0.2", None),
            (&except, "http://axb", Some("p:1")),
            (&except, "http://inexact", Some("p:1")),
        ] {
            let proxies = Proxies::new(&JvmOptions::parse(options));
            let selected = proxies.select(&url.parse().unwrap()).map(|proxy| {
                proxy.uri.as_ref().map_or("invalid", |uri| uri.authority().unwrap().as_str())
            });
            assert_eq!(selected, expected, "{options} {url}");
        }
    }

    #[test]
    fn a_plain_request_has_the_whole_url() {
        let origin = HttpStub::start(None, |_, _, _| (500, String::new())).unwrap();
        let proxy = HttpStub::start(None, |url, _, body| (200, format!("{url} {body}"))).unwrap();
        let url = format!("http://{}/token?a=b", origin.address());
        let mut response = agent(proxy.address().port(), None).post(&url).send("form").unwrap();
        assert_eq!(response.body_mut().read_to_string().unwrap(), format!("{url} form"));
    }

    #[test]
    fn https_goes_through_a_tunnel_or_fails() {
        let ca = Authority::new("ca").unwrap();
        let identity = ca.issue("server").unwrap();
        let origin = HttpStub::start(Some(&identity), |path, _, _| (200, path.into())).unwrap();
        let (address, listener) = (origin.address(), TcpListener::bind("127.0.0.1:0").unwrap());
        let port = listener.local_addr().unwrap().port();
        let proxy = std::thread::spawn(move || {
            let (mut client, _) = listener.accept().unwrap();
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").unwrap();
            let mut server = TcpStream::connect(address).unwrap();
            let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
            std::thread::spawn(move || io::copy(&mut from, &mut to));
            let _ = io::copy(&mut server, &mut client);
            head
        });
        let tls = ClientTls::new(&Settings::new([("ssl.truststore.certificates", ca.pem())])).ok();
        let url = format!("https://{address}/jwks");
        let mut response = agent(port, tls.clone()).get(&url).call().unwrap();
        assert_eq!(response.body_mut().read_to_string().unwrap(), "/jwks");
        assert_eq!(proxy.join().unwrap()[0], format!("CONNECT {address} HTTP/1.1"));

        let refusing = HttpStub::start(None, |_, _, _| (407, String::new())).unwrap();
        let error = agent(refusing.address().port(), tls).get(&url).call().unwrap_err().to_string();
        assert!(error.contains("-DproxyHost") && error.contains("HTTP 407"), "{error}");
    }
}
