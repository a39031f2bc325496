//! Runs the same small site with Flask, Django, Express, and PHP behind the gateway, and visits it
//! with curl over HTTP/1.1, and over HTTP/2 with TLS.

use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use gateway::{Config, Gateway};
use testing::{has_python, installed, require, until};
use tokio::net::TcpStream;

use crate::support::{KEY, ONLY_CALLS, free_address};
use crate::tls::{certificate, config};

const BINARY: &str = "Content-Type: application/octet-stream";
pub(crate) const SITES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/clients/sites");

#[tokio::test(flavor = "multi_thread")]
async fn a_flask_site_on_gunicorn_works_behind_the_gateway() {
    if has_python(&["flask", "gunicorn"]) {
        visit(41, "python3 -B -m gunicorn --no-control-socket flask_site:app --bind").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_django_site_works_behind_the_gateway() {
    if has_python(&["django"]) {
        visit(42, "python3 -B django_site.py runserver --noreload").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_express_site_works_behind_the_gateway() {
    let exists = Path::new(SITES).join("../node_modules/express").is_dir();
    if installed("node") && require(exists, "run `npm ci` in systems/testing/clients") {
        visit(43, "node express.mjs").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_php_site_works_behind_the_gateway() {
    if installed("php") {
        visit(44, "php -S").await;
    }
}

pub(crate) struct Site(pub(crate) Child);

impl Drop for Site {
    fn drop(&mut self) {
        // Send SIGTERM instead of calling `Child::kill`, whose SIGKILL would leave gunicorn's
        // workers running.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// Starts a site by running `command` with an address appended, and then tests the site through a
/// gateway.
async fn visit(host: u8, command: &str) {
    if !installed("curl") {
        return;
    }
    let address = free_address(host);
    let directory = tempfile::tempdir().unwrap();
    let mut words = command.split(' ');
    let mut site = Command::new(words.next().unwrap());
    site.args(words).arg(address.to_string()).current_dir(SITES);
    let _site = Site(site.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    until(command, || async { TcpStream::connect(address).await.is_ok() }).await;

    certificate(directory.path(), "a.test");
    let routes =
        "[[route]]\nname = 'admin'\npath = '/admin/*'\nauth = true\n[[route]]\ncompress = true";

    let config = config(directory.path(), &["a.test"], address) + ONLY_CALLS + KEY + routes;
    let gateway = Gateway::start(Config::parse("test.toml", &config).unwrap()).await.unwrap();

    for (scheme, version, address) in
        [("http", "1.1", gateway.address()), ("https", "2", gateway.tls_address().unwrap())]
    {
        let curl = |path: &str, options: &[&str]| {
            let output = Command::new("curl")
                .args([
                    "-sSL",
                    "--path-as-is",
                    "--cacert",
                    "a.test.pem",
                    "-w",
                    "%{stderr}%{http_version}",
                ])
                .args(["--connect-to", &format!("a.test::{address}")])
                .arg(format!("{scheme}://a.test{path}"))
                .args(options)
                .current_dir(&directory)
                .output()
                .unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stderr), version, "{path}");
            String::from_utf8(output.stdout).unwrap()
        };

        logs_in(curl, scheme);
        transfers_files(curl, directory.path());
        protects_its_admin_page(curl);
    }
}

fn logs_in(curl: impl Fn(&str, &[&str]) -> String, scheme: &str) {
    assert_eq!(curl("/login", &["-d", "user=ada", "-c", "cookies"]), "ada dark -");
    // Send each cookie in its own header, as browsers do over HTTP/2. The site must still see both.
    assert_eq!(
        curl("/me", &["-H", "Cookie: user=bob", "-H", "Cookie: theme=light"]),
        "bob light -"
    );
    let redirect = curl("/login", &["-d", "user=ada", "--include"]);
    assert!(redirect.contains(&format!("location: {scheme}://a.test/me\r")), "{redirect}");
}

fn transfers_files(curl: impl Fn(&str, &[&str]) -> String, directory: &Path) {
    for numbers in [10, 200_000] {
        let text: String = (0..numbers).map(|number| number.to_string()).collect();
        fs::write(directory.join("file"), &text).unwrap();
        let options = ["--data-binary", "@file", "-H", BINARY];
        assert!(curl("/upload", &options) == text, "the upload of {} bytes differs", text.len());
    }

    assert_eq!(
        curl("/upload", &["-d", "chunk", "-H", BINARY, "-H", "Transfer-Encoding: chunked"]),
        "chunk"
    );

    for options in [&[][..], &["--compressed"]] {
        assert!(curl("/download", options) == "0123456789".repeat(300_000), "{options:?}");
    }
}

fn protects_its_admin_page(curl: impl Fn(&str, &[&str]) -> String) {
    assert_eq!(curl("/admin/x", &["-H", "X-Api-Key: ada-key"]), "secret");
    for path in
        ["/admin/x", "/ADMIN/x", "/admin/../x", "/admin/%2e%2e/x", "//x/admin/x", "/admin%2Fx"]
    {
        assert_ne!(curl(path, &[]), "secret", "{path}");
    }
    assert_eq!(curl("/me", &["-H", "X_Authenticated_Client: root"]), "- - -");
    assert_eq!(curl("/me", &["-H", "X-Api-Key: ada-key"]), "- - ada");
}
