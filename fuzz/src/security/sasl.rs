//! JAAS, Kerberos rules, and the messages that a client can send before it has logged in.

use std::sync::{Arc, LazyLock};

use quorate_security::Settings;
use quorate_security::sasl::{
    CredentialSource, ScramCredential, ScramMechanism, ServerSasl, ServerStep, fuzz_parsers,
};

const PACKAGE: &str = "org.apache.kafka.common.security";
const PASSWORD: &str = "secret";

pub(super) fn parsers(data: &[u8]) {
    fuzz_parsers(&String::from_utf8_lossy(data));
}

/// Knows every user, with keys that no password leads to.
struct Everyone;

impl CredentialSource for Everyone {
    fn scram_credential(&self, _: ScramMechanism, _: &str) -> Option<ScramCredential> {
        Some(ScramCredential::new(vec![1; 8], vec![2; 32], vec![3; 32], 4096))
    }
}

fn server(listener: &str) -> ServerSasl {
    let jwks = concat!("file:", env!("CARGO_MANIFEST_DIR"), "/../testdata/sasl/rsa-tokens.json");
    let jaas = |mechanism| format!("listener.name.{listener}.{mechanism}.sasl.jaas.config");
    let (plain, oauth) = (jaas("plain"), jaas("oauthbearer"));
    let settings = Settings::new([
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER".to_owned()),
        (plain.as_str(), format!("{PACKAGE}.plain.PlainLoginModule required user_a={PASSWORD};")),
        (oauth.as_str(), format!("{PACKAGE}.oauthbearer.OAuthBearerLoginModule required;")),
        (
            "listener.name.signed.oauthbearer.sasl.server.callback.handler.class",
            format!("{PACKAGE}.oauthbearer.OAuthBearerValidatorCallbackHandler"),
        ),
        ("listener.name.signed.sasl.oauthbearer.jwks.endpoint.url", jwks.to_owned()),
        ("sasl.oauthbearer.allow.unverified.issuer", "true".to_owned()),
    ]);
    ServerSasl::new(&settings, listener, Arc::new(Everyone)).expect("valid settings")
}

/// Sends the messages, which 0xff separates, to every mechanism. No input has a signature or a
/// SCRAM proof, so only PLAIN's password and an unsigned token can succeed.
pub(super) fn exchanges(data: &[u8]) {
    static SERVERS: LazyLock<[ServerSasl; 2]> = LazyLock::new(|| ["signed", "open"].map(server));
    let [signed, open] = &*SERVERS;
    let has_password = data.windows(PASSWORD.len()).any(|bytes| bytes == PASSWORD.as_bytes());
    for (server, mechanism, may_succeed) in [
        (signed, "PLAIN", has_password),
        (signed, "SCRAM-SHA-256", false),
        (signed, "OAUTHBEARER", false),
        (open, "OAUTHBEARER", true),
    ] {
        let mut exchange = server.start(mechanism).expect("enabled");
        let mut nonce = Vec::new();
        for message in data.split(|byte| *byte == 0xff) {
            // 0xfe stands for the server's SCRAM nonce, which is random.
            let parts: Vec<&[u8]> = message.splitn(2, |byte| *byte == 0xfe).collect();
            match exchange.step(&parts.join(&nonce[..])) {
                ServerStep::Challenge(bytes) => {
                    nonce = bytes.into_iter().take_while(|byte| *byte != b',').collect();
                }
                ServerStep::Success { .. } => assert!(may_succeed, "{mechanism} accepted it"),
                ServerStep::Failure(_) => break,
            }
        }
    }
}
