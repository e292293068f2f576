"""A stand-in for YaCy, with what was seen of version 1.940 or read in its source:

- Pages ending in _p need a digest login. A shutdown or a deletion also needs the token from its page's header.
- YACY_FOO_BAR overrides foo.bar. The heap of the first start is 600 MB, unless _JAVA_OPTIONS has one.
- Each network has an index of its own.
- A new crawl ends a pause, and drops the queue of its host. A pause outlasts a restart.
- range=subpath drops the port and keeps the whole path. Links with a query need crawlingQ. robots.txt is obeyed.
- A crawl's first page may redirect anywhere, but only what its filter matches is indexed.
- A failure or redirect is an entry of the index, unless the address is still on the list of rejected ones.
- An address is visited once, until a crawl starts at its server. An unknown extension needs crawlerAlwaysCheckMediaType.
- A page with `noindex` is only on the list of rejected ones.
- ViewFile.html needs the login, decodes its URL twice, and indexes the page that it shows.
- A refused start is a "success". An ended crawl stays alive. Solr shows an entry after 5 s.
- Snippets have HTML's entities. The first search with several hits leaves the first one out, but not its comma.
- The crawler halts silently above a load, which the first start sets. It pauses below 4 GiB of free space.
- A kill loses the queue. So does SIGTERM, if the stop takes more than 30 s.

STANDIN_STOP_S     seconds it takes to stop (default 0)
STANDIN_START_S    seconds before the port answers (default 0)
"""

import hashlib
import html
import json
import os
import re
import shutil
import signal
import threading
import time
from contextlib import suppress
from datetime import datetime
from html.entities import codepoint2name
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, quote, unquote_plus, urljoin, urlparse, urlsplit
from urllib.request import parse_http_list, parse_keqv_list
from urllib.robotparser import RobotFileParser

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


def documents() -> dict[str, dict[str, Any]]:
    """The fields of each entry, by its URL. A URL alone is an empty page, and one with `null` was deleted."""
    with lock:
        lines = [line.partition(" ") for line in index.read_text(encoding="utf-8").splitlines()]
    last = {url: json.loads(fields or "{}") for url, _, fields in lines if url != "#"}
    blank = {"text": "", "httpstatus_i": 200, "load_date_dt": 0}
    return {url: {**blank, "sku": url, **fields} for url, fields in last.items() if fields is not None}


def matches(entry: dict[str, Any], field: str, wanted: str) -> bool:
    value = entry.get(field, [])
    if wanted.startswith("["):
        least = wanted[1:].split()[0]
        return bool((value or 0) >= (int(least) if least.isdigit() else datetime.fromisoformat(least).timestamp()))
    pattern = wanted[1:-1] if wanted.startswith("/") else wanted.replace("*", ".*")
    return any(re.fullmatch(pattern, str(it)) for it in (value if isinstance(value, list) else [value]))


def select(query: str) -> list[dict[str, Any]]:
    """Knows clauses with + or -. In a regular expression, Lucene gives a meaning to more signs than Java."""
    clause = re.compile(r'([+-])(\w+):(/(?:\\.|[^\\/"#&<>@~])+/|\[\S+ TO \*\]|\w+\*?)(?: |$)')
    if clause.sub("", query):
        raise ValueError(f"can't parse {query}")
    rules = clause.findall(query)
    return [it for it in documents().values() if all(matches(it, key, value) == (sign == "+") for sign, key, value in rules)]


def normal(url: str) -> str:
    parts = urlsplit(url)
    server = parts.netloc.lower().removesuffix(":443" if parts.scheme == "https" else ":80")
    path = parts.path if "%" in parts.path else quote(parts.path or "/", safe="/$+!*'(),;:@&=")
    return parts._replace(netloc=server, path=path, fragment="").geturl()


def load(url: str) -> tuple[str, str]:
    """The page, or else the address to which it redirects."""
    parts = urlsplit(url)
    connection = HTTPSConnection(parts.netloc, timeout=20) if parts.scheme == "https" else HTTPConnection(parts.netloc, timeout=20)
    try:
        connection.request("GET", quote(parts._replace(scheme="", netloc="").geturl(), safe="%?/$+!*'(),;:@&="))
        answer = connection.getresponse()
        if 300 <= answer.status < 310:
            return "", normal(urljoin(url, answer.getheader("Location", "")))
        if answer.status != 200:
            raise OSError(f"REJECTED EMPTY RESPONSE BODY 'HTTP/1.0 {answer.status} {answer.reason}' for URL '{url}'$")
        return answer.read().decode(errors="replace"), ""
    except HTTPException as why:
        raise OSError(str(why)) from why
    finally:
        connection.close()


def links_in(url: str, page: str) -> list[str]:
    return sorted({normal(urljoin(url, html.unescape(link))) for link in re.findall('href="([^"]*)"', page)})


def scrape(url: str) -> tuple[str, list[str]]:
    """The address at which the redirects end, and the links of its page."""
    for _ in range(6):
        page, moved_to = load(url)
        if not moved_to:
            return url, links_in(url, page)
        url = moved_to
    raise OSError("retry counter exceeded")


def view(url: str, mode: str) -> str:
    try:
        url, links = scrape(url)
    except OSError as why:
        return f"<tt>error loading resource: {why}</tt>"
    append(url + " " + json.dumps({"collection_sxt": ["robot_snippetGlobalText"], "load_date_dt": time.time()}))
    if mode == "links":
        return "".join(f'<tt><a href="{link}">{link}</a></tt>' for link in links)
    return f"<dt>dc:identifier</dt><dd>{url}</dd>"


def is_allowed(url: str) -> bool:
    address = urljoin(url, "/robots.txt")
    if address not in robots:
        robots[address] = RobotFileParser()
        try:
            robots[address].parse(load(address)[0].splitlines())
        except OSError:
            robots[address].parse([])
    return robots[address].can_fetch("yacybot", url)


def has_parser(url: str, order: dict[str, str]) -> bool:
    return "crawlerAlwaysCheckMediaType" in order or os.path.splitext(urlsplit(url).path)[1] in ("", ".html", ".htm", ".php", ".txt")


def visit(url: str, depth: int, handle: str, order: dict[str, str]) -> None:
    def accepts(link: str) -> bool:
        return bool(re.fullmatch(order["mustmatch"], link, re.I)) and ("?" not in link or order.get("crawlingQ") == "on")

    def stack(link: str, at: int) -> None:
        is_wanted = at == 0 or (accepts(link) and at <= int(order["crawlingDepth"]))
        if is_wanted and has_parser(link, order) and link not in seen:
            seen.add(link)
            queue.append((link, at, handle))

    def store(**fields: object) -> None:
        fields.update(collection_sxt=order["collection"].split(","), crawldepth_i=depth, load_date_dt=time.time())
        append(f"{url} {json.dumps(fields)}")

    def reject(why: str) -> None:
        if url not in rejected:
            rejected[url] = why
            store(httpstatus_i=-1, failreason_s=why)

    if not is_allowed(url):
        reject("FINAL_ROBOTS_RULE denied by robots.txt")
        return
    try:
        page, moved_to = load(url)
        if moved_to:
            stack(moved_to, depth)
            raise OSError(f"CRAWLER Redirect of URL={url} to {moved_to} placed on crawler queue for double-check")
    except OSError as why:
        reject(f"TEMPORARY_NETWORK_FAILURE cannot load: load error - {why}")
        return
    if accepts(url):
        if re.search("<meta[^>]*noindex", page) and order.get("obeyHtmlRobotsNoindex") == "on":
            rejected.setdefault(url, "FINAL_PROCESS_CONTEXT denied by rule in document, process case=LOCAL_CRAWLING")
        else:
            store(text=html.unescape(" ".join(re.sub("<[^>]*>", " ", page).split())))
        for link in links_in(url, page):
            stack(link, depth + 1)


def crawl() -> None:
    while True:
        time.sleep(int(settings["50_localcrawl_busysleep"]) / 1000 if queue else 0.2)
        if shutil.disk_usage(DATA).free < 4 << 30 and settings.get(PAUSED) != "true":
            configure({PAUSED: "true"})
        is_loaded = os.getloadavg()[0] > float(settings["50_localcrawl_loadprereq"])
        if not queue or is_loaded or settings.get(PAUSED) == "true":
            continue
        url, depth, handle = entry = queue[0]
        if order := profiles.get(handle):
            visit(url, depth, handle, order)
        with suppress(ValueError):
            queue.remove(entry)


def status() -> str:
    crawls = "".join(
        f"<crawl><name>{order['name']}</name><handle>{handle}</handle><status>alive</status></crawl>"
        for handle, order in list(profiles.items())
    )
    state = "paused" if settings.get(PAUSED) == "true" else "running"
    return (
        f"<status><memory><max>{heap}</max></memory><dbsize><urlpublictext>{len(documents()):,}</urlpublictext></dbsize>"
        f"<loaderqueue><size>0</size></loaderqueue><localcrawlerqueue><size>{len(queue):,}</size><state>{state}</state>"
        f"</localcrawlerqueue><crawls>{crawls}</crawls></status>"
    )


def start_crawl(given: dict[str, str]) -> str:
    url = normal(given["crawlingURL"])
    parts = urlsplit(url)
    order = {"mustmatch": ".*", "collection": "user", "name": parts.hostname or ""} | given
    if order.get("range") == "subpath":
        order["mustmatch"] = f"https?://(www.)?{re.escape(order['name'].removeprefix('www.'))}{parts.path}.*"
    handle = md5("".join(order[key] for key in ("name", "mustmatch", "crawlingDepth", "collection")))[:12]
    profiles[handle] = order
    seen.difference_update([link for link in list(seen) if urlsplit(link)[:2] == parts[:2]])
    seen.add(url)
    queue[:] = [entry for entry in queue if urlsplit(entry[0]).netloc != parts.netloc]
    for link, fields in documents().items():
        if link == url or ("failreason_s" in fields and urlsplit(link).netloc == parts.netloc):
            append(f"{link} null")
    try:
        scrape(url)
    except OSError as why:
        rejected[url] = f"FINAL_LOAD_CONTEXT {why}"
        return f"Crawling of '{url}' failed. Reason: scraper cannot load URL: {why}/"
    if not has_parser(url, order):
        return f"Crawling of '{url}' failed. Reason: URL '{url}' file extension is not supported/"
    queue.append((url, 0, handle))
    configure({PAUSED: "false"})
    return f"Crawling of '{url}' started."


def steer_crawler(order: dict[str, str]) -> str:
    if "localcrawler" in (order.get("pause"), order.get("continue")):
        configure({PAUSED: str("pause" in order).lower()})
    if "terminate" in order:
        profiles.pop(order["handle"], None)
        queue[:] = [entry for entry in queue if entry[2] != order["handle"]]
    return start_crawl(order) if "crawlingstart" in order else ""


def search(words: list[str], count: int) -> str:
    items = []
    for entry in select("+httpstatus_i:200"):
        link, text = entry["sku"], entry["text"]
        if all(word in f"{link} {text}".lower() for word in words):
            snippet = text[:200].translate({code: f"&{name};" for code, name in codepoint2name.items()})
            items.append(json.dumps({"title": text[:60], "link": link, "description": f"<b>{snippet}</b>"}))
    if len(items) > 1 and not has_searched.is_set():
        has_searched.set()
        items[0] = ""
    return '{"channels": [{"items": [' + ",".join(items[:count]) + "]}]}"


def stop(limit_s: float) -> None:
    seconds = float(os.environ.get("STANDIN_STOP_S", "0"))
    print(f"standin: stopping, {seconds} s", flush=True)
    time.sleep(min(seconds, limit_s))
    if seconds <= limit_s:
        saved_queue.write_text(json.dumps([queue, profiles]))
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

    def submit(self, page: str, form: dict[str, str]) -> None:
        token = md5(TOKEN + page)
        if form and (self.command != "POST" or form.get("transactionToken") != token):
            self.answer("bad transaction", 400)
            return
        if page == "/IndexDeletion_p.html" and "engage-querydelete" in form:
            append("\n".join(["# deletion"] + [f"{entry['sku']} null" for entry in select(form["querydelete"])]))
        self.answer("<html></html>", header=("X-YaCy-Transaction-Token", token))
        if page == "/Steering.html" and "shutdown" in form:
            threading.Thread(target=stop, args=[float("inf")]).start()

    def do_GET(self) -> None:
        url = urlparse(self.path)
        query = dict(parse_qsl(url.query or self.rfile.read(int(self.headers.get("Content-Length", "0"))).decode()))
        if ("_p." in url.path or url.path in ("/Steering.html", "/ViewFile.html")) and not self.is_administrator():
            challenge = f'Digest realm="{settings["adminRealm"]}", nonce="{NONCE}", algorithm=MD5, qop="auth"'
            self.answer("", 401, ("WWW-Authenticate", challenge))
        elif url.path in ("/", "/Status.html", "/ConfigAccounts_p.html", "/ContentAnalysis_p.html"):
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
        elif url.path == "/Crawler_p.json":
            self.answer(json.dumps({"success": "true", "comment": steer_crawler(query)}))
        elif url.path == "/ViewFile.html":
            self.answer(view(normal(unquote_plus(query["url"])), query["viewMode"]))
        elif url.path == "/IndexCreateParserErrors_p.html":
            if "clearRejected" in query:
                rejected.clear()
            row = '<tr><td><a href="{}"></a></td><td>{}</td></tr>'
            self.answer("".join(row.format(html.escape(link), html.escape(why)) for link, why in reversed(list(rejected.items()))))
        elif url.path == "/ConfigProperties_p.html":
            configure({query["key"]: query["value"]})
            self.answer("<html></html>")
        elif url.path in ("/Steering.html", "/IndexDeletion_p.html"):
            self.submit(url.path, query)
        elif url.path == "/solr/select":
            found = [entry for entry in select(query["q"]) if entry["load_date_dt"] < time.time() - 5]
            reasons = [it["failreason_s"] for it in found[: int(query.get("rows", "10"))] if "failreason_s" in it]
            rows = "".join(f'<doc><str name="failreason_s">{html.escape(why)}</str></doc>' for why in reasons)
            self.answer(f'<response><result name="response" numFound="{len(found)}" start="0">{rows}</result></response>')
        elif url.path == "/yacysearch.json":
            self.answer(search(query.get("query", "").lower().split(), int(query.get("maximumRecords", "10"))))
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
saved: Any = json.loads(saved_queue.read_text()) if saved_queue.exists() else [[], {}]
queue: list[tuple[str, int, str]] = [(url, depth, handle) for url, depth, handle in saved[0]]
profiles: dict[str, dict[str, str]] = saved[1]
saved_queue.unlink(missing_ok=True)
append("# started")
seen = set(documents())
rejected: dict[str, str] = {}
robots: dict[str, RobotFileParser] = {}
has_searched = threading.Event()
threading.Thread(target=crawl, daemon=True).start()
server = ThreadingHTTPServer(("0.0.0.0", int(settings["port"])), Handler)
threading.Thread(target=server.serve_forever, daemon=True).start()
while True:
    signal.pause()
