"""A Django app with a page for each of its stores. Its connections persist, and have no timeouts."""

import os
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from urllib.parse import urlsplit

import pymysql  # type: ignore[import-untyped,unused-ignore]
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.db import connections
from django.http import HttpRequest, HttpResponse
from django.urls import path
from redis import Redis
from rq import Queue

pymysql.install_as_MySQLdb()
PERSISTENT = {"CONN_MAX_AGE": None, "CONN_HEALTH_CHECKS": True}
PROCESS = uuid.uuid4().hex
QUEUE = Queue(connection=Redis.from_url(os.environ.get("REDIS_URL", "redis://")))


def database(engine: str, variable: str) -> dict[str, object]:
    url = urlsplit(os.environ.get(variable, ""))
    login = {"USER": url.username, "PASSWORD": url.password, "HOST": url.hostname, "PORT": url.port}
    return {"ENGINE": f"django.db.backends.{engine}", "NAME": "app", **login, **PERSISTENT}


def visit(alias: str) -> str:
    with connections[alias].cursor() as cursor:
        cursor.execute("create table if not exists visits (id char(32) primary key)")
        cursor.execute("insert into visits values (%s)", [uuid.uuid4().hex])
        cursor.execute("select count(*) from visits")
        return str(cursor.fetchone()[0])


def work() -> str:
    job = QUEUE.enqueue("os.getppid", result_ttl=10, ttl=10)
    for _ in range(150):
        if (worker := job.return_value(refresh=True)) is not None:
            return str(worker)
        time.sleep(0.01)
    raise TimeoutError("no worker has run the job")


def upload() -> str:
    Path("/uploads", uuid.uuid4().hex).write_bytes(os.urandom(20_000))
    return str(len(os.listdir("/uploads")))


PAGES: dict[str, Callable[[], str]] = {
    "": lambda: "shop",
    "postgres": lambda: visit("default"),
    "mysql": lambda: visit("mysql"),
    "redis": work,
    "uploads": upload,
}


def show(_request: HttpRequest, name: str = "") -> HttpResponse:
    return HttpResponse(f"{PROCESS} {PAGES[name]()}")


settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["*"],
    DATABASES={"default": database("postgresql", "DATABASE_URL"), "mysql": database("mysql", "MYSQL_URL")},
)
urlpatterns = [path("", show), path("<name>", show)]
application = get_wsgi_application()
