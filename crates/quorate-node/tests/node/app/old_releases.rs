//! Stores that older releases wrote. The READMEs in `testdata` list their writes.

use std::process::Command;

use quorate_node::app::{Replicated, SessionId};
use quorate_testkit::stdout_of;

use crate::app::{LONG, List, list, write};

#[tokio::test]
async fn a_store_of_db4b96c_keeps_its_state_and_sessions() {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../../testdata/db4b96c/typed/.");
    let dir = tempfile::tempdir().unwrap();
    stdout_of(Command::new("cp").args(["-R", stored]).arg(dir.path())).unwrap();
    let builder = Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG);
    let node = builder.start(List::default()).await.unwrap();
    // The first session is in the snapshot, and the second is in the log.
    for (session, sequence, reply) in [(4, 1, 2), (7, 2, 5)] {
        let retried = node.write_once(SessionId(session), sequence, "again".to_owned()).await;
        assert_eq!(retried.unwrap().reply, reply);
    }
    write(&node, "f").await;
    assert_eq!(list(&node).await, ["a", "b", "c", "d", "e", "f"]);

    crate::app::eventually(|| node.status().format == 2).await;
    node.snapshot().await.unwrap();
    node.shutdown().await.unwrap();
    let builder = Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG);
    let node = builder.start(List::default()).await.unwrap();
    assert_eq!(node.write_once(SessionId(7), 2, "again".to_owned()).await.unwrap().reply, 5);
    assert_eq!((list(&node).await.len(), node.status().format), (6, 2));
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_stores_of_1029f77a_keep_their_state_sessions_and_formats() {
    for format in [2, 3] {
        let stored = quorate_testkit::testdata(format!("1029f77a/typed-{format}/."));
        let dir = tempfile::tempdir().unwrap();
        stdout_of(Command::new("cp").arg("-R").arg(stored).arg(dir.path())).unwrap();
        let builder = Replicated::builder(dir.path()).listen("127.0.0.1:0").timeout(LONG);
        let node = builder.start(List::default()).await.unwrap();
        // The first session is in the snapshot, and the second is in the log.
        for (session, sequence, reply) in [(6, 1, 2), (9, 2, 5)] {
            let retried = node.write_once(SessionId(session), sequence, "again".to_owned()).await;
            assert_eq!(retried.unwrap().reply, reply);
        }
        write(&node, "f").await;
        assert_eq!(list(&node).await, ["a", "b", "c", "d", "e", "f"]);
        assert_eq!(node.status().format, format);
        node.shutdown().await.unwrap();
    }
}
