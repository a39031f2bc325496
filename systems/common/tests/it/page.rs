use axum::response::IntoResponse;
use common::Page;

#[test]
fn the_content_security_policy_allows_only_the_pages_own_scripts() {
    let page = Page::new("Title", "", "<script>injected()</script>", "alert('Hello, world.');");
    let response = page.with_head("<script type=\"module\"></script>").into_response();

    let policy = response.headers()["content-security-policy"].to_str().unwrap();
    let sources: Vec<_> = policy.split_once("script-src ").unwrap().1.split(' ').collect();
    // Skip the first hash, which is for the helper script that all pages share. The second is for
    // the `alert` script, and comes from an example in the CSP specification. The third is for the
    // empty script.
    assert_eq!(
        sources[1..],
        [
            "'sha256-qznLcsROx4GACP2dm0UCKCzCG+HiZ1guq6ZZDob/Tng='",
            "'sha256-47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU='"
        ]
    );
    assert!(sources[0].starts_with("'sha256-"));
}
