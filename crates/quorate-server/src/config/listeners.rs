//! `listeners`, `advertised.listeners`, `controller.listener.names` and
//! `listener.security.protocol.map`.
//!
//! Names are compared in upper case.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};

use quorate_core::{Endpoint, Endpoints, ListenerName};
use quorate_network::SecurityProtocol as Protocol;

use super::host_name;
use super::properties::Properties;
use crate::Error;

/// The most entries in a list of listeners.
const MAX_LISTENERS: usize = 100;

/// A listener as configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listener {
    /// Its name.
    pub(crate) name: ListenerName,
    /// The host; empty for every address.
    pub(crate) host: String,
    /// The port; 0 for any free one.
    pub(crate) port: u16,
}

/// The controller side of a node's listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listeners {
    /// `controller.listener.names`; the first is the one that replicas talk through.
    pub(crate) names: Vec<ListenerName>,
    /// Where to listen: the entries of `listeners` under these names.
    pub(crate) bind: Vec<Listener>,
    /// The advertised listeners, in the order of `names`. An empty host means this machine.
    pub(crate) advertised: Vec<Listener>,
    /// The protocol of each of these names.
    pub(crate) protocols: BTreeMap<ListenerName, Protocol>,
}

impl Listeners {
    /// Reads and checks the four keys. `own_voter` is this node's entry in the static voters.
    pub(crate) fn read(
        properties: &Properties,
        controller: bool,
        broker: bool,
        own_voter: Option<&Endpoint>,
    ) -> Result<Listeners, Error> {
        let names = names(properties)?;
        let all = parse(properties, "listeners")?;
        check_unique(properties, &all)?;
        let is_ours = |listener: &&Listener| names.contains(&listener.name);
        if controller {
            if !broker && let Some(other) = all.iter().find(|listener| !is_ours(listener)) {
                let what = format!(
                    "has the listener {}, which is not in controller.listener.names={}",
                    other.name,
                    properties.get("controller.listener.names").unwrap_or("")
                );
                return Err(properties
                    .bad("listeners", what)
                    .next("add it to controller.listener.names, or remove it from listeners"));
            }
            for name in &names {
                if !all.iter().any(|listener| listener.name == *name) {
                    let what = format!("{name} of controller.listener.names is not in listeners");
                    return Err(properties
                        .failure(what)
                        .next(format!("add {name}://HOST:PORT to listeners")));
                }
            }
        }
        if let Some(inter) = properties.get("inter.broker.listener.name")
            && names.contains(&ListenerName::new(inter))
        {
            return Err(properties
                .bad("inter.broker.listener.name", "is in controller.listener.names too")
                .next("use a separate listener for traffic between brokers"));
        }
        let protocols = protocols(properties, &names, &all)?;
        let bind: Vec<Listener> = all.iter().filter(is_ours).cloned().collect();
        let advertised = advertised(properties, &names, &bind, own_voter)?;
        Ok(Listeners { names, bind, advertised, protocols })
    }
}

impl Listeners {
    /// Returns the advertised endpoints. A missing host is replaced by this machine's name.
    pub(crate) fn endpoints(&self) -> Endpoints {
        self.endpoints_on(host_name::local)
    }

    pub(super) fn endpoints_on(&self, host_name: impl Fn() -> String) -> Endpoints {
        let endpoint = |listener: &Listener| match listener.host.as_str() {
            "" => Endpoint::new(&host_name(), listener.port),
            host => Endpoint::new(host, listener.port),
        };
        self.advertised.iter().map(|listener| (listener.name.clone(), endpoint(listener))).collect()
    }
}

/// Returns the listener through which a node reaches the controllers. The node's own addresses do
/// not have to be valid.
pub(super) fn first_controller_listener(
    properties: &Properties,
) -> Result<(ListenerName, Protocol), Error> {
    let (names, own) = (names(properties)?, parse(properties, "listeners").unwrap_or_default());
    Ok((names[0].clone(), protocols(properties, &names, &own)?[&names[0]]))
}

fn names(properties: &Properties) -> Result<Vec<ListenerName>, Error> {
    const KEY: &str = "controller.listener.names";
    properties
        .required(KEY, "set it to the name of the controller listener, for example CONTROLLER")?;
    properties.check_printable(KEY)?;
    let names: Vec<ListenerName> =
        entries(properties, KEY)?.into_iter().map(ListenerName::new).collect();
    if names.is_empty() {
        return Err(properties.bad(KEY, "names no listener").next("for example CONTROLLER"));
    }
    Ok(names)
}

fn entries<'a>(properties: &'a Properties, key: &str) -> Result<Vec<&'a str>, Error> {
    properties.text(key)?;
    let entries = properties.list(key);
    if entries.len() > MAX_LISTENERS {
        let what = format!("has more than {MAX_LISTENERS} entries");
        return Err(properties.bad(key, what).next("remove the listeners that are not needed"));
    }
    Ok(entries)
}

fn parse(properties: &Properties, key: &str) -> Result<Vec<Listener>, Error> {
    entries(properties, key)?
        .into_iter()
        .map(|entry| {
            parse_listener(entry).ok_or_else(|| {
                properties
                    .bad(key, format!("has the entry {entry}, which is not NAME://HOST:PORT"))
                    .next("for example CONTROLLER://controller1.example.com:9093")
            })
        })
        .collect()
}

fn parse_listener(entry: &str) -> Option<Listener> {
    let (name, address) = entry.rsplit_once("://")?;
    let (host, port) = split_host_port(address)?;
    let valid = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-' || c == '.';
    (!name.is_empty() && name.chars().all(valid)).then(|| Listener {
        name: ListenerName::new(name),
        host: host.to_owned(),
        port,
    })
}

/// Splits `[NAME://]HOST:PORT` into its host and port. The host may be empty. An IPv6 address may
/// have brackets and a zone.
pub fn split_host_port(address: &str) -> Option<(&str, u16)> {
    let address = address.split_once("://").map_or(address, |(_, address)| address);
    let (host, port) = address.rsplit_once(':')?;
    let mut bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if bare.contains(':') {
        let address = bare.split('%').next()?;
        // Only a link-local address needs its zone. The system's resolver rejects it on others.
        if !address.parse::<Ipv6Addr>().ok()?.is_unicast_link_local() {
            bare = address;
        }
    }
    let plain = port.bytes().all(|c| c.is_ascii_digit());
    let valid = |c: char| c.is_alphanumeric() || matches!(c, '-' | '.' | '_' | ':' | '%');
    (plain && bare.chars().all(valid)).then_some((bare, port.parse().ok()?))
}

/// Whether a host means every address of this machine, so that no other machine can connect to it.
pub(crate) fn is_wildcard(host: &str) -> bool {
    host.is_empty()
        || host.parse() == Ok(Ipv4Addr::UNSPECIFIED)
        || host.parse() == Ok(Ipv6Addr::UNSPECIFIED)
}

fn check_unique(properties: &Properties, listeners: &[Listener]) -> Result<(), Error> {
    let mut names = BTreeSet::new();
    for listener in listeners {
        if !names.insert(&listener.name) {
            let what = format!("has the listener {} twice", listener.name);
            return Err(properties
                .bad("listeners", what)
                .next("use a different name for each listener"));
        }
    }
    let family = |host: &str| match (host.parse::<Ipv4Addr>(), host.parse::<Ipv6Addr>()) {
        (Ok(_), _) => Some(4),
        (_, Ok(_)) => Some(6),
        _ => None,
    };
    for (i, one) in listeners.iter().enumerate() {
        for other in listeners.iter().skip(i + 1).filter(|l| l.port == one.port && l.port != 0) {
            // One IPv4 and one IPv6 address may share a port.
            let shared =
                matches!((family(&one.host), family(&other.host)), (Some(a), Some(b)) if a != b);
            if !shared {
                let what =
                    format!("has port {} for both {} and {}", one.port, one.name, other.name);
                return Err(properties
                    .bad("listeners", what)
                    .next("use a different port for each listener"));
            }
        }
    }
    Ok(())
}

fn protocols(
    properties: &Properties,
    names: &[ListenerName],
    listeners: &[Listener],
) -> Result<BTreeMap<ListenerName, Protocol>, Error> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = BTreeMap::new();
    let given = properties.text(KEY)?.is_some();
    for entry in properties.list(KEY) {
        let (name, protocol) = entry.split_once(':').ok_or_else(|| {
            properties
                .bad(KEY, format!("has the entry {entry}, which is not NAME:PROTOCOL"))
                .next("for example CONTROLLER:PLAINTEXT")
        })?;
        let protocol = Protocol::parse(protocol.trim()).ok_or_else(|| {
            properties
                .bad(KEY, format!("has the unknown security protocol {protocol}"))
                .next("use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        })?;
        map.insert(ListenerName::new(name.trim()), protocol);
    }
    let secure = |name: &ListenerName| {
        Protocol::parse(name.as_str()).is_some_and(|protocol| protocol != Protocol::Plaintext)
    };
    // Without a map the names of the four protocols mean themselves; other controller listeners are
    // PLAINTEXT, unless some listener is named after a secure protocol.
    let plain = !given && !names.iter().chain(listeners.iter().map(|l| &l.name)).any(secure);
    let mut protocols = BTreeMap::new();
    for name in names {
        let own = if given { None } else { Protocol::parse(name.as_str()) };
        let protocol = map.get(name).copied().or(own).or(plain.then_some(Protocol::Plaintext));
        let Some(protocol) = protocol else {
            return Err(properties
                .failure(format!("no security protocol is defined for the listener {name}"))
                .next(format!("add {name}:PLAINTEXT to {KEY}")));
        };
        protocols.insert(name.clone(), protocol);
    }
    Ok(protocols)
}

/// From `advertised.listeners`; else from `listeners`. The first name, where that gives no host,
/// takes this node's entry in the static voters.
fn advertised(
    properties: &Properties,
    names: &[ListenerName],
    bind: &[Listener],
    own_voter: Option<&Endpoint>,
) -> Result<Vec<Listener>, Error> {
    const KEY: &str = "advertised.listeners";
    let given = parse(properties, KEY)?;
    for listener in &given {
        if !listener.host.is_empty() && is_wildcard(&listener.host) {
            let what = format!("advertises {}, which is not routable", listener.host);
            return Err(properties
                .bad(KEY, what)
                .next("use a host name or address that the other nodes can reach"));
        }
    }
    let mut effective = Vec::new();
    for (i, name) in names.iter().enumerate() {
        let find = |list: &[Listener]| list.iter().find(|l| l.name == *name).cloned();
        let Some(mut listener) = find(&given).or_else(|| find(bind)) else { continue };
        if i == 0
            && is_wildcard(&listener.host)
            && let Some(own) = own_voter
        {
            listener.host = own.host.to_string();
            listener.port = own.port;
        }
        if is_wildcard(&listener.host) {
            listener.host.clear();
        }
        effective.push(listener);
    }
    Ok(effective)
}
