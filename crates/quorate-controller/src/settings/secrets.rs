//! The one rule for the config values that no log line, error, report or dump may show.
//!
//! As in Kafka, an output also hides the value of a key that it does not know, which can be the
//! password of a plug-in.

/// The lists of `ID@ADDRESS`, whose addresses can start with a listener's name and `://`.
const VOTER_LISTS: [&str; 2] = ["controller.quorum.voters", "quorate.voters.pool"];

/// Returns whether this value of `key` must not be printed.
pub fn is_secret(key: &str, value: &str) -> bool {
    is_secret_key(key) || is_url_with_login(key, value) || has_absorbed_secret(value)
}

/// Returns whether every value of the key is secret.
///
/// This covers Kafka's keys of type `password` under any prefix, and similar names.
pub fn is_secret_key(key: &str) -> bool {
    const WORDS: [&str; 8] = [
        "password",
        "passphrase",
        "secret",
        "jaas",
        "keystore.key",
        "master.key",
        "certificate",
        "credential",
    ];
    let key = key.to_ascii_lowercase();
    WORDS.iter().any(|word| key.contains(word))
}

/// A URL can have a password before its host, or a token in its query.
fn is_url_with_login(key: &str, value: &str) -> bool {
    let is_url = key.ends_with(".url") || value.contains("://");
    is_url && value.contains(['@', '?']) && !VOTER_LISTS.contains(&key)
}

/// After a stray backslash, the next line of a properties file is part of the value.
fn has_absorbed_secret(value: &str) -> bool {
    has_secret_assignment(value) || has_secret_key_with_other_separator(value)
}

/// A properties file also separates a key from its value by a colon or a space. Host names and
/// paths have these too, so only a word that ends like one of Kafka's secret keys counts.
fn has_secret_key_with_other_separator(value: &str) -> bool {
    const ENDINGS: [&str; 8] = [
        ".password",
        ".passphrase",
        ".secret",
        ".jaas.config",
        ".keystore.key",
        ".master.key",
        ".secret.key",
        ".credentials",
    ];
    let value = value.to_ascii_lowercase();
    value.match_indices([':', ' ', '\t']).any(|(at, separator)| {
        let (key, rest) = (&value[..at], &value[at + 1..]);
        let next_word = rest.split(',').next().unwrap_or(rest);
        let is_address =
            separator == ":" && key.ends_with(".secret") && next_word.parse::<u16>().is_ok();
        !is_address && ENDINGS.iter().any(|ending| key.ends_with(ending))
    })
}

fn has_secret_assignment(value: &str) -> bool {
    let Some((assignments, _)) = value.rsplit_once('=') else { return false };
    // A key is the word before an `=`, or a word with a dot, as in `ssl.key.password: a=`. Other
    // words can be harmless, as in `OU=Secret Ops,O=x`.
    assignments.split('=').any(|text| {
        let mut words = text.trim_end().rsplit([' ', '\t', ',', '/']);
        let is_last_secret = words.next().is_some_and(is_secret_key);
        is_last_secret || words.any(|word| word.contains('.') && is_secret_key(word))
    })
}

#[cfg(test)]
mod tests {
    use super::is_secret;

    #[test]
    fn only_a_key_inside_a_value_makes_that_value_secret() {
        for value in ["TLSv1.3,ssl.key.password=a", "a ssl.key.password = b=c", "x=1 my.secret=2"] {
            assert!(is_secret("ssl.enabled.protocols", value), "{value}");
        }
        for value in ["a ssl.key.password: b=", "a ssl.key.password b=c"] {
            assert!(is_secret("ssl.enabled.protocols", value), "{value}");
        }
        for value in [
            "TLSv1.3ssl.key.password: hunter2",
            "/data/kraftssl.keystore.password 1234",
            "a,ssl.key.password:1234",
            "xdelegation.token.secret.key\tabc",
        ] {
            assert!(is_secret("ssl.enabled.protocols", value), "{value}");
        }
        for value in
            ["certificates.corp:9093", "C://vault.secret:9093,B://b:9092", "/my.secrets/a b"]
        {
            assert!(!is_secret("listeners", value), "{value}");
        }
        for value in ["User:OU=Secret Ops,O=x", "User:CN=certificate-manager,O=x", "/secrets/a=b"] {
            assert!(!is_secret("super.users", value), "{value}");
        }
    }
}
