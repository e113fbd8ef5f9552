"""Use a database with the default settings of common drivers. The arguments are URLs."""

import asyncio
import sys
from concurrent.futures import ThreadPoolExecutor

import asyncpg
import dj_database_url
import django
import psycopg
import sqlalchemy
from django.conf import settings
from django.db import connections, transaction

# More than the pool has connections, so that a prepared statement meets several.
CLIENTS = 25
# More than psycopg runs before it prepares a statement.
ROUNDS = 8


def with_psycopg(url):
    with psycopg.connect(url) as link:
        for number in range(ROUNDS * 2):
            assert link.execute("select %s::int", [number]).fetchone() == (number,)
            link.commit() if number != ROUNDS else link.rollback()


async def with_asyncpg(url):
    link = await asyncpg.connect(url)
    for number in range(ROUNDS):
        assert await link.fetchval("select $1::int", number) == number
    await link.close()


def with_sqlalchemy(url):
    engine = sqlalchemy.create_engine(url)
    for number in range(ROUNDS):
        with engine.begin() as link:
            assert link.scalar(sqlalchemy.text("select cast(:n as int)"), {"n": number}) == number
    engine.dispose()


def with_django(alias):
    """Run Django's test runner as far as it concerns the server: create a database, use it, and drop it."""
    link = connections[alias]
    name = link.settings_dict["NAME"]
    link.creation.create_test_db(verbosity=0, autoclobber=True)
    with transaction.atomic(using=alias), link.cursor() as cursor:
        cursor.execute("create extension vector; create table t (v vector(2)); select current_database()")
        cursor.execute("select current_database()")
        assert cursor.fetchone() == (f"test_{name}",)
    link.creation.destroy_test_db(name, verbosity=0)


urls = dict(zip(["default", "pool"], sys.argv[1:], strict=True))
settings.configure(DATABASES={alias: dj_database_url.parse(url) for alias, url in urls.items()})
django.setup()
for alias, url in urls.items():
    for client in (with_psycopg, lambda url: asyncio.run(with_asyncpg(url)), with_sqlalchemy):
        with ThreadPoolExecutor(CLIENTS) as pool:
            list(pool.map(client, [url] * CLIENTS))
    with_django(alias)
