#!/usr/bin/env bash
# Creates the clip of the demo from ffmpeg's test sources, and lets the service itself transcode it.
#
#   sample/make.sh PATH_OF_THE_PROGRAM_VIDEO
#
# Browsers keep the files for a year. If the clip changes, also change its attempt in src/sample.rs.
set -euo pipefail
sample=$(realpath "$(dirname "$0")") program=$(realpath "$1") url=http://127.0.0.1:18000
work=$(mktemp -d)
cd "$work"
"$program" --listen "${url#http://}" --no-demo --add-account ada --demo-password secret &
trap 'kill $!; wait; rm -r "$work"' EXIT

subtitles() { printf '1\n00:00:00,500 --> 00:00:04,500\n%s\n\n2\n00:00:05,000 --> 00:00:09,500\n%s\n' "$@"; }
subtitles "Move the slider." "The picture becomes coarser, but does not stop." >eng.srt
subtitles "Bewege den Regler." "Das Bild wird gröber, bleibt aber nicht stehen." >deu.srt
beep() { echo "aevalsrc='0.2*sin(2*PI*$1*t)*lt(mod(t,5),0.05)':s=48000"; }
# Small letters show the difference between the versions.
text="drawtext=font=sans:fontcolor=white:box=1:boxcolor=black:boxborderw=12:x=60"
ffmpeg -v error -f lavfi -i testsrc=size=1280x720:rate=10 -f lavfi -i "$(beep 660)" -f lavfi -i "$(beep 440)" \
    -i eng.srt -i deu.srt -map 0 -map 1 -map 2 -map 3 -map 4 -t 10 \
    -vf "$text:y=60:fontsize=15:text='You can read this in 720p, but hardly in 360p.'" \
    -c:v libx264 -preset ultrafast -qp 0 -c:a flac -c:s srt \
    -metadata:s:1 language=eng -metadata:s:2 language=deu -metadata:s:3 language=eng -metadata:s:4 language=deu clip.mkv

request() { curl --silent --fail --retry 10 --retry-connrefused -u ada:secret -H 'tus-resumable: 1.0.0' "$@"; }
upload=$(request -X POST -H "upload-length: $(wc -c <clip.mkv)" -w '%header{location}' $url/uploads)
request -X PATCH -H 'upload-offset: 0' -H 'content-type: application/offset+octet-stream' -T clip.mkv "$url$upload"
until request "$url/videos/${upload##*/}" | jq --exit-status .media >media.json; do sleep 1; done
rm -rf "$sample/clip"
cp -r data/video-objects/videos/*/* "$sample/clip"
cp media.json "$sample"
