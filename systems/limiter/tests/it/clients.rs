//! Tests the service with real third-party clients.

use testing::{client, program, python};

use crate::node::{EXAMPLE_RULES, Node};

#[tokio::test]
async fn redis_cli_and_redis_benchmark_can_use_the_service() {
    let node = Node::start(EXAMPLE_RULES, "").await;
    let run = |name, arguments: &str| {
        program(
            name,
            &["-p", &node.resp].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>(),
        )
    };

    let Some(reply) = run("redis-cli", "CL.THROTTLE ada 4 5 60") else { return };
    // The five numbers mean: the call is allowed, the limit is 5, 4 tokens remain, no retry is
    // needed, and the used token is back in 12 s.
    assert_eq!(reply, "0\n5\n4\n-1\n12\n");

    let command = r"*5\r\n$11\r\nCL.THROTTLE\r\n$1\r\nx\r\n$1\r\n0\r\n$1\r\n1\r\n$1\r\n9\r\n";
    let pipe = format!("printf '{command}' | redis-cli -p {} --pipe", node.resp);
    assert!(program("bash", &["-c", &pipe]).unwrap().contains("errors: 0, replies: 1"));

    run("redis-benchmark", "-n 100 -t ping");
    run("redis-benchmark", "-n 500 CL.THROTTLE bob 999 1 3600");
    assert_eq!(node.throttle::<[i64; 5]>("bob 999 1 3600 0").unwrap()[2], 500);
}

#[tokio::test]
async fn ioredis_and_redis_py_can_use_the_service() {
    let node = Node::start(EXAMPLE_RULES, "").await;
    client("limiter.mjs", &[&node.resp]);
    python("limiter.py", &["redis"], &[&node.resp]);
}

#[tokio::test]
async fn the_web_page_works_in_chromium_while_redis_is_down() {
    let rules = EXAMPLE_RULES.replace("1/s burst 5", "5/day");
    let node = Node::start(&rules, "--redis redis://127.0.0.1:1").await;
    client("limiter-page.mjs", &[&node.program.url("/"), "--redis-is-down"]);
}
