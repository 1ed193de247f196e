//! The task that runs only while its node leads.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};

use quorate_node::app::{Epoch, Stopped};
use tokio::time::timeout;

use crate::app::{LONG, cluster, eventually, write};

/// The epoch of each running task, and the commands that its node had applied at its start.
type Running = Arc<Mutex<BTreeMap<i32, (Epoch, usize)>>>;

struct Registration(Running, i32);

impl Drop for Registration {
    fn drop(&mut self) {
        self.0.lock().unwrap().remove(&self.1);
    }
}

#[tokio::test]
async fn the_task_follows_the_leadership_and_ends_with_the_node() {
    let cluster = cluster(3).await;
    let running = Running::default();
    let mut tasks = BTreeMap::new();
    for id in cluster.ids() {
        let (node, running) = (cluster.node(id), running.clone());
        let lead = async move {
            let task = |epoch| {
                let applied = node.read_local(|list| list.0.len()).unwrap();
                running.lock().unwrap().insert(id, (epoch, applied));
                let registration = Registration(running.clone(), id);
                async move { (pending::<()>().await, drop(registration)).0 }
            };
            node.while_leading(task).await
        };
        tasks.insert(id, tokio::spawn(lead));
    }
    let only_task = || {
        let running = running.lock().unwrap();
        let (id, (epoch, applied)) = running.first_key_value().filter(|_| running.len() == 1)?;
        let status = cluster.node(*id).status();
        (status.is_leader() && status.epoch == *epoch).then_some((*id, *applied))
    };
    let first = cluster.leader().await.unwrap();
    eventually(|| only_task().is_some()).await;
    write(&cluster.node(first), "a").await;

    // The old leader hears of no successor, and must end its task by itself.
    let first = cluster.leader().await.unwrap();
    cluster.partition(&[first]);
    eventually(|| only_task().is_some_and(|(id, applied)| id != first && applied == 1)).await;
    cluster.heal();
    while cluster.node(first).transfer_leadership(first).await.is_err() {}
    eventually(|| only_task() == Some((first, 1))).await;

    for (id, task) in tasks {
        cluster.node(id).shutdown().await.unwrap();
        assert!(matches!(timeout(LONG, task).await.unwrap().unwrap(), Err(Stopped::ShutDown)));
    }
    assert!(running.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_task_that_finishes_returns_its_result() {
    let cluster = cluster(1).await;
    let node = cluster.node(1);
    assert_eq!(node.while_leading(|_| write(&node, "a")).await.unwrap(), 1);
}
