use super::with;

const POOL: &str = "quorate.voters.pool=1@localhost:9093,2@b:1,3@c:1,4@d:1\nquorate.voters.count=3";

#[test]
fn an_invalid_pool_is_refused() {
    assert!(with(POOL.lines().next().unwrap()).unwrap_err().contains("needs quorate.voters.count"));
    for (line, problem) in [
        ("count=4", "count=4 is not an odd number"),
        ("count=1", "count=1 is not an odd number of at least 3"),
        ("count=5", "count=5 exceeds the size of the pool"),
        ("pool=1@a:1,2@b:1", "exceeds the size of the pool"),
        ("pool=1@a:1,2@b:1,2@c:1", "names node 2 twice"),
        ("pool=1@a:1,2@b:1,3@b:1", "gives node 3 the address of another"),
        ("pool=1,2,3", "is not ID@HOST:PORT"),
        ("zones=a,b", "is not a list of ID:ZONE"),
        ("zones=1:a,1:b", "names node 1 twice"),
        ("zones=1:a,2:b,3:c", "omits node 4"),
        ("zones=1:a,2:b,3:c,4:", "invalid zone name for node 4"),
        ("zones=9:a", "names node 9, which is not in the pool"),
        ("leader.zone=x", "zone=x is not the zone of any node"),
        ("count=3\ncontroller.quorum.voters=1@localhost:9093", "needs a dynamic quorum"),
    ] {
        let error = with(&format!("{POOL}\nquorate.voters.{line}")).expect_err(line);
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn a_pool_replaces_auto_join_and_extends_the_bootstrap_servers() {
    let config = with(&format!("{POOL}\ncontroller.quorum.auto.join.enable=true")).unwrap();
    assert!(!config.auto_join && config.voter_policy.is_some());
    assert_eq!((config.quorum_endpoints().len(), config.warnings.len()), (4, 2));
    assert!(with("quorate.voters.count=5").unwrap().warnings[0].contains("is ignored without"));
}

#[test]
fn an_invalid_count_causes_no_other_message() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let node = "process.roles=controller\nnode.id=1\nlisteners=C://localhost:9093\nlog.dirs=/data\n\
                controller.listener.names=C\ncontroller.quorum.bootstrap.servers=localhost:9093";
    std::fs::write(&file, format!("{node}\n{POOL}\nquorate.voters.replace.after.ms=300000"))
        .unwrap();
    let (config, errors) = crate::Config::check(file.path(), &[("quorate.voters.count", "4")]);
    assert_eq!((errors.len(), config.unwrap().warnings), (1, vec![]), "{errors:?}");
}
