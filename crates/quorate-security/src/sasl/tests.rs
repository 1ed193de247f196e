//! Complete exchanges between a client and a server, and the errors for bad settings.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::*;
use crate::{JvmOptions, SecurityError, Settings};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// A user with a name that needs escaping and a password that SASLprep would change.
const USER: &str = "a=2C,b";
const PASSWORD: &str = "so\u{ad}ft hunter2";

struct Users;

impl CredentialSource for Users {
    fn scram_credential(&self, mechanism: ScramMechanism, user: &str) -> Option<ScramCredential> {
        let salted = mechanism.salted_password(PASSWORD.as_bytes(), b"salt", 4096);
        (user == USER).then(|| ScramCredential::derive(mechanism, &salted, b"salt".into(), 4096))
    }

    fn delegation_token(&self, id: &str) -> Option<DelegationToken> {
        let hour = Duration::from_secs(3600);
        let expiry = match id {
            "token" => SystemTime::now() + hour,
            "expired" => SystemTime::now() - hour,
            _ => return None,
        };
        Some(DelegationToken::new("owner".to_owned(), expiry))
    }
}

/// The listener `C`. A key that starts with a dot gets the listener's and mechanism's prefix.
pub(super) fn server(
    mechanism: &str,
    pairs: &[(&str, &str)],
    options: &str,
) -> Result<ServerSasl, SecurityError> {
    let prefix = format!("listener.name.c.{}", mechanism.to_lowercase());
    let pairs = pairs.iter().map(|(key, value)| match key.starts_with('.') {
        true => (format!("{prefix}{key}"), *value),
        false => ((*key).to_owned(), *value),
    });
    let settings = Settings::new(pairs.chain([("sasl.enabled.mechanisms".to_owned(), mechanism)]));
    let users: Arc<dyn CredentialSource> = Arc::new(Users);
    ServerSasl::with_options(&settings, "C", &users, &JvmOptions::parse(options))
}

fn tool(mechanism: &str, jaas: &str) -> ClientSasl {
    let settings = Settings::new([("sasl.jaas.config", jaas)]);
    ClientSasl::with_options(&settings, mechanism, &JvmOptions::default()).expect("valid")
}

pub(super) fn log_in(client: &ClientSasl, server: &ServerSasl) -> Result<Login, Refusal> {
    let mut server = server.start(client.mechanism()).expect("enabled");
    let mut client = client.start("localhost");
    let mut challenge = Vec::new();
    loop {
        let step = client.step(&challenge);
        let Ok(ClientStep::Send(message)) = step else { panic!("{step:?}") };
        match server.step(&message) {
            ServerStep::Challenge(bytes) => challenge = bytes,
            ServerStep::Failure(refusal) => return Err(refusal),
            ServerStep::Success { response, login } => {
                assert!(matches!(client.step(&response), Ok(ClientStep::Done)));
                assert!(matches!(server.step(&message), ServerStep::Failure(_)));
                return Ok(login);
            }
        }
    }
}

#[test]
fn plain_accepts_only_a_listed_user_with_the_password() {
    let jaas = format!("{PLAIN} username=node password=own user_alice=\"hunter2\" user_none=\"\";");
    let server = server("PLAIN", &[(".sasl.jaas.config", &jaas)], "").expect("valid");
    assert!(server.start("SCRAM-SHA-256").is_none());
    let client = tool("PLAIN", &format!("{PLAIN} username=alice password=hunter2;"));
    assert_eq!(log_in(&client, &server), Ok(Login::new("alice")));
    assert!(!format!("{client:?} {:?}", client.start("").step(&[])).contains("hunter2"));

    let step = |message: &str| server.start("PLAIN").expect("enabled").step(message.as_bytes());
    assert!(matches!(step("alice\0alice\0hunter2"), ServerStep::Success { .. }));
    for (message, expected) in [
        ("\0alice\0hunter22", "Invalid username or password"),
        ("\0bob\0hunter2", "Invalid username or password"),
        ("\0node\0own", "Invalid username or password"),
        ("\0none\0", "password not specified"),
        ("\0\0hunter2", "username not specified"),
        ("admin\0alice\0hunter2", "authorization id that is different"),
        ("alice\0hunter2", "expected 3 tokens, got 2"),
        ("\0alice\0hunter2\0\0", "expected 3 tokens, got 4"),
    ] {
        let ServerStep::Failure(refusal) = step(message) else { panic!("{message:?} passed") };
        assert!(refusal.message().contains(expected), "{refusal:?}");
        assert!(!format!("{refusal:?}").contains("hunter2"), "{refusal:?}");
    }
}

#[test]
fn scram_checks_users_and_delegation_tokens() {
    use base64::Engine;
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let server = server(mechanism, &[("delegation.token.secret.key", "key")], "").expect("ok");
        let try_with = |user: &str, password: &str, by_token: bool| {
            let options = format!("username='{user}' password='{password}' tokenauth={by_token}");
            log_in(&tool(mechanism, &format!("{SCRAM} {options};")), &server)
        };
        let cause =
            |result: Result<Login, Refusal>| result.expect_err("refused").cause().to_owned();
        assert_eq!(try_with(USER, PASSWORD, false), Ok(Login::new(USER)));
        assert_eq!(cause(try_with(USER, "soft hunter2", false)), "wrong password");
        assert_eq!(cause(try_with("bob", PASSWORD, false)), "unknown user");

        let hmac = |id: &str| {
            let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA512, b"key");
            let mac = aws_lc_rs::hmac::sign(&key, id.as_bytes());
            base64::engine::general_purpose::STANDARD.encode(mac)
        };
        let login = try_with("token", &hmac("token"), true).expect("valid");
        assert!(login.by_delegation_token() && login.expires().is_some());
        assert_eq!(login.principal(), "owner");
        assert_eq!(cause(try_with("token", &hmac("token"), false)), "unknown user");
        assert_eq!(cause(try_with("token", &hmac("other"), true)), "wrong password");
        assert_eq!(cause(try_with(USER, PASSWORD, true)), "unknown delegation token");
        assert!(cause(try_with("expired", &hmac("expired"), true)).contains("expired"));
    }
}

#[test]
fn a_recorded_scram_login_cannot_be_replayed() {
    let server = server("SCRAM-SHA-256", &[], "").expect("valid");
    let client =
        tool("SCRAM-SHA-256", &format!("{SCRAM} username='{USER}' password='{PASSWORD}';"));
    let mut client = client.start("");
    let mut exchanges = [(); 2].map(|()| server.start("SCRAM-SHA-256").expect("enabled"));
    let Ok(ClientStep::Send(first)) = client.step(&[]) else { panic!() };
    let ServerStep::Challenge(challenge) = exchanges[0].step(&first) else { panic!() };
    let Ok(ClientStep::Send(last)) = client.step(&challenge) else { panic!() };
    assert!(matches!(exchanges[0].step(&last), ServerStep::Success { .. }));
    assert!(matches!(exchanges[1].step(&first), ServerStep::Challenge(_)));
    assert!(matches!(exchanges[1].step(&last), ServerStep::Failure(_)));
}

#[test]
fn a_jaas_file_has_sections_for_listeners_servers_and_tools() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("jaas.conf");
    let text = format!(
        "Client {{ org.example.Unused required; }};
         KafkaServer {{ {PLAIN} username=general password=p user_general=p; }};
         c.KafkaServer {{
             {SCRAM} username=other password=other;
             {PLAIN} username=node password=\"${{secret}}\" user_node=expanded user_tool=t;
         }};
         KafkaClient {{ {PLAIN} username=tool password=t; }};"
    );
    std::fs::write(&path, text).expect("written");
    let file = format!("-Xmx1g -Djava.security.auth.login.config={}", path.display());
    let options = format!("{file} -Dsecret=expanded");
    let listener = server("PLAIN", &[], &options).expect("valid");
    let principal = |settings: Settings| {
        let client = ClientSasl::with_options(&settings, "PLAIN", &JvmOptions::parse(&options));
        log_in(&client.expect("valid"), &listener).map(|login| login.principal)
    };
    assert_eq!(principal(Settings::default().for_listener("C")).as_deref(), Ok("node"));
    assert_eq!(principal(Settings::default()).as_deref(), Ok("tool"));
    let refusal = principal(Settings::default().for_listener("D")).expect_err("not in c's section");
    assert_eq!(refusal.user(), Some("general"));
    let error = server("PLAIN", &[], &file).expect_err("no property").to_string();
    assert!(error.contains("section c.KafkaServer") && error.contains("\"password\""), "{error}");
}

#[test]
fn bad_settings_name_the_key_and_no_secret() {
    let good = format!("{PLAIN} user_a=hunter2;");
    let jaas = ".sasl.jaas.config";
    for (mechanism, pairs, expected) in [
        ("plain", vec![], "unknown SASL mechanism \"plain\""),
        ("PLAIN", vec![("sasl.jaas.config", good.as_str())], "c.plain.sasl.jaas.config: PLAIN has"),
        ("PLAIN", vec![(jaas, "org.example.Ldap required p=hunter2;")], "\"org.example.Ldap\""),
        ("PLAIN", vec![(jaas, "M required p=hunter2")], "c.plain.sasl.jaas.config: invalid JAAS"),
        ("PLAIN", vec![(jaas, "M required p=a; hunter2 optional;")], "2 login modules"),
        (
            "PLAIN",
            vec![(jaas, &good), (".sasl.server.callback.handler.class", "org.example.Handler")],
            "cannot load the Java class \"org.example.Handler\"",
        ),
        #[cfg(not(feature = "gssapi"))]
        ("GSSAPI", vec![], "--features gssapi"),
    ] {
        let error = server(mechanism, &pairs, "").expect_err(expected).to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
    }
}

#[test]
fn settings_without_effect_are_reported() {
    let jaas = format!("{PLAIN} user_a=hunter2 pasword=hunter2;");
    let pairs = [(".sasl.jaas.config", jaas.as_str()), ("sasl.login.class", "org.example.Login")];
    assert_eq!(
        server("PLAIN", &pairs, "").expect("valid").warnings(),
        [
            "sasl.login.class: ignored, as in Kafka; write it as \
             listener.name.c.plain.sasl.login.class",
            "listener.name.c.plain.sasl.jaas.config: the JAAS option \"pasword\" has no effect",
        ]
    );
}
