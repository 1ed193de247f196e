//! The identity of an inbound connection, and the settings that establish it.

use std::net::SocketAddr;

use quorate_rpc::service::Principal;

use crate::SecurityProtocol;

/// The security protocol, certificates and accounts of a listener. The default is PLAINTEXT. Cheap
/// to clone.
///
/// The constructor for the other protocols needs the cargo feature `security`.
#[derive(Clone, Debug, Default)]
pub struct ListenerSecurity {
    pub(crate) protocol: SecurityProtocol,
    #[cfg(feature = "security")]
    pub(crate) inbound: Option<std::sync::Arc<crate::security::Inbound>>,
}

impl ListenerSecurity {
    /// The security protocol of the listener.
    pub fn protocol(&self) -> SecurityProtocol {
        self.protocol
    }

    /// The warnings and errors about revocation lists that still apply.
    pub fn revocation_problems(&self) -> Vec<String> {
        #[cfg(feature = "security")]
        if let Some(report) = self.revocation_report() {
            return report.problems.iter().map(ToString::to_string).collect();
        }
        Vec::new()
    }

    /// The time until a certificate expires, if its renewal is overdue.
    pub fn certificate_time_left(&self) -> Option<std::time::Duration> {
        #[cfg(feature = "security")]
        return crate::Expiry::most_urgent(&self.expiries(), std::time::SystemTime::now());
        #[cfg(not(feature = "security"))]
        None
    }
}

/// The client of an inbound connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) peer: SocketAddr,
    pub(crate) principal: Principal,
    pub(crate) is_token_authenticated: bool,
    /// Present if the SASL login expires.
    #[cfg(feature = "security")]
    pub(crate) session: Option<crate::security::Session>,
}

impl Caller {
    pub(crate) fn anonymous(peer: SocketAddr) -> Caller {
        Caller {
            peer,
            principal: Principal::anonymous(),
            is_token_authenticated: false,
            #[cfg(feature = "security")]
            session: None,
        }
    }
}
