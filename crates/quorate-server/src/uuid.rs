//! Random ids in Kafka's format: 16 bytes, printed as 22 characters of URL-safe base64.

use quorate_core::DirectoryId;
use quorate_storage::meta_properties;

use crate::Error;

/// Generates an id that is not reserved. It contains no `-`, so it is never mistaken for a flag.
pub fn random() -> Result<DirectoryId, Error> {
    loop {
        let bytes = random_bytes()?;
        if let Some(id) = DirectoryId::from_bytes(bytes)
            && !meta_properties::is_reserved(&bytes)
            && !id.to_string().contains('-')
        {
            return Ok(id);
        }
    }
}

/// Returns random bytes from the operating system.
pub fn random_bytes<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    let mut filled = 0;
    while filled < N {
        filled +=
            rustix::rand::getrandom(&mut bytes[filled..], rustix::rand::GetRandomFlags::empty())
                .map_err(|error| {
                    Error::internal(format!("cannot get random bytes from the system: {error}"))
                })?;
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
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
