"""A Flask app for the tests of rate limit rules.

Each response has headers that say which handler ran, and which id it got from the path.
"""

from urllib.parse import quote

from flask import Flask

app = Flask(__name__)


def handler(name):
    return lambda id="", rest="": ("", {"x-handler": name, "x-id": quote(str(id), safe="")})


app.get("/login", endpoint="login")(handler("login"))
app.get("/tasks/<id>", endpoint="task")(handler("tasks"))
app.get("/items/<int:id>", endpoint="item")(handler("items"))
app.get("/files/<path:rest>", endpoint="files")(handler("files"))
app.get("/health", endpoint="health")(handler("health"))
app.get("/<path:rest>", endpoint="other")(handler("other"))
