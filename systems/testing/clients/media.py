"""Makes photos and videos that tell their location, and checks what a system serves of them.

Usage: media.py write DIRECTORY
       media.py feed URL TOKEN
       media.py chat URL_OF_ATTACHMENTS TOKEN
"""

import io
import random
import struct
import sys
from pathlib import Path

import media_tools
import pillow_heif
import requests
from PIL import ExifTags, Image, ImageCms, ImageOps, ImageSequence, PngImagePlugin

pillow_heif.register_heif_opener()

PLACE = b"Ada lives here"
XMP = b'<x:xmpmeta xmlns:x="adobe:ns:meta/"><city>' + PLACE + b"</city></x:xmpmeta>"
# The pixels are twice as wide as high, and the thumbnail has five of them.
JFIF_WITH_THUMBNAIL = b"\xff\xe0\0\x1fJFIF\0\1\1\0\0\1\0\2\5\1" + PLACE + b"!"
PROFILE = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()


def exif(orientation, endian):
    data = Image.Exif()
    data.endian = endian
    data[ExifTags.Base.Orientation] = orientation
    data[ExifTags.Base.ImageDescription] = PLACE.decode()
    data[ExifTags.IFD.GPSInfo] = {ExifTags.GPS.GPSLatitude: (48.0, 51.0, 29.57)}
    return data.tobytes()


def save(kind, mode="RGB", frames=1, orientation=6, endian="<", **options):
    size = (48, 32)
    noise = (random.Random(seed).randbytes(4 * 48 * 32) for seed in range(frames))
    first, *others = (Image.frombytes("RGBA", size, pixels).convert(mode) for pixels in noise)
    if others:
        options.update(save_all=True, append_images=others, duration=70, loop=3)

    file = io.BytesIO()
    first.save(file, kind, exif=exif(orientation, endian), xmp=XMP, icc_profile=PROFILE, **options)
    return file.getvalue()


def jpeg_segment(marker):
    return bytes([0xFF, marker]) + struct.pack(">H", len(PLACE) + 2) + PLACE


def box(kind):
    return struct.pack(">I", len(PLACE) + 8) + kind + PLACE


def photos():
    text = PngImagePlugin.PngInfo()
    text.add_text("Location", PLACE.decode())
    text.add_itxt("XML:com.adobe.xmp", XMP.decode(), zip=True)
    text.add(b"prIv", PLACE)

    jpeg = save("JPEG", comment=PLACE, restart_marker_blocks=1)
    scans = save("JPEG", progressive=True, endian=">", orientation=8)
    last_scan = scans.rindex(b"\xff\xda")
    gif = save("GIF", frames=3, comment=PLACE)
    heic = save("HEIF")
    return {
        "iptc.jpeg": jpeg[:2] + jpeg_segment(0xED) + jpeg_segment(0xE2) + jpeg[2:],
        "scans.jpeg": scans[:last_scan] + jpeg_segment(0xE1) + scans[last_scan:],
        "two-images.jpeg": jpeg + jpeg,
        "thumbnail.jpeg": jpeg[:2] + JFIF_WITH_THUMBNAIL + jpeg[20:],
        "cmyk.jpeg": save("JPEG", "CMYK", orientation=1),
        "text.png": save("PNG", "RGBA", pnginfo=text),
        "palette.png": save("PNG", "P", transparency=0),
        "animated.png": save("PNG", frames=3),
        "animated.gif": gif[:-1] + b"\x21\xff\x0bXMP DataXMP\x0e" + PLACE + b"\0;",
        "stray-zero.gif": gif[:-1] + b"\0;",
        "lossy.webp": save("WEBP", "RGBA"),
        "lossless.webp": save("WEBP", lossless=True, orientation=1),
        "animated.webp": save("WEBP", frames=3),
        "still.avif": save("AVIF", "RGBA", speed=10),
        "animated.avif": save("AVIF", frames=3, speed=10),
        "motion.heic": heic + box(b"mpvd"),
        "generic.heic": heic[:8] + b"mif1" + heic[12:],
    }


def appearance(file):
    """Returns everything that a viewer needs to show a picture."""
    image = Image.open(io.BytesIO(file))
    frames = [
        (ImageOps.exif_transpose(frame).convert("RGBA").tobytes(), frame.info.get("duration"))
        for frame in ImageSequence.Iterator(image)
    ]
    return frames, [image.info.get(key) for key in ("icc_profile", "loop", "jfif_density")]


def assert_is_clean(name, original, served):
    image = Image.open(io.BytesIO(served))
    image.load()
    assert PLACE in original, name
    assert PLACE not in served, f"{name} tells its location"
    assert set(image.getexif()) <= {ExifTags.Base.Orientation}, f"{name} has Exif data"
    assert not image.info.get("xmp"), f"{name} has XMP data"
    assert appearance(served) == appearance(original), f"{name} looks different"


def upload(file, media_type):
    if command == "feed":
        return session.post(target, files={"file": file})
    return session.post(target, file, headers={"content-type": media_type})


def round_trip(file, media_type):
    response = upload(file, media_type)
    assert response.ok, (media_type, response.text)
    stored = response.json()
    served = session.get(stored.get("url") or f"{target}/{stored['id']}")
    return served.content, served.headers["content-type"]


def assert_is_refused(file, media_type):
    response = upload(file, media_type)
    assert response.status_code == 422, (media_type, response.text)
    assert "picture" in response.json()["detail"], response.text


def check_photos():
    for name, photo in photos().items():
        media_type = f"image/{name.split('.')[1]}"
        served, served_type = round_trip(photo + PLACE, media_type)
        assert served_type == media_type, (name, served_type)
        assert_is_clean(name, photo, served)
        # Browsers show a JPEG or a GIF that ends within its pixels.
        cut = 200 if media_type in ("image/jpeg", "image/gif") else len(photo) // 3
        assert_is_refused(photo[:cut], media_type)

    # The content decides, and not the type that the client has given.
    photo = save("JPEG")
    assert_is_clean("a disguised photo", photo, round_trip(photo, "video/mp4")[0])
    assert_is_refused(save("TIFF"), "image/tiff")
    if command == "chat":
        assert round_trip(save("BMP"), "image/bmp")[0] == save("BMP")


def check_files_of_other_programs():
    originals = media_tools.files()
    served = {}
    for name, file in originals.items():
        media_type = media_tools.media_type(name)
        served[name], served_type = round_trip(file, media_type)
        assert served_type == media_type, (name, served_type)
        if media_type.startswith("image/"):
            assert appearance(served[name]) == appearance(file), f"{name} looks different"
    media_tools.assert_are_clean(originals, served)

    assert_is_refused(originals["phone.mp4"][:-100], "video/mp4")
    assert_is_refused(b"RIFF\0\0\0\0AVI LIST", "video/x-msvideo")


command, target, *token = sys.argv[1:]
if command == "write":
    for name, photo in (photos() | media_tools.files()).items():
        (Path(target) / name).write_bytes(photo)
else:
    session = requests.Session()
    session.headers["authorization"] = f"Bearer {token[0]}"
    check_files_of_other_programs()
    check_photos()
print("passed")
