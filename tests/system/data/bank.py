# A bank that keeps its accounts in the database that $DATABASE names, and uploads in ./uploads.
#
# A transfer changes two accounts that lie far apart, and records its number. A copy of the files
# that mixes two moments usually starts without complaint, but fails `audit`.
import contextlib, ctypes, os, random, socket, sqlite3, sys, threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

ACCOUNTS, BALANCE = 4000, 100


def library(name, **results):
    loaded = ctypes.CDLL(name)
    for function, result in results.items():
        getattr(loaded, function).restype = result
    return loaded


class Pointer(ctypes.c_void_p):
    """Unlike its base class, it is not turned into a number when a function returns it."""


class Sql:
    def create(self):
        self.run("create table accounts (id int primary key, balance int, moves int, address text)")
        self.run("create table transfers (id int primary key)")
        rows = (f"({id}, {BALANCE}, 0, '{os.urandom(500).hex()}')" for id in range(ACCOUNTS))
        self.run("insert into accounts values " + ",".join(rows))

    def transfer(self, number, changes):
        self.run("begin")
        for id, amount in changes:
            change = f"balance = balance + {amount}, moves = moves + 1"
            self.run(f"update accounts set {change} where id = {id}")
        self.run(f"insert into transfers values ({number})")
        self.run("commit")

    def totals(self):
        return [self.run(f"select sum({it}) from accounts")[0] for it in ("balance", "moves")]

    def transfers(self):
        return self.run("select id from transfers")


class Postgres(Sql):
    def __init__(self, host="db"):
        text = ctypes.c_char_p
        self.c = library(
            "libpq.so.5", PQconnectdb=Pointer, PQexec=Pointer, PQgetvalue=text, PQerrorMessage=text
        )
        self.link = self.c.PQconnectdb(f"host={host} user=postgres connect_timeout=5".encode())

    def run(self, text):
        result = self.c.PQexec(self.link, text.encode())
        if self.c.PQresultStatus(result) not in (1, 2):
            raise OSError(self.c.PQerrorMessage(self.link))
        rows = [self.c.PQgetvalue(result, row, 0).decode() for row in range(self.c.PQntuples(result))]
        self.c.PQclear(result)
        return rows

    def close(self):
        self.c.PQfinish(self.link)


class Mariadb(Sql):
    def __init__(self):
        self.c = library(
            "libmariadb.so.3",
            mysql_init=Pointer,
            mysql_store_result=Pointer,
            mysql_fetch_row=ctypes.POINTER(ctypes.c_char_p),
            mysql_error=ctypes.c_char_p,
        )
        self.link = self.c.mysql_init(None)
        self.c.mysql_real_connect(self.link, b"db", b"bank", b"", b"bank", 3306, None, None)

    def run(self, text):
        if self.c.mysql_query(self.link, text.encode()):
            raise OSError(self.c.mysql_error(self.link))
        rows, result = [], self.c.mysql_store_result(self.link)
        while result and (row := self.c.mysql_fetch_row(result)):
            rows.append(row[0].decode())
        self.c.mysql_free_result(result)
        return rows

    def close(self):
        self.c.mysql_close(self.link)


class Sqlite(Sql):
    def __init__(self):
        self.link = sqlite3.connect("db/bank.sqlite3", isolation_level=None, check_same_thread=False)
        self.run("pragma synchronous = off")

    def run(self, text):
        return [str(row[0]) for row in self.link.execute(text)]

    def close(self):
        self.link.close()


class Redis:
    def __init__(self):
        self.link = socket.create_connection(("db", 6379), timeout=8).makefile("rwb")

    def run(self, text):
        self.link.write(text.encode() + b"\r\n")
        self.link.flush()
        return self.answer()

    def answer(self):
        line = self.link.readline().decode().strip()
        if line[:1] in ("", "-"):
            raise OSError(line)
        if line[0] == "*":
            return [self.answer() for _ in range(int(line[1:]))]
        return self.link.readline().decode().strip() if line[0] == "$" else line[1:]

    def create(self):
        self.run("hset balances " + " ".join(f"{id} {BALANCE}" for id in range(ACCOUNTS)))

    def transfer(self, number, changes):
        self.run("multi")
        for id, amount in changes:
            self.run(f"hincrby balances {id} {amount}")
            self.run(f"hincrby moves {id} 1")
        self.run(f"sadd transfers {number}")
        self.run("exec")

    def totals(self):
        return [sum(map(int, self.run(f"hvals {it}"))) for it in ("balances", "moves")]

    def transfers(self):
        return self.run("smembers transfers")

    def close(self):
        self.link.close()


def transfer(database, number):
    amount = random.randrange(1, 50)
    first, last = random.randrange(100), ACCOUNTS - 1 - random.randrange(100)
    database.transfer(number, [(first, amount), (last, -amount)])
    return "done"


def audit(database, _):
    """Answers with the numbers of all transfers if the books are right."""
    try:
        total, moves = map(int, database.totals())
        numbers = database.transfers()
    except sqlite3.DatabaseError as error:
        return f"wrong sum: {error}"
    if (total, moves) != (ACCOUNTS * BALANCE, 2 * len(numbers)):
        return f"wrong sum: {total} after {moves} changes in {len(numbers)} transfers"
    return " ".join(numbers)


def upload(_, name):
    """The noise keeps a compressor from hiding the name."""
    with open(f"uploads/{name}", "wb") as file:
        file.write(os.urandom(200_000) + name.encode() + os.urandom(200_000))
    return "done"


def uploads(*_):
    names = sorted(os.listdir("uploads"))
    return " ".join(name for name in names if name.encode() in open(f"uploads/{name}", "r+b").read())


def front(database, _):
    """Runs the release's own query, after it has called those that $CALLS lists."""
    for address in os.environ.get("CALLS", "").split():
        host, port = address.split(":")
        with contextlib.suppress(OSError):
            if port == "5432":
                Postgres(host).run("insert into calls values (1)")
            else:
                socket.create_connection((host, port), timeout=2).close()
    return " ".join(database.run(os.environ.get("QUERY", "select 1")))


PAGES = {
    "address": lambda _, name: socket.gethostbyname(name),
    "create": lambda database, _: database.create() or "done",
    "sql": lambda database, text: " ".join(database.run(text)),
    **{page.__name__: page for page in (transfer, audit, upload, uploads, front)},
}
lock, connection = threading.Lock(), None


def answer(page, argument):
    """Uses one connection, and replaces it after an error."""
    global connection
    with lock:
        try:
            connection = connection or globals()[os.environ["DATABASE"]]()
            return 200, PAGES[page](connection, argument)
        except (OSError, sqlite3.Error) as error:
            if connection:
                connection.close()
            connection = None
            return 500, repr(error)


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        page, _, argument = unquote(self.path[1:].partition("?")[0]).partition("/")
        status, text = answer(page, argument) if page else (200, "open")
        if status == 500 and page == "front":
            print(f"LookupError: {self.path} {self.headers['Cookie']}", file=sys.stderr, flush=True)
        self.send_response(status)
        self.send_header("Content-Length", len(text.encode()))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


if sys.argv[1:2] == ["migrate"]:
    exec(os.environ.get("FIRST", ""))
    status, text = answer("sql", sys.argv[2])
    sys.exit(0 if status == 200 else text)
if os.path.exists("uploads/poison"):
    sys.exit("the uploads are poisoned")
ThreadingHTTPServer(("0.0.0.0", int(os.environ["PORT"])), Handler).serve_forever()
