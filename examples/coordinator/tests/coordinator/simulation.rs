//! The store in the simulator. `xtask/planted/example-*.patch` are mistakes that it must find.

use coordinator::{Command, Store};
use quorate_node::app::Result;
use quorate_sim::app::Apps;

const KINDS: &[&str] = &["put", "swap", "put with a lease", "delete", "grant", "renew", "revoke"];

fn command(store: &Store, number: u64) -> Command {
    let [choice, key, lease, ..] = number.to_le_bytes();
    let key = format!("key {}", key % 4);
    let value = number.to_string();
    let revision = store.entries.get(&key).map_or(0, |entry| entry.revision);
    let lease = store.leases.keys().nth(usize::from(lease) % store.leases.len().max(1));
    let lease = lease.copied().unwrap_or(number);
    match choice % 8 {
        0 => Command::Put { key, value, expected: None, lease: None },
        1 => Command::Put { key, value, expected: Some(revision), lease: None },
        2 | 3 => Command::Put { key, value, expected: None, lease: Some(lease) },
        4 => Command::Delete { key },
        5 => Command::Grant { length_ms: 3000 },
        6 => Command::Renew { lease },
        _ => Command::Revoke { lease },
    }
}

fn kind(command: &Command) -> &'static str {
    match command {
        Command::Put { lease: Some(_), .. } => "put with a lease",
        Command::Put { expected: Some(1..), .. } => "swap",
        Command::Put { .. } => "put",
        Command::Delete { .. } => "delete",
        Command::Grant { .. } => "grant",
        Command::Renew { .. } => "renew",
        Command::Revoke { .. } => "revoke",
        Command::Announce { .. } => "announce",
    }
}

fn each_lease_has_one_timer(store: &Store) -> Result<()> {
    let expected = store.leases.iter().map(|(id, lease)| (lease.end, *id)).collect();
    if store.timers != expected {
        return Err(format!("the timers are {:?}, not {expected:?}", store.timers).into());
    }
    Ok(())
}

fn keys_and_leases_name_each_other(store: &Store) -> Result<()> {
    let of_keys = store.entries.iter().filter_map(|(key, entry)| Some((entry.lease?, key)));
    let mut of_keys: Vec<_> = of_keys.collect();
    of_keys.sort();
    let of_leases =
        store.leases.iter().flat_map(|(id, lease)| lease.keys.iter().map(|key| (*id, key)));
    let of_leases: Vec<_> = of_leases.collect();
    if of_keys != of_leases {
        return Err(format!("the keys say {of_keys:?}, but the leases {of_leases:?}").into());
    }
    Ok(())
}

#[test]
fn the_invariants_hold_under_simulated_faults() -> anyhow::Result<()> {
    let report = Apps::with_state(Store::default, command)
        .invariant(each_lease_has_one_timer)
        .invariant(keys_and_leases_name_each_other)
        .kinds(KINDS, kind, |reply| reply.is_ok())
        .check(0..4)?;

    // The generator sees stale states too.
    let swaps = report.commands["swap"];
    assert!(swaps.succeeded < swaps.applied, "{report:?}");
    Ok(())
}

#[test]
fn a_generator_that_ignores_the_state_is_reported() {
    let blind = Apps::new(Store::default, |number| command(&Store::default(), number));
    let error =
        blind.kinds(KINDS, kind, |reply| reply.is_ok()).check(0..2).unwrap_err().to_string();
    for untested in ["swap (0 of 0)", "put with a lease (0 of", "renew (0 of", "revoke (0 of"] {
        assert!(error.contains(untested), "{error}");
    }
    assert!(!error.contains("grant"), "{error}");
}

#[test]
fn the_store_follows_the_rules_of_an_app() -> Result<()> {
    let put = |expected| Command::Put { key: "a".into(), value: "1".into(), expected, lease: None };
    let commands = [put(Some(0)), put(Some(0)), put(Some(1)), Command::Grant { length_ms: 9000 }];
    let replies = quorate_node::testing::check(|_| Ok(Store::default()), commands)?;
    assert!(matches!(replies[..], [Ok(1), Err(_), Ok(2), Ok(_)]));
    Ok(())
}
