"""Makes pictures and videos with ffmpeg and ExifTool, and lets both programs judge the results."""

import json
import subprocess
import tempfile
from pathlib import Path

from PIL import Image

PLACE = "+48.8582+002.2945/"
VIDEO = "-f lavfi -i testsrc2=s=64x48:d=1:r=5"
SOUND = "-f lavfi -i sine=d=1:r=8000"
TAGGED = f"-map 0 -map 1 -pix_fmt yuv420p -metadata location={PLACE} -metadata title={PLACE}"
APPLE = f"-movflags use_metadata_tags -metadata com.apple.quicktime.location.ISO6709={PLACE}"
AV1 = "-map 0 -c:v libaom-av1 -cpu-used 8"
FRAGMENTS = "-g 2 -map 2 -c:s mov_text -movflags frag_keyframe+empty_moov"

# The third input stands for a drone's subtitles, which give its position.
OUTPUTS = {
    "still.jpeg": "-map 0 -frames:v 1",
    "still.png": "-map 0 -frames:v 1",
    "still.webp": "-map 0 -frames:v 1",
    "animated.gif": "-map 0",
    "still.avif": f"{AV1} -frames:v 1",
    "animated.avif": AV1,
    "phone.mp4": f"{TAGGED} -metadata:s:v rotate=90 -movflags faststart",
    "drone.mp4": f"{TAGGED} -map 2 -c:s mov_text",
    "camera.mov": f"{TAGGED} {APPLE} -c:a pcm_s16le -timecode 01:00:00:00",
    "phone.3gp": f"{TAGGED} -c:v libx264 -c:a aac",
    "fragments.mp4": f"{TAGGED} {FRAGMENTS}",
    "relative-fragments.mp4": f"{TAGGED} {FRAGMENTS}+default_base_moof",
    "drone.webm": f"{TAGGED} -map 2 -c:v libvpx",
    "live.webm": f"{TAGGED} -c:v libvpx-vp9 -live 1",
    "drone.mkv": f"{TAGGED} -map 2 -metadata:s:v title={PLACE}",
}

# ExifTool writes neither Matroska nor fragments.
READ_ONLY = ("fragments.mp4", ".webm", ".mkv")

# Each edit starts from the result of the previous one.
EDITS = {
    "located": [
        "-GPSLatitude=48.8582",
        "-XMP:GPSLongitude=2.2945",
        f"-XMP:Location={PLACE}",
        "-Keys:GPSCoordinates=48.8582 2.2945",
    ],
    "no-xmp": ["-XMP:all="],
    "emptied": ["-all="],
}

ADOBE_RGB = {
    "ColorSpace": "65535",
    "InteropIndex": "R03",
    "Gamma": "2.2",
    "WhitePoint": "0.313 0.329",
    "PrimaryChromaticities": "0.64 0.33 0.21 0.71 0.15 0.06",
    "Orientation": "6",
}

MEDIA_TYPES = {
    "mp4": "video/mp4",
    "3gp": "video/mp4",
    "mov": "video/quicktime",
    "webm": "video/webm",
    "mkv": "video/webm",
}


def run(directory, *command):
    done = subprocess.run(command, cwd=directory, capture_output=True, check=False)
    assert done.returncode == 0, (command, done.stderr)
    return done.stdout


def edit(directory, files, options):
    write(directory, files)
    run(directory, "exiftool", "-overwrite_original", *options, *files)
    return {name: (directory / name).read_bytes() for name in files}


def write(directory, files):
    for name, content in files.items():
        (directory / name).write_bytes(content)


def media_type(name):
    extension = name.split(".")[1]
    return MEDIA_TYPES.get(extension, f"image/{extension}")


def files():
    """Returns files in each accepted format, as they were encoded and after each edit."""
    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        (directory / "drone.srt").write_text(f"1\n00:00:00,000 --> 00:00:01,000\n{PLACE}\n")
        outputs = " ".join(f"{options} {name}" for name, options in OUTPUTS.items())
        run(directory, "ffmpeg", *f"{VIDEO} {SOUND} -i drone.srt {outputs}".split())
        # ffmpeg has no HEIC.
        Image.open(directory / "still.png").save(directory / "still.heic")

        made = {name: (directory / name).read_bytes() for name in [*OUTPUTS, "still.heic"]}
        edited = {name: file for name, file in made.items() if not name.endswith(READ_ONLY)}
        for prefix, options in EDITS.items():
            edited = edit(directory, edited, options)
            made |= {f"{prefix}-{name}": file for name, file in edited.items()}

        colors = [f"-EXIF:{tag}#={value}" for tag, value in ADOBE_RGB.items()]
        for extension, order in [("jpeg", "II"), ("png", "MM"), ("webp", "II")]:
            file = {f"adobe.{extension}": made[f"still.{extension}"]}
            made |= edit(directory, file, [f"-ExifByteOrder={order}", *EDITS["located"], *colors])
        return made


def decode_videos(directory, names):
    """Returns the checksums and times of each video's frames and sound."""
    inputs = [word for name in names for word in ("-i", name)]
    outputs = " ".join(
        f"-map {index}:v -map {index}:a -f framecrc {name}.crc" for index, name in enumerate(names)
    )
    run(directory, "ffmpeg", "-y", "-xerror", *inputs, *outputs.split())
    return {name: (directory / f"{name}.crc").read_text() for name in names}


def assert_are_clean(originals, served):
    """Checks that videos play as before, and that ExifTool finds the colors but no location."""
    videos = [name for name in originals if media_type(name).startswith("video/")]
    frames = []
    tags = []
    for version in (originals, served):
        with tempfile.TemporaryDirectory() as temporary:
            write(Path(temporary), version)
            frames.append(decode_videos(Path(temporary), videos))
            found = json.loads(run(temporary, "exiftool", "-json", "-n", "-ee", *version))
            tags.append({file["SourceFile"]: file for file in found})

    for name in videos:
        assert frames[1][name] == frames[0][name], f"{name} plays differently"

    for name, file in served.items():
        before, after = (found[name] for found in tags)
        assert has_location(before) or not name.startswith("located"), name
        assert not has_location(after), f"{name} tells its location: {after}"
        assert PLACE.encode() not in file, f"{name} contains its location"
        assert after.get("Rotation") == before.get("Rotation"), name
        if name.startswith("adobe"):
            assert {tag: str(after.get(tag)) for tag in ADOBE_RGB} == ADOBE_RGB, (name, after)


def has_location(tags):
    return any("GPS" in tag or "Location" in tag for tag in tags) or "48.858" in str(tags)
