//! A restore needs a confirmation to show a link something that the link has not shown before.

use testing::{answer, status};

use crate::support::{Device, Site};

/// Checks that a restore changes nothing until it is confirmed. `line` must have a query string.
async fn assert_asks(ada: &Device, line: &str) {
    let before = ada.history().await;
    let (status, problem) = answer(ada.request(line)).await;
    assert_eq!(status, 409, "{line}");
    assert!(problem["detail"].as_str().unwrap().contains("publish=true"), "{problem}");
    assert_eq!(ada.history().await, before);

    ada.ok(&format!("{line}&publish=true")).await;
    assert_ne!(ada.history().await, before);
}

#[tokio::test]
async fn each_way_to_restore_asks_about_a_later_link() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;

    for case in 0..5 {
        let folder = &format!("/{case}");
        let file = ada.save(&format!("{folder}/sub/secret"), "text", None).await;
        let deletion = ada.delete(&format!("{folder}/sub")).await;
        let link = ada.share(folder).await;

        let target = match case {
            0 => format!("{folder}/sub?"),
            1 => format!("{folder}/sub/secret?"),
            2 => format!("{folder}/sub/secret?version={}", file["version"]),
            3 => format!("{folder}?version={deletion}"),
            _ => format!("?version={deletion}"),
        };
        assert_asks(&ada, &format!("POST /versions{target}")).await;
        assert_eq!(status(ada.anonymous(&format!("GET {link}/sub/secret"))).await, 200);
    }
}

#[tokio::test]
async fn a_restore_asks_if_the_folder_has_moved_into_a_shared_one() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.ok("MKCOL /dav/shared").await;
    ada.share("/shared").await;
    ada.save("/private/secret", "text", None).await;
    ada.delete("/private/secret").await;
    ada.transfer("MOVE", "/private", "/shared/moved").await;

    assert_asks(&ada, "POST /versions/shared/moved/secret?").await;
}

#[tokio::test]
async fn only_the_links_that_reached_a_deleted_file_need_no_confirmation() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;
    ada.save("/a/b/file", "text", None).await;
    ada.share("/a").await;
    ada.delete("/a/b/file").await;
    ada.transfer("MOVE", "/a/b", "/a/c").await;
    ada.share("/a").await;
    ada.ok("POST /versions/a/c/file").await;

    ada.delete("/a/c/file").await;
    ada.share("/a/c").await;
    assert_asks(&ada, "POST /versions/a/c/file?").await;

    ada.delete("/a/c/file").await;
    ada.ok("DELETE /shares/a").await;
    ada.share("/a").await;
    assert_asks(&ada, "POST /versions/a/c/file?").await;
}

#[tokio::test]
async fn a_version_that_was_replaced_before_the_link_needs_a_confirmation() {
    let site = Site::start(&[]);
    let ada = site.device("ada").await;

    for (path, is_purged) in [("/kept", false), ("/purged", true)] {
        let secret = ada.save(path, "secret", None).await;
        let redacted = ada.save(path, "redacted", secret["etag"].as_str()).await;
        ada.share(path).await;
        ada.put(path, "edited").await;

        let method = if is_purged { "DELETE" } else { "POST" };
        ada.ok(&format!("{method} /versions{path}?version={}", redacted["version"])).await;
        assert_asks(&ada, &format!("POST /versions{path}?version={}", secret["version"])).await;
    }
}
