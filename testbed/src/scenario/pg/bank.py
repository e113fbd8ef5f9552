"""write HISTORY WAY...: make transfers until the input ends. audit HISTORY MEMBER...: compare;
with UNTIL_MS in the environment, for a database that was restored to that moment."""

import json, os, random, sys, threading, time

import psycopg2

verb, history, *ways = sys.argv[1:]
notes = os.open(history, os.O_WRONLY | os.O_APPEND)
last, writer = 0, None


def connect(way, **more):
    connection = psycopg2.connect(way, connect_timeout=3, tcp_user_timeout=8000, keepalives_idle=2, keepalives_interval=2, **more)
    connection.autocommit = True
    return connection.cursor()


def write(way):
    global last, writer
    try:
        cursor, is_first = connect(way, target_session_attrs="read-write"), True
        while is_first or writer is cursor:
            name, amount = random.getrandbits(62), random.randint(-99, 99)
            payer, payee = sorted(random.sample(range(1, 501), 2))
            cursor.execute(
                f"insert into transfers values ({name}, {payer}, {payee}, {amount});"
                f"update accounts set balance = balance - ({amount}) where id = {payer};"
                f"update accounts set balance = balance + ({amount}) where id = {payee}"
            )
            last, writer, is_first = time.time(), cursor if is_first else writer, False
            os.write(notes, f"{int(last * 1000)} {name}\n".encode())
            ended.wait(0.02)
    except psycopg2.Error:
        pass


def hedge():
    """While nothing is acknowledged, try anew beside those that hang: the outage is then not that of a client's timeout."""
    while True:
        if time.time() - last > 0.25 and threading.active_count() < 60:
            for way in ways:
                threading.Thread(target=write, args=[way], daemon=True).start()
        ended.wait(0.25)


def ask(cursor, sql):
    cursor.execute(sql)
    return [row[0] for row in cursor]


def audit():
    members, end = [connect(way) for way in ways], time.time() + 30
    sums = "select sum(hashtext(t::text)) from transfers t union all select sum(hashtext(a::text)) from accounts a"
    while (differ := sum(ask(one, sums) != ask(members[0], sums) for one in members[1:])) and time.time() < end:
        ended.wait(0.05)
    until = int(os.environ.get("UNTIL_MS", time.time() * 1000 + 1000))
    told = {int(name) for at, name in map(str.split, open(history)) if int(at) < until}
    kept = ask(members[0], "select id from transfers")
    differ += ask(members[0], f"select count(*) from transfers where at > to_timestamp({until / 1000})")[0]
    wrong = ask(members[0], """select id from (select id, -balance from accounts union all select payee, amount from transfers
        union all select payer, -amount from transfers) moves (id, amount) group by id having sum(amount) <> 0""")
    return dict(acknowledged=len(told), lost=len(told - set(kept)), duplicated=len(kept) - len(set(kept)), divergent=differ + len(wrong))


ended = threading.Event()
if verb == "audit":
    print(json.dumps(audit()))
else:
    threading.Thread(target=hedge, daemon=True).start()
    sys.stdin.read()
    os._exit(0)
