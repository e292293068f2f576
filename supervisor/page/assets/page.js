// Keeps the login, keeps the screen up to date, and sends forms. src/login.rs says why the login is no cookie.
"use strict";

const SILENT_MAX_MS = 2500; // two of the server's beats
const RETRY_MS = 1000;
const TAP_WAIT_MS = 700;
const BRIEF_MS = 6000;
const LOG_LINES_MAX = 2000;
const ANSWER_MAX_MS = 45000;

const find = (selector) => document.querySelector(selector);
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
const isHtml = (response) => response.headers.get("Content-Type")?.startsWith("text/html");
let body, live, lost, toast, said;

// Every request goes through here, since the browser itself sends no login.
async function request(url, { headers = {}, ...options } = {}) {
  const token = localStorage.getItem("login");
  if (token) headers.Authorization = `Bearer ${token}`;
  const response = await fetch(url, { headers, signal: AbortSignal.timeout(ANSWER_MAX_MS), ...options });
  const given = response.headers.get("X-Login");
  if (given) localStorage.setItem("login", given);
  return response;
}

// Changes `old` to be like `fresh`, and keeps the elements that stay, with their focus and what was typed.
function morph(old, fresh) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if (old.hasAttribute("data-keep")) return;
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  let next = old.firstChild;
  const removeUpTo = (end) => {
    while (next !== end) {
      const gone = next;
      next = next.nextSibling;
      gone.remove();
    }
  };
  for (const child of [...fresh.childNodes]) {
    let same = next;
    while (same && !(same.nodeName === child.nodeName && same.id === child.id)) same = same.nextSibling;
    if (!same) {
      old.insertBefore(child, next);
      continue;
    }
    removeUpTo(same);
    morph(same, child);
    next = same.nextSibling;
  }
  removeUpTo(null);
}

let pieces = [];
let stream, silence, retry;
let heardAt = new Date();

function draw() {
  if (!pieces.length) return;
  morph(find("main"), parse(pieces.join("")).querySelector("main"));
}

function showContact(label) {
  body.classList.toggle("live", Boolean(label));
  body.classList.toggle("lost", !label);
  lost.hidden = Boolean(label);
  const since = heardAt.toLocaleTimeString(document.documentElement.lang, { timeStyle: "short", hourCycle: "h23" });
  const words = label ? "" : live.dataset.lost.replace("{}", since);
  if (lost.firstChild.textContent !== words) lost.firstChild.textContent = words;
  live.textContent = label ?? "";
}

function disconnect() {
  stream?.abort();
  clearTimeout(silence);
  clearTimeout(retry);
}

// What the page shows may be hours old when it is seen again.
function fallAsleep() {
  sendTapsNow();
  body.classList.remove("live");
  body.classList.add("asleep");
  live.textContent = "";
}

// Reads server-sent events until they end. An EventSource can't send the login.
async function follow(url, signal, takers) {
  const response = await request(url, { signal });
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let piece = await reader.read(); !piece.done; piece = await reader.read()) {
    const events = (rest + piece.value).split("\n\n");
    rest = events.pop();
    for (const event of events) {
      const [, name, data] = event.match(/^event: (\w+)\ndata: (.*)$/s);
      if (!signal.aborted) takers[name](JSON.parse(data));
    }
  }
}

// A radiator that loses its power closes no connection, so silence counts as a failure too.
function connect() {
  disconnect();
  if (!live?.dataset.lost) return;
  // A browser has only six connections for a site.
  if (document.hidden) return fallAsleep();
  const expectWithin = (ms) => {
    clearTimeout(silence);
    silence = setTimeout(() => {
      showContact(null);
      connect();
    }, ms);
  };
  const takers = {
    beat() {
      if (body.classList.contains("live")) heardAt = new Date();
      expectWithin(SILENT_MAX_MS);
    },
    main({ count, changed, time }) {
      pieces = Object.assign(pieces, changed).slice(0, count);
      heardAt = new Date();
      draw();
      body.classList.remove("asleep");
      showContact(time);
    },
    log: addToLog,
    gone() {
      disconnect();
      retry = setTimeout(() => location.reload(), RETRY_MS / 4);
    },
  };
  stream = new AbortController();
  const { signal } = stream;
  const tryAgain = () => {
    if (signal.aborted) return;
    disconnect();
    showContact(null);
    retry = setTimeout(connect, RETRY_MS);
  };
  expectWithin(SILENT_MAX_MS);
  const screen = encodeURIComponent(location.pathname + location.search);
  follow(`/stream?screen=${screen}`, signal, takers).then(tryAgain, tryAgain);
}

const filterLine = (line) => {
  line.hidden = !line.textContent.toLowerCase().includes(find("#filter").value.toLowerCase());
};

let logFrame = null;

function addToLog({ text, anew }) {
  const log = find("#log");
  if (logFrame === null) {
    const isAtEnd = log.scrollTop + log.clientHeight >= log.scrollHeight - 8;
    logFrame = requestAnimationFrame(() => {
      logFrame = null;
      if (isAtEnd) log.scrollTop = log.scrollHeight;
    });
  }
  if (anew) log.replaceChildren();
  const line = log.appendChild(document.createElement("div"));
  line.textContent = text.replace(/\p{Cc}\[[0-9;?]*[A-Za-z]/gu, "");
  filterLine(line);
  if (log.childElementCount > LOG_LINES_MAX) log.firstChild.remove();
}

let toastEnd;

// `html` comes from the server, which has escaped its values.
function tell({ html, text }) {
  clearTimeout(toastEnd);
  toast.hidden = !html && !text;
  if (html) said.innerHTML = html;
  else said.textContent = text;
  if (said.querySelector("[data-brief]")) toastEnd = setTimeout(() => tell({}), BRIEF_MS);
}

// Posts a form, and returns what `take` makes of the response and its text.
async function post(url, options, take) {
  const slow = setTimeout(() => tell({ text: body.dataset.working }), RETRY_MS);
  try {
    const response = await request(url, { method: "POST", ...options });
    return take(response, await response.text());
  } catch {
    tell({ text: body.dataset.notSent });
    return false;
  } finally {
    clearTimeout(slow);
  }
}

// The answer is shown within the screen.
const send = (fields) =>
  post("/do", { body: fields, headers: { "X-In-Place": "1" }, keepalive: true }, (response, answer) => {
    tell(isHtml(response) ? { html: answer } : { text: answer });
    return response.ok;
  });

// The answer takes the screen's place.
const sendAndLeave = (url, fields) =>
  post(url, { body: fields }, (response, answer) => {
    if (response.headers.has("X-Login")) location.replace("/");
    else if (response.redirected) location.assign(response.url + url.hash);
    else if (isHtml(response)) show(answer, url.hash);
    else tell({ text: answer });
  });

const unsentTaps = new Map();

// Shows a tap at once, and sends only the last of several.
function step(form, button) {
  const { celsius, lowest, highest } = form.dataset;
  const wanted = Math.min(Math.max(Number(celsius) + Number(button.dataset.by), lowest), highest);
  if ((wanted - celsius) * button.dataset.by <= 0 || body.classList.contains("asleep")) return;
  form.dataset.celsius = wanted;
  form.dataset.keep = "";
  form.querySelector("b").textContent = `${wanted.toLocaleString(document.documentElement.lang)}°`;
  // The home says when the change ends.
  form.querySelector("small").textContent = "…";
  const fields = new URLSearchParams(new FormData(form));
  fields.set("celsius", wanted);
  const tap = setTimeout(async () => {
    unsentTaps.delete(form);
    // One after the other, so that the last tap counts.
    form.sending = (form.sending ?? Promise.resolve()).then(() => send(fields));
    // The new target needs a moment to come back.
    if (await form.sending) await new Promise((done) => setTimeout(done, RETRY_MS / 2));
    if (form.tap !== tap) return;
    delete form.dataset.keep;
    draw();
  }, TAP_WAIT_MS);
  clearTimeout(form.tap);
  form.tap = tap;
  unsentTaps.set(form, fields);
}

// A page that is left or hidden may never run its timers.
function sendTapsNow() {
  for (const [form, fields] of unsentTaps) {
    clearTimeout(form.tap);
    delete form.dataset.keep;
    send(fields);
  }
  unsentTaps.clear();
}

addEventListener("pagehide", sendTapsNow);
addEventListener("submit", async (event) => {
  const { target: form, submitter } = event;
  if (form.getAttribute("method") !== "post") return;
  event.preventDefault();
  if (submitter?.dataset.by) return step(form, submitter);
  const question = submitter?.dataset.ask ?? form.dataset.ask;
  const typed = [...form.querySelectorAll("label > :is(input, select)")].filter(({ value }) => value);
  const answers = typed.map((field) => `\n${field.parentNode.firstChild.textContent}: ${field.value}`);
  if (form.isSending || (question && !confirm(question + answers.join("")))) return;
  const fields = new URLSearchParams(new FormData(form));
  if (submitter?.name) fields.set(submitter.name, submitter.value);
  form.isSending = true;
  const url = new URL(submitter?.getAttribute("formaction") ?? form.getAttribute("action") ?? "", location.href);
  if (url.pathname !== "/do") await sendAndLeave(url, fields);
  else if ((await send(fields)) && form.querySelector("[data-secret]")) form.reset();
  form.isSending = false;
});

addEventListener("click", ({ target }) => {
  if (target.closest("#toast > button")) tell({});
  const copy = target.closest(".copy button");
  if (!copy) return;
  // A page without HTTPS has no `navigator.clipboard`.
  getSelection().selectAllChildren(copy.previousSibling);
  if (document.execCommand("copy")) copy.textContent = body.dataset.copied;
});
addEventListener("keydown", ({ key }) => key === "Escape" && tell({}));
addEventListener("input", ({ target }) => target.id === "filter" && [...find("#log").children].forEach(filterLine));

document.addEventListener("visibilitychange", () => live?.dataset.lost && connect());

function start() {
  ({ body } = document);
  [live, lost, toast, said] = ["#live", "#lost", "#toast", "#said"].map(find);
  body.classList.add("script");
  find("#enter")?.removeAttribute("disabled");
  pieces = [];
  connect();
}

// Replaces the whole screen, as if the browser had loaded it.
function show(html, hash) {
  const fresh = parse(html);
  document.title = fresh.title;
  document.documentElement.lang = fresh.documentElement.lang;
  document.body.replaceWith(fresh.body);
  start();
  const target = document.getElementById(hash.slice(1));
  if (target) target.scrollIntoView();
  else scrollTo(0, 0);
}

// The browser has loaded what a visitor sees at this address.
async function enter() {
  try {
    if (!localStorage.getItem("login")) await request("/login", { method: "POST" });
    if (!localStorage.getItem("login")) return start();
    const response = await request(location.href);
    const answer = await response.text();
    if (isHtml(response)) return show(answer, location.hash);
    start();
    tell({ text: answer });
  } catch {
    start();
    tell({ text: body.dataset.notSent });
  }
}

if (find("#visitor")) enter();
else start();
