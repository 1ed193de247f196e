//! The GSSAPI exchange, on the system's Kerberos library.

use std::sync::{Arc, Mutex, PoisonError};

use libgssapi::context::{ClientCtx, CtxFlags, SecurityContext, ServerCtx};
use libgssapi::credential::{Cred, CredUsage};
use libgssapi::error::Error;
use libgssapi::name::Name;
use libgssapi::oid::{GSS_MECH_KRB5, GSS_NT_HOSTBASED_SERVICE, GSS_NT_KRB5_PRINCIPAL, OidSet};

use super::rules::Rules;
use super::{environment, keytab, not_yet_set};
use crate::SecurityError;
use crate::sasl::client::Initiator;
use crate::sasl::config::Config;
use crate::sasl::jaas::{Entry, Module};
use crate::sasl::server::Acceptor;
use crate::sasl::{ClientStep, Login, LoginError, Mechanism, Refusal, ServerStep, bounded};

/// The offer and the choice of no security layer, with a buffer size of zero.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];
const KDC_UNREACHABLE: i32 = -1_765_328_228;
const OPTIONS: &str = "useKeyTab=true keyTab=\"FILE\" principal=\"NAME/HOST@REALM\"";

/// The Kerberos entry, once the process is known to have the environment for it.
fn entry(config: &Config) -> Result<&Entry, SecurityError> {
    let entry = config.jaas.entries_of(Module::Kerberos).next();
    let entry = entry.ok_or_else(|| config.missing(Module::Kerberos, OPTIONS))?;
    if let Some(path) = keytab(entry) {
        std::fs::File::open(path).map_err(|error| {
            SecurityError::new(path, format!("cannot read the keytab: {error}"), "check keyTab")
        })?;
    }
    for name in ["java.security.krb5.realm", "java.security.krb5.kdc"] {
        if config.jvm.get(name).is_some() {
            return Err(SecurityError::new(
                format!("-D{name} in KAFKA_OPTS"),
                "the system's Kerberos library does not read it",
                "move it to a file, and name that with -Djava.security.krb5.conf",
            ));
        }
    }
    let lacking = not_yet_set(environment(entry, &config.jvm));
    if !lacking.is_empty() {
        let variables: Vec<String> = lacking.iter().map(|(k, v)| format!("{k}={v}")).collect();
        return Err(SecurityError::new(
            config.origin(),
            "the Kerberos library takes one keytab per process, from the environment",
            format!("use one keytab for all listeners, and start with {}", variables.join(" ")),
        ));
    }
    Ok(entry)
}

fn credential(principal: Option<&str>, usage: CredUsage) -> Result<Cred, Error> {
    let name = principal.map(|name| Name::new(name.as_bytes(), Some(GSS_NT_KRB5_PRINCIPAL)));
    let mechanisms = OidSet::singleton(GSS_MECH_KRB5)?;
    Cred::acquire(name.transpose()?.as_ref(), None, usage, Some(&mechanisms))
}

fn display(name: &Name) -> Result<String, Error> {
    Ok(String::from_utf8_lossy(&name.display_name()?).into_owned())
}

/// Empty if `krb5.conf` has none.
fn default_realm() -> String {
    let name = Name::new(b"name", Some(GSS_NT_KRB5_PRINCIPAL));
    let full = name.and_then(|name| display(&name.canonicalize(Some(GSS_MECH_KRB5))?));
    full.ok().and_then(|full| Some(full.split_once('@')?.1.to_owned())).unwrap_or_default()
}

pub(in crate::sasl) fn acceptor(config: &Config) -> Result<Acceptor, SecurityError> {
    const RULES: &str = "sasl.kerberos.principal.to.local.rules";
    let entry = entry(config)?;
    let (Some(path), Some(principal)) = (keytab(entry), entry.get("principal")) else {
        return Err(config.missing(Module::Kerberos, OPTIONS));
    };
    let own = credential(Some(principal), CredUsage::Accept).map_err(|error| {
        let cause = format!("cannot accept logins as {principal}: {error}");
        SecurityError::new(path, cause, format!("compare with `klist -k {path}`"))
    })?;
    let rules = config.settings.list(RULES).unwrap_or_else(|| vec!["DEFAULT"]);
    let rules = Rules::parse(rules, &default_realm())
        .map_err(|cause| config.settings.error(RULES, cause, "correct the rule"))?;
    let rules = Arc::new(rules);
    Ok(Arc::new(move || {
        let (mut context, rules) = (ServerCtx::new(Some(own.clone())), rules.clone());
        let mut offered = false;
        Box::new(move |message| accept(&mut context, &mut offered, &rules, message))
    }))
}

fn accept(
    context: &mut ServerCtx,
    offered: &mut bool,
    rules: &Rules,
    message: &[u8],
) -> Result<ServerStep, Refusal> {
    let refuse = |cause: &str| Refusal::invalid(Mechanism::Gssapi, cause);
    // The library's text can quote names from the client's ticket.
    let failed = |error: Error| refuse(&bounded(&error.to_string()).escape_debug().to_string());
    if !context.is_complete() {
        if let Some(token) = context.step(message, None).map_err(failed)? {
            return Ok(ServerStep::Challenge(token.to_vec()));
        }
        if !context.is_complete() {
            return Err(refuse("the Kerberos token is incomplete"));
        }
    }
    if !std::mem::replace(offered, true) {
        return Ok(ServerStep::Challenge(context.wrap(false, &NO_LAYER).map_err(failed)?.to_vec()));
    }
    let client = context.source_name().and_then(|name| display(&name)).map_err(failed)?;
    // As in Kafka, the authorization id that follows the choice is ignored.
    let choice = context.unwrap(message).map_err(|error| failed(error).of(&client))?;
    if choice.len() < NO_LAYER.len() || choice[0] != NO_LAYER[0] {
        return Err(refuse("the client asks for a SASL security layer").of(&client));
    }
    let name = rules.short_name(&client).map_err(|cause| refuse(cause).of(&client))?;
    Ok(ServerStep::Success { response: Vec::new(), login: Login::new(name) })
}

pub(in crate::sasl) fn initiator(config: &Config) -> Result<Initiator, SecurityError> {
    const SERVICE: &str = "sasl.kerberos.service.name";
    let entry = entry(config)?;
    if keytab(entry).is_none() && !entry.is_true("useTicketCache") {
        return Err(config.missing(Module::Kerberos, OPTIONS));
    }
    let service = match (entry.get("serviceName"), config.text(SERVICE)) {
        (Some(one), Some(other)) if one != other => {
            let cause = format!("{other:?} differs from the JAAS option serviceName={one:?}");
            return Err(config.settings.error(SERVICE, cause, "remove one of them"));
        }
        (Some(name), _) | (_, Some(name)) => name.to_owned(),
        (None, None) => {
            let next_step = "set it to the first part of the servers' principal, such as kafka";
            return Err(config.settings.error(SERVICE, "not set", next_step));
        }
    };
    for key in [
        "sasl.kerberos.kinit.cmd",
        "sasl.kerberos.min.time.before.relogin",
        "sasl.kerberos.ticket.renew.jitter",
        "sasl.kerberos.ticket.renew.window.factor",
    ] {
        if config.text(key).is_some() {
            config.warn(key, "has no effect; the Kerberos library renews tickets from the keytab");
        }
    }
    let principal = entry.get("principal").map(str::to_owned);
    Ok(Arc::new(move |host| {
        let (principal, target) = (principal.clone(), format!("{service}@{host}"));
        let mut client = Client { principal, target, context: None, chosen: false };
        Box::new(move |challenge| client.step(challenge))
    }))
}

struct Client {
    principal: Option<String>,
    target: String,
    context: Option<ClientCtx>,
    chosen: bool,
}

impl Client {
    fn step(&mut self, challenge: &[u8]) -> Result<ClientStep, LoginError> {
        if self.chosen {
            return Ok(ClientStep::Done);
        }
        match self.next_message(challenge) {
            Ok(Some(message)) => Ok(ClientStep::Send(message)),
            Ok(None) => Err(LoginError::new("the server requires a SASL security layer")),
            Err(error) => {
                let text = format!("Kerberos login to {} failed: {error}", self.target);
                let unreachable = error.minor.cast_signed() == KDC_UNREACHABLE;
                Err(if unreachable { LoginError::retriable(text) } else { LoginError::new(text) })
            }
        }
    }

    fn next_message(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let token = match &mut self.context {
            None => {
                // Getting a ticket reinitializes the process's cache, which others may be reading.
                static CACHE: Mutex<()> = Mutex::new(());
                let _guard = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
                let own = credential(self.principal.as_deref(), CredUsage::Initiate)?;
                let target = Name::new(self.target.as_bytes(), Some(GSS_NT_HOSTBASED_SERVICE))?;
                let flags = CtxFlags::GSS_C_MUTUAL_FLAG | CtxFlags::GSS_C_INTEG_FLAG;
                let context = ClientCtx::new(Some(own), target, flags, Some(GSS_MECH_KRB5));
                self.context.insert(context).step(None, None)?
            }
            Some(context) if !context.is_complete() => context.step(Some(challenge), None)?,
            Some(context) => {
                let offer = context.unwrap(challenge)?;
                if offer.len() != NO_LAYER.len() || offer[0] & NO_LAYER[0] == 0 {
                    return Ok(None);
                }
                self.chosen = true;
                Some(context.wrap(false, &NO_LAYER)?)
            }
        };
        Ok(Some(token.map(|token| token.to_vec()).unwrap_or_default()))
    }
}
