//! A file is refused if clients can get around a protected route with the `Host`, the headers, or
//! the method that they choose. Similar files that are safe still load.

use std::fs;

use gateway::Config;

use crate::reload::{Configured, config};
use crate::support::{KEY, Upstream, get};

const ADMIN: &str = "path = '/admin/*'\nauth = true";
const SHOP_ADMIN: &str = "path = '/admin/*'\nauth = true\nhost = 'shop.test'";
const STAFF: &str = "path = '/admin/*'\nauth = true\nheaders.x-site = 'staff'";
const CANARY: &str = "path = '/admin/*'\nheaders.x-canary = '1'\nto = 'next'";

/// Returns the error for a file with these routes, if any. The clusters `default` and `next` each
/// have one server. Each route's name is its index.
fn error_with(urls: [&str; 2], all_routes: &str, routes: &[&str]) -> Option<String> {
    let section = |(at, options)| format!("[[route]]\nname = '{at}'\n{options}\n");
    let routes: String = routes.iter().enumerate().map(section).collect();
    let [default, next] = urls;
    let text = format!(
        "[[upstream]]\nid = 'a'\nurl = '{default}'\n\
         [[upstream]]\nid = 'b'\nurl = '{next}'\ncluster = 'next'\n\
         {KEY}scopes = ['read', 'admin']\n[all_routes]\n{all_routes}\n{routes}"
    );
    Config::parse("gateway.toml", &text).err().map(|error| error.to_string())
}

const TWO_SERVERS: [&str; 2] = ["http://127.0.0.1:1", "http://127.0.0.1:2"];

fn error(routes: &[&str]) -> Option<String> {
    error_with(TWO_SERVERS, "", routes)
}

#[test]
fn a_route_that_clients_can_choose_must_say_auth_false() {
    const HEADERS: &str = "other headers";
    const HOST: &str = "another `Host`";

    // `OPEN` marks the route at fault.
    let cases: &[(&[&str], &str)] = &[
        (&[&format!("OPEN{CANARY}"), ADMIN], HEADERS),
        (&[&format!("OPEN{CANARY}\nreplace_prefix = '/v2'"), ADMIN], HEADERS),
        (&[&format!("OPEN{CANARY}\nhost = 'shop.test'"), SHOP_ADMIN], HEADERS),
        (&[&format!("OPEN{CANARY}\nmethods = ['GET']"), "auth = true"], HEADERS),
        (&["OPENpath = '/Admin/users'\nheaders.x-canary = '1'\nto = 'next'", ADMIN], HEADERS),
        (&[STAFF, "OPEN"], HEADERS),
        (&[STAFF, "OPENheaders.x-site = 'shop'"], HEADERS),
        (&[STAFF, "OPENpath = '/admin/*'\nto = 'next'"], HEADERS),
        (&[SHOP_ADMIN, "OPEN"], HOST),
        (&[SHOP_ADMIN, "OPENhost = 'www.test'"], HOST),
        (&["OPENhost = 'www.test'", SHOP_ADMIN], HOST),
        (&["OPENhost = 'www.test'", "auth = true"], HOST),
        (&[SHOP_ADMIN, "OPENto = { next = 99, default = 1 }"], HOST),
        (&[SHOP_ADMIN, "OPENto = 'next'\nmirror = 'default'"], HOST),
        (&[SHOP_ADMIN, "OPENhost = 'www.test'\npath = '/shop/*'\nreplace_prefix = '/'"], HOST),
        (&[SHOP_ADMIN, &format!("{ADMIN}\nhost = 'www.test'"), "OPEN"], HOST),
        (&[SHOP_ADMIN, &format!("{ADMIN}\nmethods = ['POST']"), "OPEN"], HOST),
        (&[&format!("{ADMIN}\nmethods = ['GET']"), "OPEN"], "another method"),
    ];

    for (routes, choice) in cases {
        let edited = |all_routes, line| {
            let routes: Vec<_> = routes.iter().map(|it| it.replace("OPEN", line)).collect();
            let routes: Vec<_> = routes.iter().map(String::as_str).collect();
            error_with(TWO_SERVERS, all_routes, &routes)
        };

        let error = edited("", "").unwrap_or_else(|| panic!("{routes:?} loads"));
        let at_fault = routes.iter().position(|route| route.contains("OPEN")).unwrap();
        for part in [choice, "write `auth = false`", &*format!("| name = '{at_fault}'")] {
            assert!(error.contains(part), "{routes:?}: {error}");
        }

        assert_eq!(edited("", "auth = false\n"), None, "{routes:?}");
        assert_eq!(edited("", "auth = true\n"), None, "{routes:?}");
        assert!(edited("auth = false", "").is_some(), "{routes:?} inherits the exception");
        assert!(edited("", "scopes = []\n").is_some(), "{routes:?} is public without saying so");
    }
}

/// The values of `[all_routes]`, each with the line that a route then needs to require less.
const OVERRIDES: [(&str, &str); 3] = [
    ("auth = true", "auth = false"),
    ("auth = true\nscopes = ['admin']", "auth = false\nscopes = []"),
    ("auth = true\nscopes = ['admin']", "scopes = []"),
];

/// Like [`error`], but with `[all_routes]`, and with `line` in place of each `OPEN`.
fn error_under((all_routes, line): (&str, &str), routes: &[&str]) -> Option<String> {
    let line = format!("{line}\n");
    let routes: Vec<_> = routes.iter().map(|it| it.replace("OPEN", &line)).collect();
    error_with(TWO_SERVERS, all_routes, &routes.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn overriding_all_routes_opens_no_narrower_path() {
    const WWW: &str = "OPENhost = 'www.test'";
    const COPY: &str = "OPENpath = '/admin/*'";
    let shop = format!("{WWW}\npath = '/shop/*'\nreplace_prefix = '/'");
    let shop_copy = format!("{WWW}\npath = '/shop/admin/*'\nreplace_prefix = '/admin'");

    // The routes, and the copy that the message advises putting before the open one.
    for (routes, copy) in [
        ([SHOP_ADMIN, "OPEN"], COPY),
        ([STAFF, "OPEN"], COPY),
        ([WWW, SHOP_ADMIN], &format!("{COPY}\nhost = 'www.test'")),
        ([SHOP_ADMIN, &shop], &shop_copy),
    ] {
        let at_fault = routes.iter().position(|route| route.contains("OPEN")).unwrap();
        for style in OVERRIDES {
            let error = error_under(style, &routes).unwrap_or_else(|| panic!("{routes:?} loads"));
            assert!(error.contains("in the copy instead\n"), "{routes:?}: {error}");

            for copy in [copy, &copy.replace("OPEN", "")] {
                let mut edited = routes.to_vec();
                edited.insert(at_fault, copy);
                assert_eq!(error_under(style, &edited), None, "{edited:?}");
            }
        }
    }

    let error = error_under(OVERRIDES[0], &["path = '/admin/*'\nmethods = ['GET']", "OPEN"]);
    assert!(error.unwrap().contains("another method"));
}

#[test]
fn overriding_all_routes_opens_no_protected_site() {
    for (protected, other) in [
        ("host = 'admin.test'", "OPENhost = 'www.test'"),
        ("headers.x-site = 'staff'", "OPENheaders.x-site = 'shop'"),
        ("methods = ['GET']", "OPENmethods = ['POST']"),
    ] {
        let error = error_under(OVERRIDES[0], &[protected, "OPEN"]).expect(protected);
        assert!(error.contains("`host`, `headers`, or `methods`"), "{error}");
        assert_eq!(error_under(OVERRIDES[0], &[protected, other]), None, "{other}");
    }
}

#[test]
fn a_route_with_fewer_scopes_must_say_so() {
    let admin = "path = '/admin/*'\nscopes = ['read', 'admin']";
    for (all_routes, own, exception) in [
        ("", "auth = true", "scopes = []"),
        ("auth = true", "", "scopes = []"),
        ("auth = true", "scopes = ['read']", "auth = false"),
    ] {
        let check = |more| {
            error_with(TWO_SERVERS, all_routes, &[&format!("{CANARY}\n{own}\n{more}"), admin])
        };

        let error = check("").expect(own);
        assert!(error.contains(&format!("write `{exception}`")), "{error}");
        assert_eq!(check(exception), None);
    }
}

#[test]
fn a_server_is_recognized_in_another_cluster() {
    for (urls, is_same) in [
        (["http://10.0.0.1:8000", "http://10.0.0.1:8000/"], true),
        (["http://app.test", "http://APP.test.:80"], true),
        (["http://localhost:1", "http://127.0.0.1:1"], true),
        (["http://[::1]:1", "http://[0:0::1]:1"], true),
        (["http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:1"], true),
        (["http://127.0.0.1:1", "http://127.0.0.2:1"], false),
        (["http://app.test:1", "http://app.test:2"], false),
        (["http://app.test", "http://blog.test"], false),
    ] {
        let error = error_with(urls, "", &[SHOP_ADMIN, "to = 'next'"]);
        assert_eq!(error.is_some(), is_same, "{urls:?}: {error:?}");
    }
}

#[test]
fn ordinary_safe_files_load() {
    let cases: &[&[&str]] = &[
        &[ADMIN, ""],
        &[SHOP_ADMIN, "host = 'shop.test'"],
        &[SHOP_ADMIN, ADMIN, ""],
        &[SHOP_ADMIN, "path = '/shop/*'"],
        &[&format!("{CANARY}\nauth = true"), ADMIN, ""],
        &[ADMIN, "headers.x-canary = '1'\nto = 'next'", ""],
        // Sites with servers of their own, or with their own part of one server.
        &[SHOP_ADMIN, "to = 'next'"],
        &["host = 'blog.test'\nto = 'next'", "auth = true"],
        &["path = '/admin/*'\nauth = true\nheaders.x-site = 'staff'", "to = 'next'"],
        &["host = 'admin.test'\nauth = true\nreplace_prefix = '/admin'", "replace_prefix = '/www'"],
        // A public part is just as public without the header, or on the protected host.
        &[
            "path = '/docs/*'\nheaders.x-canary = '1'\nto = 'next'",
            "path = '/docs/*'",
            "auth = true",
        ],
        &[
            "host = 'blog.test'\nheaders.x-canary = '1'\nto = 'next'",
            "host = 'blog.test'\nto = 'next'",
            "auth = true",
        ],
        &["path = '/up'", "host = 'shop.test'\nauth = true"],
        &["path = '/docs/*'\nreplace_prefix = '/admin/docs'", SHOP_ADMIN],
        // Methods that do different things.
        &["methods = ['GET']", "auth = true"],
        &["methods = ['POST', 'PUT', 'DELETE']\nauth = true", ""],
        &["methods = ['GET']\nauth = true", "methods = ['POST']"],
        &["methods = ['GET']\nscopes = ['read']", "scopes = ['admin']"],
        &[&format!("{SHOP_ADMIN}\nmethods = ['POST']"), "methods = ['GET']"],
    ];

    for routes in cases {
        assert_eq!(error(routes), None, "{routes:?}");

        let with_marker = |route: &&str| {
            let is_public = !route.contains("auth") && !route.contains("scopes");
            format!("{}{route}", if is_public { "OPEN" } else { "" })
        };
        let routes: Vec<_> = routes.iter().map(with_marker).collect();
        let routes: Vec<_> = routes.iter().map(String::as_str).collect();
        assert_eq!(error_under(OVERRIDES[0], &routes), None, "{routes:?}");
    }
}

#[tokio::test]
async fn a_reload_cannot_open_a_protected_path_to_other_hosts() {
    let server = Upstream::named("the secret").await;
    let routes = format!("[[route]]\nname = 'admin'\n{ADMIN}\n[[route]]");
    let safe = config(&format!("{KEY}{routes}"), &[&server]);
    let configured = Configured::start(&safe).await;

    fs::write(&configured.file, safe.replace(ADMIN, SHOP_ADMIN)).unwrap();
    configured.gateway.reload().unwrap_err();
    assert_eq!(get(&configured.gateway, "/admin/1").await.status, 401);
}
