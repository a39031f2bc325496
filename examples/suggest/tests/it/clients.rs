use std::process::Command;

use service_testing::{Data, client};

use crate::start;

#[tokio::test]
async fn a_browser_completes_as_you_type() {
    let node = start(&Data::new(), &[]);
    client("suggest.mjs", &[&node.url("/")]);
}

#[tokio::test]
async fn the_description_and_the_answers_follow_opensearch() {
    let node = start(&Data::new(), &[]);
    client("opensearch.mjs", &[&node.url("/")]);
}

#[test]
fn an_operator_learns_which_feature_is_missing() {
    for (option, value, feature) in [
        ("--store", "postgres://127.0.0.1:1/none", cfg!(feature = "postgres")),
        ("--redis", "invalid", cfg!(feature = "redis")),
    ] {
        let data = tempfile::tempdir().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_suggest"));
        let output = command.args([option, value, "--data"]).arg(data.path()).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success());
        assert_eq!(error.contains("feature"), !feature, "{error}");
    }
}
