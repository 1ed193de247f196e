//! What each fuzz target does with its bytes, and what must then hold.
//!
//! `cargo xtask fuzz` builds the binary with libFuzzer and the coverage that guides it. The inputs under
//! `corpus/TARGET` are data: a target may grow at its end, but the meaning of the bytes before stays.

#![forbid(unsafe_code)]

pub mod controller;
pub mod extensions;
pub mod files;
pub mod log;
pub mod replica;
pub mod rpc;
pub mod security;
mod source;
pub mod stores;
pub mod wire;

/// A function that checks one input.
pub type Target = fn(&[u8]);

/// Every target, with the name of its corpus.
pub const TARGETS: [(&str, Target); 9] = [
    ("controller", controller::run),
    ("extensions", extensions::run),
    ("files", files::run),
    ("log", log::run),
    ("replica", replica::run),
    ("rpc", rpc::run),
    ("security", security::run),
    ("stores", stores::run),
    ("wire", wire::run),
];

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    #[test]
    fn the_corpus_passes() {
        let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus");
        assert_eq!(fs::read_dir(&corpus).unwrap().count(), super::TARGETS.len());
        for (name, run) in super::TARGETS {
            let files = fs::read_dir(corpus.join(name)).unwrap().map(|entry| entry.unwrap().path());
            let mut files: Vec<_> = files.collect();
            assert!(!files.is_empty(), "{name} has no inputs");
            files.sort();
            for file in files {
                println!("{}", file.display());
                run(&fs::read(file).unwrap());
            }
        }
    }

    #[test]
    fn seeded_inputs_reach_every_guard_and_command() {
        super::replica::check_reach();
    }
}
