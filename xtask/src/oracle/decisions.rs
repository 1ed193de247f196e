//! `cargo xtask oracle --decisions`: compares the two authorizers' logs for a scripted series of
//! allowed and denied requests.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use quorate_testkit::{TIMEOUT, matching_lines, wait_for};
use quorate_wire::message::ApiKey::{self, *};
use serde_json::{Value, json};

use super::call::{APIS, Call, Client};
use super::generate::{FORWARDED, Generator, corrupts_java};
use super::pair::{Configuration, Pair};
use super::{NEWEST, View};

pub(super) const LOGGER: &str = "kafka.authorizer.logger";

/// The direct client is no super user. It may do anything while there is no ACL.
pub(super) const PROPERTIES: &str = "super.users=User:admin\nallow.everyone.if.no.acl.found=true\n";

/// The names of the topics whose decisions enclose those of a compared request.
pub(super) const BEGIN: &str = "decisions.begin";
pub(super) const END: &str = "decisions.end";

const ALL: i64 = 2;
const ALTER: i64 = 7;
const CLUSTER_ACTION: i64 = 9;
const ALTER_CONFIGS: i64 = 11;
const CLUSTER: i64 = 4;
/// Topic, group, cluster and user.
const RESOURCES: [i64; 4] = [2, 3, CLUSTER, 7];

/// Level, outcome, principal, address, API, operation and resource.
type Decision = [String; 7];

pub(super) fn run(binary: &Path, dir: &Path, seed: u64) -> Result<String> {
    let mut pair = Pair::start(binary, dir, Configuration::Secured, true)?;
    pair.upgrade(NEWEST)?;
    let mut calls = Vec::new();
    // Alice holds one operation, on the cluster or on everything else. The broker may do anything.
    let alice = (ALL..=13).flat_map(|operation| [(operation, true), (operation, false)]);
    let forwarded = alice.map(|(operation, on_cluster)| {
        let resources = RESOURCES.into_iter().filter(|kind| (*kind == CLUSTER) == on_cluster);
        let own = resources.map(|kind| acl("alice", kind, operation));
        (own.chain(RESOURCES.map(|kind| acl("ANONYMOUS", kind, ALL))).collect(), None)
    });
    // The direct client keeps what this check needs, and one way to delete the ACLs.
    let direct = [ALTER, CLUSTER_ACTION].map(|operation| {
        let own = [ALTER_CONFIGS, operation].map(|it| acl("ANONYMOUS", CLUSTER, it));
        (own.into_iter().chain([acl("alice", 2, ALL)]).collect::<Vec<_>>(), Some(operation))
    });
    for (seed, (acls, direct)) in (seed..).zip(forwarded.chain(direct)) {
        pair.reset()?;
        let generator = Generator::new(seed, pair.configuration, NEWEST);
        let mut has_diverged = false;
        let mut send = |pair: &mut Pair, call: Call| {
            let call = call.trimmed()?;
            if !corrupts_java(&call, &pair.java.state) {
                let verdict = pair.compare(&call)?;
                // After a deliberate difference in the metadata, only the decisions are comparable.
                if let Some(failure) = verdict.failure.filter(|_| !has_diverged) {
                    bail!("{call}: {}", failure.details);
                }
                has_diverged |= verdict.has_diverged;
                calls.push(call);
            }
            Ok(())
        };
        let opening = generator.opening().into_iter().filter(|call| call.api != CreateAcls);
        for call in opening.chain([Call::new(CreateAcls, json!({"creations": acls}))]) {
            send(&mut pair, call)?;
        }
        let for_alice = FORWARDED.iter().chain(&[CreateDelegationToken]).map(|api| (*api, true));
        let own = APIS.iter().filter(|_| direct.is_some()).map(|api| (*api, false));
        for (api, is_forwarded) in for_alice.chain(own) {
            let mut call = generator.request(api, &pair.java.state);
            call.client = is_forwarded
                .then(|| Client { address: vec![127, 0, 0, 2], ..Client::new("alice") });
            if let Some(body) = fixed_body(api) {
                call = Call { client: call.client, ..Call::new(api, body) };
            }
            send(&mut pair, call)?;
        }
        let client = (direct != Some(ALTER)).then(|| Client::new("admin"));
        send(&mut pair, Call { client, ..Call::new(DeleteAcls, filters(None)) })?;
    }
    let java = read(&pair.java.log()?, calls.len(), parse_java)?;
    let quorate = read(&pair.quorate.log()?, calls.len(), parse_quorate)?;
    let mut differences = 0;
    for (call, (java, quorate)) in calls.iter().zip(java.iter().zip(&quorate)) {
        if java != quorate {
            differences += 1;
            println!("DIFFERENCE {call}\n  Java:    {java:?}\n  Quorate: {quorate:?}");
        }
    }
    ensure!(differences == 0, "{differences} of {} requests have other decisions", calls.len());
    summarize(calls.len(), &java.concat())
}

fn acl(user: &str, kind: i64, operation: i64) -> Value {
    json!({
        "resourceType": kind, "resourceName": if kind == CLUSTER { "kafka-cluster" } else { "*" },
        "resourcePatternType": 3, "principal": format!("User:{user}"), "host": "*",
        "operation": operation, "permissionType": 3,
    })
}

fn filters(principal: Option<&str>) -> Value {
    json!({"filters": [{
        "resourceTypeFilter": 1, "resourceNameFilter": null, "patternTypeFilter": 1,
        "principalFilter": principal, "hostFilter": null, "operation": 1, "permissionType": 1,
    }]})
}

/// Returns a fixed body where a random one could change the script's permissions, or miss a decision.
fn fixed_body(api: ApiKey) -> Option<Value> {
    match api {
        CreateAcls => Some(json!({"creations": [acl("bob", CLUSTER, ALL)]})),
        DeleteAcls => Some(filters(Some("User:bob"))),
        CreateDelegationToken => Some(json!({
            "ownerPrincipalType": "User", "ownerPrincipalName": "bob", "renewers": [],
            "maxLifetimeMs": -1,
        })),
        DescribeConfigs => Some(json!({
            "resources": [
                {"resourceType": 2, "resourceName": "t0", "configurationKeys": ["flush.ms"]},
                {"resourceType": 16, "resourceName": "m", "configurationKeys": ["metrics"]},
            ],
            "includeSynonyms": false, "includeDocumentation": false,
        })),
        _ => None,
    }
}

/// Returns the sorted decisions of each request.
fn read(
    log: &Path,
    requests: usize,
    parse: fn(&str) -> Option<Decision>,
) -> Result<Vec<Vec<Decision>>> {
    wait_for("the last decision", TIMEOUT, || {
        let (mut all, mut current) = (Vec::new(), None::<Vec<Decision>>);
        for line in matching_lines(log, |line| line.contains(LOGGER) && line.contains("peration"))?
        {
            let decision = parse(&line).with_context(|| format!("cannot parse {line}"))?;
            match decision[6].strip_prefix("Topic:") {
                Some(BEGIN) => current = Some(Vec::new()),
                Some(END) => all.extend(current.take()),
                _ => current.iter_mut().for_each(|current| current.push(decision.clone())),
            }
        }
        all.iter_mut().for_each(|decisions| decisions.sort());
        Ok((all.len() == requests).then_some(all))
    })
}

fn parse_java(line: &str) -> Option<Decision> {
    let between = |start: &str, end: &str| Some(line.split_once(start)?.1.split_once(end)?.0);
    let level = line.split_once(&format!(" {LOGGER}"))?.0.rsplit(' ').next()?;
    let address: IpAddr = between(" from host = ", " ")?.parse().ok()?;
    Some([
        level.to_owned(),
        between(" is ", " ")?.to_lowercase(),
        between("Principal = ", " is ")?.to_owned(),
        address.to_string(),
        between(" for request = ", " ")?.to_owned(),
        between(" operation = ", " ")?.to_owned(),
        between(" on resource = ", " for request = ")?.replacen(":LITERAL:", ":", 1),
    ])
}

fn parse_quorate(line: &str) -> Option<Decision> {
    let line: Value = serde_json::from_str(line).ok()?;
    let fields = ["level", "message", "principal", "address", "api", "operation", "resource"];
    Some(fields.map(|field| line[field].text().to_owned()))
}

/// Requires that each API with a decision was both allowed and denied, and each level was used.
fn summarize(requests: usize, decisions: &[Decision]) -> Result<String> {
    let apis = |outcome: &str| -> BTreeSet<_> {
        decisions.iter().filter(|it| it[1] == outcome).map(|it| &it[4]).collect()
    };
    let (allowed, denied) = (apis("allowed"), apis("denied"));
    let one_sided: Vec<_> = allowed.symmetric_difference(&denied).collect();
    ensure!(one_sided.is_empty(), "only allowed or only denied: {one_sided:?}");
    let [info, debug, trace] = ["INFO", "DEBUG", "TRACE"]
        .map(|level| decisions.iter().filter(|it| it[0] == level).count());
    ensure!(info > 0 && debug > 0 && trace > 0, "a level has no decision");
    Ok(format!(
        "{} equal decisions ({info} INFO, {debug} DEBUG, {trace} TRACE) for {requests} requests; {} APIs \
         were both allowed and denied",
        decisions.len(),
        allowed.len()
    ))
}
