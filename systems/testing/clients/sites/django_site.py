"""A site for the tests of the gateway."""

from django.conf import settings
from django.core.management import execute_from_command_line
from django.http import HttpResponse, HttpResponseRedirect, StreamingHttpResponse
from django.urls import path

settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["a.test"],
    SECRET_KEY="test",
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
)


def login(request):
    response = HttpResponseRedirect(request.build_absolute_uri("/me"))
    response.set_cookie("user", request.POST["user"])
    response.set_cookie("theme", "dark")
    return response


def me(request):
    client = request.headers.get("X-Authenticated-Client", "-")
    return HttpResponse(
        " ".join([request.COOKIES.get("user", "-"), request.COOKIES.get("theme", "-"), client])
    )


urlpatterns = [
    path("login", login),
    path("me", me),
    path("upload", lambda request: HttpResponse(request.body)),
    path(
        "download", lambda request: StreamingHttpResponse("0123456789" * 1000 for _ in range(300))
    ),
    path("admin/<path:page>", lambda request, page: HttpResponse("secret")),
]
execute_from_command_line()
