#!/usr/bin/env bash
# Creates the demo's clip from ffmpeg's test sources, and lets the service itself transcode it.
#
#   sample/make.sh PATH_TO_THE_VIDEO_BINARY
#
# Browsers cache the files for a year, so a changed clip needs new URLs. Change its attempt id in
# src/sample.rs and in `LAYOUT` in src/ids.rs.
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
# The rings become finer toward the edge. They need many bits in 720p, and turn gray in 360p.
rings="color=size=304x304,format=gray,geq='if(lt(hypot(X-152,Y-152),152),128+70*cos(pow(hypot(X-152,Y-152),2)/150),20)'"
text="drawtext=font=sans:fontcolor=white:x=200"
picture="color=0x141414:size=1280x720:rate=10[ground]; $rings,trim=end_frame=1[rings]; smptebars=size=1280x64,crop=1280:16:0:0[bars];
    [ground][rings]overlay=784:208[both]; [both][bars]overlay=0:704,
    $text:y=260:fontsize=150:text='%{eif\:t\:d} s', $text:y=420:fontsize=30:text='Fine rings fade in 360p.'"
ffmpeg -v error -f lavfi -i "$picture" -f lavfi -i "$(beep 660)" -f lavfi -i "$(beep 440)" \
    -i eng.srt -i deu.srt -map 0 -map 1 -map 2 -map 3 -map 4 -t 10 \
    -c:v libx264 -preset ultrafast -qp 0 -c:a flac -c:s srt \
    -metadata:s:1 language=eng -metadata:s:2 language=deu -metadata:s:3 language=eng -metadata:s:4 language=deu clip.mkv

request() { curl --silent --fail --retry 10 --retry-connrefused -u ada:secret -H 'tus-resumable: 1.0.0' "$@"; }
upload=$(request -X POST -H "upload-length: $(wc -c <clip.mkv)" -w '%header{location}' $url/uploads)
request -X PATCH -H 'upload-offset: 0' -H 'content-type: application/offset+octet-stream' -T clip.mkv "$url$upload"
until request "$url/videos/${upload##*/}" | jq --exit-status .media >media.json; do sleep 1; done
rm -rf "$sample/clip"
cp -r data/video/video-objects/videos/*/* "$sample/clip"
cp media.json "$sample"
