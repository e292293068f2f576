// Keeps the login, keeps the screen up to date, and sends forms. src/login.rs says why the login is no cookie.
"use strict";

const SILENT_MAX_MS = 2500; // two of the server's beats
const RETRY_MS = 1000;
const TAP_WAIT_MS = 700;
const BRIEF_MS = 6000;
const LOG_LINES_MAX = 2000;
const ANSWER_MAX_MS = 45000;
const REPEAT_MS = 1000; // the same form within this time is a double tap
const PING_INTERVAL_MS = 4000;

// The attributes that the server does not know of.
const OWN_ATTRIBUTES = ["open", "aria-invalid", "aria-errormessage"];

const find = (selector) => document.querySelector(selector);
const parse = (html) => new DOMParser().parseFromString(html, "text/html");
const isHtml = (response) => response.headers.get("Content-Type")?.startsWith("text/html");
let body, live, lost, toast, said;
const isLiveScreen = () => live?.hasAttribute("data-lost");

// Every request goes through here, since the browser itself sends no login.
async function request(url, { headers = {}, ...options } = {}) {
  const token = localStorage.getItem("login");
  if (token) headers.Authorization = `Bearer ${token}`;
  const response = await fetch(url, { headers, cache: "no-store", signal: AbortSignal.timeout(ANSWER_MAX_MS), ...options });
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
    if (!OWN_ATTRIBUTES.includes(name) && !fresh.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  let next = old.firstChild;
  const removeUpTo = (end) => {
    while (next !== end) {
      const gone = next;
      next = next.nextSibling;
      if (gone.id !== "refusal") gone.remove();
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
  if (live) live.textContent = label ?? "";

  const dateStyle = heardAt.toDateString() === new Date().toDateString() ? undefined : "medium";
  const since = heardAt.toLocaleString(document.documentElement.lang, { dateStyle, timeStyle: "short", hourCycle: "h23" });
  const words = label ? "" : lost.dataset.since.replace("{}", since);
  if (lost.firstChild.textContent !== words) lost.firstChild.textContent = words;
  if (label) localStorage.setItem("heard", heardAt.getTime());
  else pingComputers();
}

let pingedAt = 0;

// Marks which computers answer at their own addresses. A page with HTTPS may not ask, but its name outlives the majority.
async function pingComputers() {
  if (location.protocol !== "http:" || Date.now() - pingedAt < PING_INTERVAL_MS) return;
  pingedAt = Date.now();
  const ping = async ({ dataset }) => {
    const options = { mode: "no-cors", cache: "no-store", signal: AbortSignal.timeout(PING_INTERVAL_MS - RETRY_MS) };
    dataset.answers = await fetch(dataset.ping, options).then(() => true, () => false);
  };
  await Promise.all([...lost.querySelectorAll("[data-ping]")].map(ping));
  find("#none-answers").hidden = Boolean(find("[data-answers=true]"));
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
  if (!isLiveScreen()) return;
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
      expectWithin(SILENT_MAX_MS);
      if (!body.classList.contains("live")) return;
      heardAt = new Date();
      // The screen now shows whether that change has arrived.
      if (said.textContent === body.dataset.notSent && Date.now() - toldAt > BRIEF_MS) tell({});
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

let toastEnd, toldAt;

// `html` comes from the server, which has escaped its values.
function tell({ html, text }) {
  clearTimeout(toastEnd);
  toldAt = Date.now();
  toast.hidden = !html && !text;
  if (html) said.innerHTML = html;
  else said.textContent = text ?? "";
  if (said.querySelector("[data-brief]")) toastEnd = setTimeout(() => tell({}), BRIEF_MS);
}

function clearRefusal() {
  find("#refusal")?.remove();
  for (const name of ["aria-invalid", "aria-errormessage"]) find(`[${name}]`)?.removeAttribute(name);
}

// Puts the refusal in an answer beside its field, or else below the form's fields. What was typed stays.
function showRefusal(form, response, answer) {
  const refusal = isHtml(response) && parse(answer).querySelector(".refusal");
  if (!refusal) return isHtml(response) ? show(answer, "") : tell({ text: answer });
  if (!form.isConnected || !form.querySelector("label")) return tell({ html: refusal.outerHTML });

  tell({});
  clearRefusal();
  form.querySelector("#plan")?.remove();
  refusal.id = "refusal";
  const field = form.elements.namedItem(refusal.dataset.field);
  const place = field?.closest?.(".weekdays, .numbered") ?? field?.closest?.("label");
  if (place) {
    place.after(refusal);
    field.setAttribute("aria-invalid", "true");
    field.setAttribute("aria-errormessage", refusal.id);
    field.focus();
  } else form.append(refusal);
  refusal.scrollIntoView({ block: "nearest" });
}

const newId = () => Array.from(crypto.getRandomValues(new Uint32Array(4)), (n) => n.toString(16).padStart(8, "0")).join("");
let lastSent;
let resultShownAt = 0;

// The home acts once for each id (src/once.rs). A double tap keeps its id, and so does a form that got no answer.
function submission(url, fields) {
  const content = `${url} ${fields}`;
  const isRepeated = lastSent?.content === content && (!lastSent.isAnswered || Date.now() - lastSent.at < REPEAT_MS);
  if (!isRepeated) lastSent = { url, fields, content, id: newId(), at: Date.now() };
  return lastSent;
}

// Returns whether the form has succeeded. Only then `take` gets the response and its text.
async function post(form, sent, options, take) {
  const slow = setTimeout(() => tell({ text: body.dataset.working }), RETRY_MS);
  try {
    const headers = { "Idempotency-Key": sent.id, ...options.headers };
    const response = await request(sent.url, { method: "POST", body: sent.fields, ...options, headers });
    const answer = await response.text();
    sent.isAnswered = true;
    if (response.ok) take(response, answer);
    else showRefusal(form, response, answer);
    return response.ok;
  } catch {
    tell({ text: body.dataset.notSent });
    return false;
  } finally {
    clearTimeout(slow);
  }
}

// The answer is shown within the screen.
const send = (form, fields) =>
  post(form, submission("/do", fields), { headers: { "X-In-Place": "1" }, keepalive: true }, (_, html) => tell({ html }));

// The answer takes the screen's place. The address names it, so that a reload shows it again.
async function sendAndLeave(form, url, fields) {
  const sent = submission(url, fields);
  const before = location.href;
  if (url.pathname.startsWith("/link/")) {
    sent.id = idOfLink() ?? sent.id;
    localStorage.setItem("link", `${url.pathname} ${sent.id}`);
  } else if (location.pathname !== "/me") {
    // The forms of /me lead back to the address that has sent them.
    history.replaceState(null, "", `?done=${sent.id}`);
  }

  const hasSucceeded = await post(form, sent, {}, (response, answer) => {
    if (response.headers.has("X-Login")) return location.replace("/");
    resultShownAt = Date.now();
    if (!response.redirected) return show(answer, url.hash);
    history.replaceState(null, "", before);
    location.assign(response.url + url.hash);
  });
  if (!hasSucceeded && sent.isAnswered) history.replaceState(null, "", before);
}

// The id with which this device has used the link that is open.
function idOfLink() {
  const [path, id] = localStorage.getItem("link")?.split(" ") ?? [];
  return path === location.pathname ? id : null;
}

// This device has used the link itself, but may have missed the answer.
async function finishLogin() {
  try {
    await request(location.href, { method: "POST", headers: { "Idempotency-Key": idOfLink() } });
  } catch {
    tell({ text: body.dataset.notSent });
  }
  if (localStorage.getItem("login")) location.replace("/");
}

const unsentTaps = new Map();

// Shows a tap at once, and sends only the last of several.
function step(form, button) {
  // Without contact a tap would wait long for an answer, and show a target that nobody has set.
  if (body.classList.contains("lost")) return tell({ text: body.dataset.notSent });
  const { celsius, lowest, highest } = form.dataset;
  const wanted = Math.min(Math.max(Number(celsius) + Number(button.dataset.by), lowest), highest);
  if ((wanted - celsius) * button.dataset.by <= 0 || body.classList.contains("asleep")) return;
  form.dataset.celsius = wanted;
  form.dataset.keep = "";
  form.querySelector("b").textContent = `${wanted.toLocaleString(document.documentElement.lang, { maximumFractionDigits: 1 })}°`;
  // The home says when the change ends.
  form.querySelector("small").textContent = "…";
  const fields = new URLSearchParams(new FormData(form));
  fields.set("celsius", wanted);
  const tap = setTimeout(async () => {
    unsentTaps.delete(form);
    // One after the other, so that the last tap counts.
    form.sending = (form.sending ?? Promise.resolve()).then(() => send(form, fields));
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
    send(form, fields);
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
  clearRefusal();
  const url = new URL(submitter?.getAttribute("formaction") ?? form.getAttribute("action") ?? "", location.href);
  if (url.pathname !== "/do") await sendAndLeave(form, url, fields);
  else if ((await send(form, fields)) && form.querySelector("[data-secret]")) form.reset();
  form.isSending = false;
});

addEventListener("click", (event) => {
  const { target } = event;
  // The second half of a double tap must not press what the first has brought there.
  if (event.detail > 1 && Date.now() - resultShownAt < REPEAT_MS) return event.preventDefault();
  if (target.closest("#toast > button")) tell({});
  const copy = target.closest(".copy button");
  if (!copy) return;
  // A page without HTTPS has no `navigator.clipboard`.
  getSelection().selectAllChildren(copy.previousSibling);
  if (document.execCommand("copy")) copy.textContent = body.dataset.copied;
});
addEventListener("keydown", ({ key }) => key === "Escape" && tell({}));
addEventListener("input", ({ target }) => {
  if (target.id === "filter") [...find("#log").children].forEach(filterLine);
  if (target.id === "text") numberLines();
});
addEventListener("scroll", ({ target }) => target.id === "text" && (find("#numbers").scrollTop = target.scrollTop), true);

function numberLines() {
  find("#numbers").textContent = find("#text").value.split("\n").map((_, index) => index + 1).join("\n");
}

document.addEventListener("visibilitychange", () => isLiveScreen() && connect());

function start() {
  ({ body } = document);
  [live, lost, toast, said] = ["#live", "#lost", "#toast", "#said"].map(find);
  body.classList.add("script");
  find("#enter")?.removeAttribute("disabled");
  if (find("#numbers")) numberLines();
  if (find("#dead-link") && idOfLink()) finishLogin();
  if (isLiveScreen()) localStorage.setItem("lost", lost.outerHTML);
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

const filesOf = (page) => [...page.querySelectorAll("script, link")].map((it) => it.getAttribute("src") ?? it.getAttribute("href")).join();

// Shows what the last screen knew of the home's computers.
function showLastKnown() {
  if (!body) start();
  const kept = localStorage.getItem("lost");
  if (!kept) return tell({ text: body.dataset.notSent });
  if (!lost) {
    find("main").insertAdjacentHTML("beforebegin", kept);
    lost = find("#lost");
    heardAt = new Date(Number(localStorage.getItem("heard")) || Date.now());
  }
  showContact(null);
}

// The browser has loaded what a visitor sees at this address. It may have kept that from an earlier day.
async function enter() {
  const isKept = Boolean(find("[data-kept]"));
  const slow = isKept ? setTimeout(showLastKnown, PING_INTERVAL_MS) : undefined;
  try {
    if (!localStorage.getItem("login")) await request("/login", { method: "POST" });
    if (!localStorage.getItem("login") && !isKept) return start();
    const response = await request(location.href);
    const answer = await response.text();
    if (response.redirected) return location.replace(response.url);
    if (!isHtml(response)) {
      start();
      return tell({ text: answer });
    }
    if (isKept && filesOf(parse(answer)) !== filesOf(document)) return location.reload();
    show(answer, location.hash);
    if (find("#visitor")) localStorage.removeItem("lost");
  } catch {
    showLastKnown();
    setTimeout(enter, 2 * RETRY_MS);
  } finally {
    clearTimeout(slow);
  }
}

if (find("#visitor")) enter();
else start();
