//! A second, unrelated cluster. One of its nodes reuses the address of a node that has died in the
//! cluster under test.

use std::process::Child;

use redis::aio::MultiplexedConnection;
use testing::eventually;

use super::Lab;
use super::network::ip;
use crate::cluster::{connect, run};

/// A second cluster of three nodes on one machine. Dropping this value kills the nodes.
pub(crate) struct Stranger {
    processes: Vec<Child>,
    /// The address for Redis clients, which no client of the first cluster knows.
    address: String,
}

impl Stranger {
    /// Starts the cluster on the machine of a dead node, and waits until it works.
    pub(crate) async fn start(lab: &mut Lab, node: u8) -> Self {
        let ip = ip(node);
        let members = format!("{ip}:7700,{ip}:7701,{ip}:7702");
        let directory = format!("/run/stranger-{}", rand::random::<u64>());
        let spawn = |index| {
            let options = format!(
                "--node {ip}:770{index} --resp {ip}:761{index} --members {members} --data \
                 {directory}/{index}"
            );
            lab.kv_command(node, &options).spawn().unwrap()
        };

        let stranger =
            Self { processes: (0..3).map(spawn).collect(), address: format!("{ip}:7610") };

        eventually("the other cluster works", async || {
            let Ok(mut client) = connect(&stranger.address).await else { return false };
            run(&mut client, "CONSISTENCY ALL GET ready").await.is_ok()
        })
        .await;
        stranger
    }

    pub(crate) async fn client(&self) -> MultiplexedConnection {
        connect(&self.address).await.unwrap()
    }
}

impl Drop for Stranger {
    fn drop(&mut self) {
        for process in &mut self.processes {
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
