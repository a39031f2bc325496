"""Uses the file storage with two WebDAV libraries."""

import io
import pathlib
import sys
import unicodedata

import webdav3.client
import webdav4.client

url, directory = sys.argv[1], pathlib.Path(sys.argv[2])
NAME = "50% #1 Übung.txt"
LARGE = bytes(range(256)) * 400


def use_webdav4():
    client = webdav4.client.Client(url, auth=("ada", "secret"))
    client.mkdir("four")
    client.upload_fileobj(io.BytesIO(LARGE), "four/Übung 1.bin")
    assert (
        client.isdir("four")
        and client.isfile("four/Übung 1.bin")
        and not client.exists("four/other")
    )
    assert client.ls("four", detail=False) == ["four/Übung 1.bin"]

    decomposed = unicodedata.normalize("NFD", "four/Übung 1.bin")
    assert client.content_length(decomposed) == len(LARGE)
    assert client.modified(decomposed) and client.etag(decomposed)
    content = io.BytesIO()
    client.download_fileobj(decomposed, content)
    assert content.getvalue() == LARGE
    with client.open("four/Übung 1.bin", "rb") as file:
        file.seek(70_000)
        assert file.read(5) == LARGE[70_000:70_005]

    client.copy("four", "copy")
    client.move("copy/Übung 1.bin", "copy/moved")
    assert client.ls("copy", detail=False) == ["copy/moved"]
    client.remove("copy")
    assert not client.exists("copy")


def use_webdavclient3():
    host, root = url.rsplit("/", 1)
    client = webdav3.client.Client(
        {
            "webdav_hostname": host,
            "webdav_root": f"/{root}",
            "webdav_login": "ada",
            "webdav_password": "secret",
        }
    )
    (directory / "up/sub").mkdir(parents=True)
    (directory / "up/sub" / NAME).write_bytes(LARGE)
    client.upload_sync("three", str(directory / "up"))
    assert client.list("three") == ["sub/"] and client.list("three/sub") == [NAME]
    assert client.is_dir("three/sub") and not client.is_dir(f"three/sub/{NAME}")
    assert client.info(f"three/sub/{NAME}")["size"] == str(len(LARGE))
    assert 0 < client.free() < 20_000_000_000

    color = {"namespace": "urn:example", "name": "color"}
    client.set_property("three/sub", {**color, "value": "red"})
    assert client.get_property("three/sub", color) == "red"

    client.copy(f"three/sub/{NAME}", "three/copy")
    client.move("three/copy", "three/moved")
    with client.lock("three/moved") as locked:
        locked.upload_to(io.BytesIO(b"locked"), "three/moved")
    client.download_sync("three", str(directory / "down"))
    assert (directory / "down/sub" / NAME).read_bytes() == LARGE
    assert (directory / "down/moved").read_bytes() == b"locked"
    client.clean("three")
    assert not client.check("three")


use_webdav4()
use_webdavclient3()
print("passed")
