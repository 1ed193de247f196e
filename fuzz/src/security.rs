//! The parsers of TLS and SASL. The first byte selects one.

mod frames;
mod sasl;
mod tls;

/// Runs one input.
pub fn run(data: &[u8]) {
    match data {
        [0, rest @ ..] => tls::name(rest),
        [1, rest @ ..] => tls::rules(rest),
        [2, rest @ ..] => sasl::parsers(rest),
        [3, rest @ ..] => sasl::exchanges(rest),
        [4, rest @ ..] => frames::run(rest),
        _ => {}
    }
}
