"""A site for the tests of the gateway."""

from flask import Flask, redirect, request, url_for

app = Flask(__name__)


@app.post("/login")
def login():
    response = redirect(url_for("me", _external=True))
    response.set_cookie("user", request.form["user"])
    response.set_cookie("theme", "dark")
    return response


@app.get("/me")
def me():
    client = request.headers.get("X-Authenticated-Client", "-")
    return " ".join([request.cookies.get("user", "-"), request.cookies.get("theme", "-"), client])


@app.post("/upload")
def upload():
    return request.get_data()


@app.get("/download")
def download():
    return ("0123456789" * 1000 for _ in range(300))


@app.get("/large")
def large():
    return b"x" * 8_000_000


@app.get("/admin/<path:page>")
def admin(page):
    return "secret"
