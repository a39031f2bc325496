//! Tests with unmodified third-party programs as senders and receivers.

use testing::{Data, client, installed, python};

use crate::support::PROGRAM;

fn run_python(script: &str, modules: &[&str]) {
    let data = Data::new();
    let options = data.options().iter().map(String::as_str);
    let command: Vec<_> = [PROGRAM].into_iter().chain(options).collect();
    if installed("curl") {
        python(script, modules, &command);
    }
}

#[test]
fn messages_sent_with_apprise_and_curl_reach_aiosmtpd_and_standardwebhooks_receivers() {
    run_python("notify.py", &["aiosmtpd", "apprise", "standardwebhooks"]);
}

#[test]
fn providers_with_tls_need_a_valid_certificate() {
    if installed("openssl") {
        run_python("notify_tls.py", &["aiosmtpd"]);
    }
}

#[test]
fn the_web_page_shows_a_provider_failover_and_the_replay_of_a_message() {
    client("notify.mjs", &[PROGRAM, Data::local().directory().to_str().unwrap()]);
}
