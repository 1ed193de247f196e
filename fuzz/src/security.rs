//! The parsers of TLS and SASL. The first byte selects one.

mod frames;
mod tls;

/// Runs one input.
pub fn run(data: &[u8]) {
    match data {
        [0, rest @ ..] => tls::name(rest),
        [1, rest @ ..] => tls::rules(rest),
        [4, rest @ ..] => frames::run(rest),
        _ => {}
    }
}
