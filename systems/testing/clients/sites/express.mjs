// A site for the tests of the gateway.
import express from "express";

const app = express().set("trust proxy", "loopback");
app.post("/login", express.urlencoded(), (request, response) => {
  response.cookie("user", request.body.user).cookie("theme", "dark");
  response.redirect(`${request.protocol}://${request.host}/me`);
});
app.get("/me", (request, response) => {
  const cookies = (request.get("cookie") ?? "").split("; ").map((cookie) => cookie.split("="));
  const { user = "-", theme = "-" } = Object.fromEntries(cookies);
  response.send(`${user} ${theme} ${request.get("x-authenticated-client") ?? "-"}`);
});
app.post("/upload", express.raw({ limit: "10mb" }), (request, response) =>
  response.send(request.body),
);
app.get("/download", (_, response) => response.send("0123456789".repeat(300_000)));
app.use("/admin", (_, response) => response.send("secret"));

const [host, port] = process.argv[2].split(":");
app.listen(port, host);
