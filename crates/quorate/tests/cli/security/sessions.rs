//! SASL sessions, credentials from the metadata, and connections that never authenticate.

use std::io::{Read, Write};
use std::time::{Duration, Instant, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use quorate_admin::ErrorKind;
use quorate_core::message::code::*;
use quorate_wire::message::*;

use super::raw::{Raw, tcp};
use super::{ADMIN_PASSWORD, SCRAM_PASSWORD, Secured, TOKEN_KEY, connect, login};
use crate::support::{quorate, text, wait_until};

fn admin_token() -> String {
    format!("\0admin\0{ADMIN_PASSWORD}")
}

fn is_served(client: &mut Raw) -> bool {
    client.call(&DescribeReplicaRequest::default()).is_some_and(|view| view.error_code == 0)
}

#[test]
fn a_session_ends_unless_the_same_principal_renews_it() {
    let lifetime = "listener.name.login.plain.connections.max.reauth.ms=3000";
    let node = Secured::start(lifetime, &["--log", "debug"]);
    let [mut idle, mut changing] = [(); 2].map(|()| Raw::plain(&node.sasl_plaintext));
    assert_eq!(idle.log_in("PLAIN", &admin_token()).session_lifetime_ms, 3000);
    assert_eq!(changing.log_in("PLAIN", "\0guest\0guest").error_code, 0);
    let message = changing.log_in("PLAIN", &admin_token()).error_message.unwrap();
    assert!(message.ends_with("re-authentication from User.guest: User.admin"), "{message}");
    assert!(!is_served(&mut changing));

    let admin = login("PLAIN", "admin", ADMIN_PASSWORD, "");
    let mut renewing = connect(&node.sasl_plaintext, &admin).unwrap();
    for _ in 0..2 {
        // An earlier request could be sent before the renewal is due, and arrive after the expiry.
        std::thread::sleep(Duration::from_millis(3000));
        assert_eq!(renewing.describe_replica().unwrap().error_code, 0);
    }
    wait_until("two renewals", || node.home.log().matches("is_renewal=true").count() >= 2);
    assert!(!is_served(&mut idle));
}

#[test]
fn a_session_ends_when_its_token_expires() {
    let node = Secured::start("", &[]);
    let expiry = UNIX_EPOCH.elapsed().unwrap().as_secs_f64() + 5.0;
    let [header, claims] = [r#"{"alg":"none"}"#, &format!(r#"{{"sub":"admin","exp":{expiry}}}"#)]
        .map(|json| URL_SAFE_NO_PAD.encode(json));
    let mut client = Raw::plain(&node.sasl_plaintext);
    let response =
        client.log_in("OAUTHBEARER", &format!("n,,\x01auth=Bearer {header}.{claims}.\x01\x01"));
    assert!((1..=5000).contains(&response.session_lifetime_ms), "{response:?}");
    wait_until("the session has ended", || !is_served(&mut client));
    node.home.wait_for("the SASL session of User:admin has expired");
}

#[test]
fn the_sasl_apis_behave_as_in_kafka() {
    let node = Secured::start("connection.failed.authentication.delay.ms=200", &["--log", "debug"]);
    let plain = SaslHandshakeRequest { mechanism: "PLAIN".into(), ..Default::default() };
    // After version 0, tokens are bare frames.
    let mut old = Raw::plain(&node.sasl_plaintext);
    assert_eq!(old.call_at(0, &plain).unwrap().mechanisms.len(), 3);
    assert_eq!(old.exchange(admin_token().as_bytes()).unwrap(), "");
    assert!(is_served(&mut old));
    // A session without a lifetime cannot be renewed, and other listeners have no SASL.
    for mut client in [old, Raw::plain(&node.plaintext)] {
        assert_eq!(client.call(&plain).unwrap().error_code, ILLEGAL_SASL_STATE);
    }
    let started = Instant::now();
    assert_eq!(
        Raw::plain(&node.sasl_plaintext).log_in("PLAIN", "\0admin\0x").error_code,
        SASL_AUTHENTICATION_FAILED
    );
    assert!(started.elapsed() >= Duration::from_millis(200));

    let versions = ApiVersionsRequest::default();
    let mut repeating = Raw::plain(&node.sasl_plaintext);
    assert!(repeating.call_at(0, &versions).is_some() && repeating.call_at(0, &versions).is_none());
    // The size alone ends the connection.
    let mut large = tcp(&node.sasl_plaintext);
    large.write_all(&5000u32.to_be_bytes()).unwrap();
    assert_eq!(large.read_to_end(&mut Vec::new()).unwrap(), 0);
    node.home.wait_for("a frame of 5000 bytes is larger than 4096");
}

#[test]
fn scram_users_and_tokens_follow_the_metadata_and_no_secret_is_logged() {
    let mut node = Secured::start("", &["--log", "trace"]);
    let scram = |user: &str, password: &str, options| {
        node.over_tls(login("SCRAM-SHA-256", user, password, options))
    };
    let carol = scram("carol", SCRAM_PASSWORD, "");
    let is_denied =
        |client| connect(&node.sasl_ssl, client).is_err_and(|e| e.kind() == ErrorKind::Denied);
    let mut connection = connect(&node.sasl_ssl, &carol).unwrap();
    let create = CreateDelegationTokenRequest {
        owner_principal_type: None,
        owner_principal_name: None,
        max_lifetime_ms: -1,
        ..Default::default()
    };
    let token = connection.send(&create).unwrap();
    assert_eq!((token.error_code, token.principal_name.as_str()), (0, "carol"));

    // A token has its owner's permissions, but cannot create another token.
    let hmac = STANDARD.encode(&token.hmac);
    let bearer = scram(&token.token_id, &hmac, "tokenauth=\"true\"");
    let mut delegated = connect(&node.sasl_ssl, &bearer).unwrap();
    assert_eq!(delegated.describe_replica().unwrap().error_code, 0);
    assert_eq!(delegated.send(&create).unwrap().error_code, DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
    let expire = ExpireDelegationTokenRequest {
        hmac: token.hmac,
        expiry_time_period_ms: 0,
        ..Default::default()
    };
    assert_eq!(connection.send(&expire).unwrap().error_code, 0);
    wait_until("the token has expired", || is_denied(&bearer));

    let deletion =
        ScramCredentialDeletion { name: "carol".into(), mechanism: 1, ..Default::default() };
    let delete =
        AlterUserScramCredentialsRequest { deletions: vec![deletion], ..Default::default() };
    assert_eq!(connection.send(&delete).unwrap().results[0].error_code, 0);
    assert!(is_denied(&carol));

    const WRONG: &str = "wrong-e3b19f60";
    let mut printed = String::new();
    for password in [ADMIN_PASSWORD, WRONG] {
        let client = node.over_tls(login("PLAIN", "admin", password, ""));
        let output = node.command(&["snapshot", "create"], &node.sasl_ssl, &client);
        assert_eq!(output.status.success(), password != WRONG, "{output:?}");
        printed += &format!("{output:?}");
    }
    // A token in the place of a request.
    assert_eq!(Raw::plain(&node.sasl_plaintext).exchange(admin_token().as_bytes()), None);
    Raw::plain(&node.sasl_plaintext)
        .log_in("OAUTHBEARER", &format!("n,,\x01auth=Bearer {WRONG}\x01\x01"));
    printed += &text(&quorate(["config", "check", "--all", &node.home.config()]).stdout);
    node.home.stop();
    printed += &node.home.log();
    assert!(printed.contains("DEBUG quorate_network") && printed.contains("sasl.jaas.config"));
    let key = std::fs::read_to_string(node.dir.path().join("node.keystore.pem")).unwrap();
    let key = key.lines().nth(2).unwrap();
    for secret in [ADMIN_PASSWORD, SCRAM_PASSWORD, TOKEN_KEY, WRONG, &hmac, key] {
        let decimal = format!("{:?}", secret.as_bytes());
        let hex: String = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
        for form in [secret, decimal.trim_matches(['[', ']']), &hex, &STANDARD.encode(secret)] {
            assert!(!printed.contains(form), "{secret} appears as {form}");
        }
    }
}

#[test]
fn stalled_handshakes_displace_each_other_and_no_authenticated_client() {
    let node = Secured::start("max.connections=20", &[]);
    let admin = node.certificate("node");
    let mut established = connect(&node.ssl, &admin).unwrap();
    let mut stalled: Vec<_> = (0..200).map(|_| tcp(&node.ssl)).collect();
    let mut fresh = connect(&node.ssl, &admin).unwrap();
    for connection in [&mut established, &mut fresh] {
        assert_eq!(connection.describe_replica().unwrap().error_code, 0);
    }
    assert_eq!(stalled[0].read_to_end(&mut Vec::new()).unwrap(), 0);
    node.home.wait_for("too many unfinished handshakes");
}
