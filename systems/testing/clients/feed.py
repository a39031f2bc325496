"""Uses the news feed with Mastodon.py."""

import sys

import requests
from mastodon import Mastodon, MastodonAPIError, MastodonIllegalArgumentError, MastodonNotFoundError

url = sys.argv[1]
app = Mastodon.create_app("test", api_base_url=url)


def log_in(name, password):
    client = Mastodon(*app, api_base_url=url)
    client.log_in(name, password, allow_http=True)
    return client


def expect_error(error, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except error as raised:
        return raised
    raise AssertionError(f"{call.__name__} has not failed")


expect_error(MastodonIllegalArgumentError, log_in, "ada", "wrong")
ada, bob = log_in("ada", "secret"), log_in("bob@example.com", "secret")
assert ada.me().followers_count == 120

first = ada.timeline_home(limit=3)
second = ada.fetch_next(first)
assert [post.id for post in [*first, *second]] == [post.id for post in ada.timeline_home(limit=6)]
assert len(ada.timeline_list(ada.lists()[0], limit=2)) == 2

author = ada.search_v2("@bob").accounts[0]
assert not ada.account_unfollow(author).following
picture = requests.get(author.avatar).content
upload = bob.media_post(picture, "image/png", description="a draft")
bob.media_update(upload, description="a face")
post = bob.status_post("Look & see", media_ids=[upload], sensitive=True, idempotency_key="1")
assert not ada.fetch_previous(first)
assert ada.account_follow(author).following
[seen] = ada.fetch_previous(first)
assert (seen.id, seen.content, seen.sensitive) == (post.id, "<p>Look &amp; see</p>", True)
assert seen.media_attachments[0].description == "a face"
assert requests.get(seen.media_attachments[0].url).content == picture

assert ada.status_favourite(post).favourites_count == 1
assert ada.status_reblog(post).reblog.reblogged
reply = ada.status_reply(post, "Nice")
assert [status.id for status in bob.status_context(post).descendants] == [reply.id]
kinds = [notification.type for notification in bob.notifications()]
assert kinds == ["mention", "reblog", "favourite", "follow"]
assert 422 in expect_error(MastodonAPIError, bob.status_post, "a secret", visibility="direct").args
assert 403 in expect_error(MastodonAPIError, ada.status_delete, post).args
bob.status_delete(post)
expect_error(MastodonNotFoundError, ada.status, post)
print("passed")
