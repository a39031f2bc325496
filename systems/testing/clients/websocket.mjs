// Exchanges WebSocket messages with an Express server behind the gateway, with and without TLS.
import assert from "node:assert/strict";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import express from "express";
import { WebSocket, WebSocketServer } from "ws";

const [server, certificate, ...urls] = process.argv.slice(2);
const [host, port] = server.split(":");
const app = express().listen(port, host);
const echo = new WebSocketServer({ server: app });
echo.on("connection", (socket) =>
  socket.on("message", (data, binary) => socket.send(data, { binary })),
);
await once(echo, "listening");

for (const url of urls) {
  const socket = new WebSocket(url, { ca: readFileSync(certificate), servername: "a.test" });
  await once(socket, "open");
  for (const message of ["hello", "x".repeat(5_000_000)]) {
    socket.send(message);
    const [answer] = await once(socket, "message");
    assert.ok(answer.toString() === message, `${answer.length} bytes came back`);
  }
  socket.ping();
  await once(socket, "pong");
  socket.close(4000, "done");
  const [code, reason] = await once(socket, "close");
  assert.deepEqual([code, reason.toString()], [4000, "done"]);
}
app.close();
app.closeAllConnections();
console.log("passed");
