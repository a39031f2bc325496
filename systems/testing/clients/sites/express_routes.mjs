// An Express app for the tests of rate limit rules. Each response has headers that say which
// handler ran, and which id it got from the path.
import express from "express";

const handler = (name) => (request, response) =>
  response.set({ "x-handler": name, "x-id": encodeURIComponent(request.params.id ?? "") }).end();

express()
  .get("/login", handler("login"))
  .get("/tasks/:id", handler("tasks"))
  .get("/items/:id", handler("items"))
  .use("/files", handler("files"))
  .get("/health", handler("health"))
  .use(handler("other"))
  .listen(process.argv[2].replace("unix:", ""));
