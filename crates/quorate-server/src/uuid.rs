//! Random ids in Kafka's format: 16 bytes, printed as 22 characters of URL-safe base64.

use quorate_core::DirectoryId;
use rustix::rand::{GetRandomFlags, getrandom};

use crate::Error;

/// Generates an id that is not reserved. It contains no `-`, so it is never mistaken for a flag.
pub fn random() -> Result<DirectoryId, Error> {
    quorate_node::raw::random_directory_id().map_err(unavailable)
}

/// Returns random bytes from the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        filled += getrandom(&mut bytes[filled..], GetRandomFlags::empty()).map_err(unavailable)?;
    }
    Ok(bytes)
}

fn unavailable(error: impl std::fmt::Display) -> Error {
    Error::internal(format!("cannot get random bytes from the system: {error}"))
}

#[cfg(test)]
mod tests {
    use quorate_storage::meta_properties;

    use super::*;

    #[test]
    fn a_random_uuid_reads_back_and_has_no_dash() {
        for _ in 0..1000 {
            let id = random().expect("random");
            let text = id.to_string();
            assert!(text.len() == 22 && !text.contains('-'), "{text}");
            assert_eq!(meta_properties::parse_uuid(&text).as_ref(), Some(id.as_bytes()));
        }
    }
}
