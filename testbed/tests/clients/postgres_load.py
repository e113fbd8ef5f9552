"""Open connections until one is refused, and run queries on all of them at once. Prints their number."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg

QUERIES = [
    "select count(*) from information_schema.columns where table_name = 'orders'",
    # A sort that fills work_mem, which it holds while the others run theirs.
    "begin; declare sorted cursor for select repeat('x', 500) || generate_series(1, 10000) order by 1; fetch sorted",
    "commit",
]
# More than any plan has.
ATTEMPTS = 480

links = []
try:
    while len(links) < ATTEMPTS:
        links.append(psycopg.connect(sys.argv[1], autocommit=True))
except psycopg.OperationalError as error:
    assert "remaining connection slots" in str(error) or "too many clients" in str(error), error
with ThreadPoolExecutor(len(links)) as pool:
    for query in QUERIES:
        list(pool.map(lambda link, query=query: link.execute(query), links))
sys.stdout.write(f"{len(links)}\n")
