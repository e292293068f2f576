"""A stand-in for YaCy, with what was seen of version 1.940:

- Pages ending in _p need a digest login. A shutdown request also needs the token from a header.
- YACY_FOO_BAR overrides foo.bar. The heap of the first start is 600 MB, unless _JAVA_OPTIONS has one.
- Each network has an index of its own.
- A new crawl ends a pause, and drops the queue of its host. A pause outlasts a restart.
- The crawler halts silently above a load, which the first start sets. It pauses below 4 GiB of free space.
- A kill loses the queue. So does SIGTERM, if the stop takes more than 30 s.

STANDIN_STOP_S     seconds it takes to stop (default 0)
STANDIN_START_S    seconds before the port answers (default 0)
"""

import hashlib
import json
import os
import re
import shutil
import signal
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urljoin, urlparse
from urllib.request import parse_http_list, parse_keqv_list, urlopen

DATA = Path("/opt/yacy_search_server/DATA")
DEFAULTS = Path("/opt/yacy_search_server/defaults/yacy.init")
SETTINGS = DATA / "SETTINGS/yacy.conf"
PAUSED = "50_localcrawl_isPaused"
NONCE, TOKEN = os.urandom(8).hex(), os.urandom(8).hex()
lock = threading.RLock()


def md5(text: str) -> str:
    return hashlib.md5(text.encode()).hexdigest()


def read_settings(path: Path) -> dict[str, str]:
    lines = path.read_text(encoding="utf-8").splitlines() if path.exists() else []
    return dict(line.split("=", 1) for line in lines if "=" in line)


def configure(changes: dict[str, str]) -> None:
    with lock:
        settings.update(changes)
        SETTINGS.parent.mkdir(exist_ok=True)
        SETTINGS.with_suffix(".new").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        SETTINGS.with_suffix(".new").rename(SETTINGS)


def append(line: str) -> None:
    """One line more in the index, on disk before it returns."""
    with lock, index.open("a", encoding="utf-8") as file:
        file.write(line + "\n")
        file.flush()
        os.fsync(file.fileno())


def documents() -> dict[str, str]:
    """The text of each page, by its URL."""
    lines = [line.partition(" ") for line in index.read_text(encoding="utf-8").splitlines()]
    return {url: text for url, _, text in lines if url != "#"}


def crawl() -> None:
    while True:
        time.sleep(int(settings["50_localcrawl_busysleep"]) / 1000 if queue else 0.2)
        if shutil.disk_usage(DATA).free < 4 << 30 and settings.get(PAUSED) != "true":
            configure({PAUSED: "true"})
        is_loaded = os.getloadavg()[0] > float(settings["50_localcrawl_loadprereq"])
        if not queue or is_loaded or settings.get(PAUSED) == "true":
            continue
        url, depth, folder = entry = queue[0]
        with suppress(OSError), urlopen(url, timeout=20) as answer:
            page = answer.read().decode()
            append(f"{url} {' '.join(re.sub('<[^>]*>', ' ', page).split())}")
            links = {urljoin(url, link) for link in re.findall('href="([^"]*)"', page)} - seen
            seen.update(links)
            queue.extend((link, depth - 1, folder) for link in sorted(links) if depth and link.startswith(folder))
        with suppress(ValueError):
            queue.remove(entry)


def status() -> str:
    hosts = {urlparse(url).hostname for url, _, _ in queue}
    crawls = "".join(f"<crawl><name>{host}</name><status>alive</status></crawl>" for host in hosts)
    state = "paused" if settings.get(PAUSED) == "true" else "running"
    return (
        f"<status><memory><max>{heap}</max></memory><dbsize><urlpublictext>{len(documents()):,}</urlpublictext></dbsize>"
        f"<loaderqueue><size>0</size></loaderqueue><localcrawlerqueue><size>{len(queue):,}</size><state>{state}</state>"
        f"</localcrawlerqueue><crawls>{crawls}</crawls></status>"
    )


def steer_crawler(order: dict[str, str]) -> None:
    if "crawlingstart" in order:
        url = order["crawlingURL"]
        queue[:] = [entry for entry in queue if urlparse(entry[0]).hostname != urlparse(url).hostname]
        seen.clear()
        seen.add(url)
        queue.append((url, int(order["crawlingDepth"]), urljoin(url, ".")))
    if "localcrawler" in (order.get("pause"), order.get("continue")) or "crawlingstart" in order:
        configure({PAUSED: str("pause" in order).lower()})


def stop(limit_s: float) -> None:
    seconds = float(os.environ.get("STANDIN_STOP_S", "0"))
    print(f"standin: stopping, {seconds} s", flush=True)
    time.sleep(min(seconds, limit_s))
    if seconds <= limit_s:
        saved_queue.write_text(json.dumps(queue))
        append("# stopped in order")
    os._exit(0)


class Handler(BaseHTTPRequestHandler):
    def answer(self, text: str, code: int = 200, header: tuple[str, str] = ("Server", "stand-in")) -> None:
        self.send_response(code)
        self.send_header(*header)
        self.send_header("Content-Length", str(len(text.encode())))
        self.end_headers()
        self.wfile.write(text.encode())

    def is_administrator(self) -> bool:
        kind, _, fields = self.headers.get("Authorization", "").partition(" ")
        if kind != "Digest":
            return False
        said, secret = parse_keqv_list(parse_http_list(fields)), settings["adminAccountBase64MD5"].removeprefix("MD5:")
        wanted = md5(f"{secret}:{NONCE}:{said['nc']}:{said['cnonce']}:auth:{md5(f'{self.command}:{self.path}')}")
        return said["response"] == wanted and said["username"] == settings["adminAccountUserName"]

    def do_GET(self) -> None:
        url = urlparse(self.path)
        query = dict(parse_qsl(url.query or self.rfile.read(int(self.headers.get("Content-Length", "0"))).decode()))
        if ("_p." in url.path or url.path == "/Steering.html") and not self.is_administrator():
            challenge = f'Digest realm="{settings["adminRealm"]}", nonce="{NONCE}", algorithm=MD5, qop="auth"'
            self.answer("", 401, ("WWW-Authenticate", challenge))
        elif url.path in ("/", "/Status.html", "/ConfigAccounts_p.html"):
            self.answer("<html><title>YaCy stand-in</title></html>")
        elif url.path == "/api/status_p.xml":
            self.answer(status())
        elif url.path == "/Network.xml":
            self.answer(f"<peers><your><type>{'junior' if network == 'freeworld' else 'virgin'}</type></your></peers>")
        elif url.path == "/yacy/hello.html":
            self.answer(f"yourip={self.client_address[0]}\nPort={settings['port']}\n")
        elif url.path == "/Crawler_p.html":
            steer_crawler(query)
            self.answer("<html></html>")
        elif url.path == "/ConfigProperties_p.html":
            configure({query["key"]: query["value"]})
            self.answer("<html></html>")
        elif url.path == "/Steering.html":
            self.answer("<html></html>", header=("X-YaCy-Transaction-Token", TOKEN))
            if self.command == "POST" and "shutdown" in query and query.get("transactionToken") == TOKEN:
                threading.Thread(target=stop, args=[float("inf")]).start()
        elif url.path == "/solr/select":
            found = [link for link in documents() if f'"{urlparse(link).hostname}"' in query["q"]]
            self.answer(f'<response><result name="response" numFound="{len(found)}" start="0"/></response>')
        elif url.path == "/yacysearch.json":
            words = query.get("query", "").lower().split()
            hits = {link: text for link, text in documents().items() if all(it in f"{link} {text}".lower() for it in words)}
            items = [{"title": text[:60], "link": link, "description": f"<b>{text[:200]}</b>"} for link, text in hits.items()]
            self.answer(json.dumps({"channels": [{"items": items[: int(query.get("maximumRecords", "10"))]}]}))
        else:
            self.answer("unknown to the stand-in", 404)

    do_POST = do_GET

    def log_message(self, format: str, *args: object) -> None:
        print("standin:", format % args, flush=True)


signal.signal(signal.SIGTERM, lambda *_: stop(30))
time.sleep(float(os.environ.get("STANDIN_START_S", "0")))
is_first_start = not SETTINGS.exists()
settings = read_settings(DEFAULTS) | read_settings(SETTINGS)
of_variables = {name[5:].lower().replace("_", "."): value for name, value in os.environ.items() if name[:5] == "YACY_"}
configure({name: value for name, value in of_variables.items() if name in settings})
if is_first_start:
    # YaCy takes twice the cores. Tests share their machine, so they would wait for one another.
    configure({"50_localcrawl_loadprereq": "200.0"})
of_script = "Xmx600m" if is_first_start else os.environ.get("YACY_JAVASTART_XMX", settings["javastart_Xmx"])
heap = int(re.sub(r"\D", "", os.environ.get("_JAVA_OPTIONS", of_script))) << 20
network = settings["network.unit.definition"].split(".")[-2]
index, saved_queue = DATA / "INDEX" / network / "standin.txt", DATA / "INDEX" / network / "queue.json"
index.parent.mkdir(parents=True, exist_ok=True)
saved = json.loads(saved_queue.read_text()) if saved_queue.exists() else []
queue: list[tuple[str, int, str]] = [(url, depth, folder) for url, depth, folder in saved]
saved_queue.unlink(missing_ok=True)
append("# started")
seen = set(documents())
threading.Thread(target=crawl, daemon=True).start()
server = ThreadingHTTPServer(("0.0.0.0", int(settings["port"])), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
while True:
    signal.pause()
