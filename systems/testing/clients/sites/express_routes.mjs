// Routes that name their handler and their parameter, for the tests of rate limit rules.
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
