//! A router in a private network namespace, and one more namespace for each node. The router drops
//! packets silently, so TCP behaves as it does with a broken cable.

use std::process::Command;

use testing::{installed, require};

/// The environment variable that marks the process that runs inside the namespaces.
const INSIDE: &str = "KV_LAB_INSIDE";

const ROUTER: &str = "10.77.0.254";

/// Runs the current test again in a child process with new namespaces. Returns `true` in that
/// child, and `false` in the original process.
pub(super) fn enter() -> bool {
    if std::env::var_os(INSIDE).is_some() {
        // Mount a private `/run`, because `ip netns` stores its namespaces there.
        shell(&format!(
            "mount -t tmpfs lab /run; ip link set lo up; ip address add {ROUTER} dev lo
             cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 | tee conf/*/rp_filter"
        ));
        return true;
    }

    let tried = Command::new("unshare").args(["-Urnm", "true"]).status();
    if require(tried.is_ok_and(|status| status.success()), "`unshare -Urnm` fails")
        && installed("ip")
    {
        let mut command = Command::new("unshare");
        command.arg("-Urnm").arg(std::env::current_exe().unwrap()).env(INSIDE, "1");
        command.args(["--exact", std::thread::current().name().unwrap(), "--nocapture"]);
        let output = command.output().unwrap();
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        let result = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && result.contains(" 1 passed"), "{result}");
    }
    false
}

/// Returns the address of a node.
pub(crate) fn ip(node: u8) -> String {
    format!("10.77.0.{node}")
}

/// Creates the namespace of a node.
pub(super) fn add(node: u8) {
    let ip = ip(node);
    shell(&format!(
        "ip netns add {node}; ip link add name to{node} type veth peer name eth0 netns {node}
         ip link set to{node} up; ip route add {ip} dev to{node}
         nsenter --net=/run/netns/{node} sh -ec 'ip link set lo up; ip link set eth0 up
             ip address add {ip} peer {ROUTER} dev eth0; ip route add default via {ROUTER}'"
    ));
}

/// Drops the packets from some nodes to others, in this direction only.
pub(crate) fn drop_packets(from: &[u8], to: &[u8]) {
    let rule =
        |from, to| format!("ip rule add priority 9 from {} to {} blackhole\n", ip(from), ip(to));
    shell(&from.iter().flat_map(|from| to.iter().map(|to| rule(*from, *to))).collect::<String>());
}

/// Drops all packets between two groups of nodes. Clients still reach both.
pub(crate) fn cut(one: &[u8], other: &[u8]) {
    drop_packets(one, other);
    drop_packets(other, one);
}

/// Undoes [`drop_packets`] and [`cut`].
pub(crate) fn heal() {
    shell("while ip rule delete priority 9; do :; done");
}

/// Limits the link to a node to a rate such as `10mbit`.
pub(crate) fn slow_down(node: u8, rate: &str) {
    shell(&format!("tc qdisc add dev to{node} root tbf rate {rate} burst 64kb latency 100ms"));
}

/// Returns the number of bytes that a node has received.
pub(crate) fn received(node: u8) -> u64 {
    let link = shell(&format!("ip -json -statistics link show to{node}"));
    let link: serde_json::Value = serde_json::from_str(&link).unwrap();
    link[0]["stats64"]["tx"]["bytes"].as_u64().unwrap()
}

pub(crate) fn shell(script: &str) -> String {
    testing::program("sh", &["-ec", &format!("PATH=$PATH:/usr/sbin:/sbin; {script}")]).unwrap()
}
