use axum::response::IntoResponse;
use common::Page;

#[test]
fn the_content_security_policy_allows_only_the_pages_own_scripts() {
    let page = Page::new("Title", "", "<script>injected()</script>", "alert('Hello, world.');");
    let response = page.with_head("<script type=\"module\"></script>").into_response();

    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    let sources: Vec<_> = policy.split_once("script-src ").unwrap().1.split(' ').collect();
    // The first hash is for the shared helpers. The second is the CSP specification's example hash
    // for this script, and the third is the hash of the empty script.
    assert_eq!(
        sources[1..],
        [
            "'sha256-qznLcsROx4GACP2dm0UCKCzCG+HiZ1guq6ZZDob/Tng='",
            "'sha256-47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU='"
        ]
    );
    assert!(sources[0].starts_with("'sha256-"));
}
