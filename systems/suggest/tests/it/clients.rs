use std::process::Command;

use testing::{Data, client};

use crate::{KEY, PROGRAM, start};

#[tokio::test]
async fn a_browser_shows_suggestions_as_you_type() {
    let node = start(&Data::new(), &[]);
    client("suggest.mjs", &[&node.url("/")]);
}

#[tokio::test]
async fn the_description_document_and_suggestions_follow_the_opensearch_spec() {
    let node = start(&Data::new(), &[]);
    client("opensearch.mjs", &[&node.url("/")]);
}

#[test]
fn the_readme_snippet_adds_suggestions_to_a_site_and_moderation_works() {
    let node = start(&Data::new(), &["--origin", "http://Shop.test/", "--min-users", "2"]);
    client("suggest-site.mjs", &[&node.url(""), KEY]);
}

#[test]
fn the_startup_error_mentions_the_postgres_feature_only_if_it_is_missing() {
    let data = Data::local();
    let mut command = Command::new(PROGRAM);
    command.args(data.options()).args(["--store", "postgres://127.0.0.1:1/none"]);
    let output = command.output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success());
    assert_eq!(error.contains("feature"), cfg!(not(feature = "postgres")), "{error}");
}
