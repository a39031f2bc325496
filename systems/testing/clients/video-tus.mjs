// Uploads a file with tus-js-client, through a proxy that cuts the connection after every 4 MB.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, createServer } from "node:net";
import { Upload } from "tus-js-client";

const [url, token, path] = process.argv.slice(2);

let cuts = 0;
const proxy = createServer((client) => {
  const server = connect(new URL(url).port, "127.0.0.1");
  server.pipe(client);
  client.on("data", (bytes) => {
    if (client.bytesRead < 4e6) return server.write(bytes);
    cuts += 1;
    client.destroy();
  });
  client.on("error", () => {}).on("close", () => server.end());
  server.on("error", () => client.destroy());
}).listen(0, "127.0.0.1");
await once(proxy, "listening");

// Uploads a file through the proxy, and returns the finished upload.
function uploadFile(file, options) {
  return new Promise((resolve, reject) => {
    const upload = new Upload(file, {
      endpoint: `http://127.0.0.1:${proxy.address().port}/uploads`,
      headers: { authorization: `Bearer ${token}` },
      retryDelays: Array(30).fill(300),
      onSuccess: () => resolve(upload),
      onError: reject,
      ...options,
    });
    upload.start();
  });
}

const small = await uploadFile(Buffer.from("three small chunks"), {
  chunkSize: 6,
  overridePatchMethod: true,
});
await small.abort(true);

await uploadFile(readFileSync(path), {
  metadata: { filename: "Grüße.mp4", filetype: "video/mp4" },
});
assert.ok(cuts >= 2, `${cuts} cuts`);
console.log("passed");
process.exit();
