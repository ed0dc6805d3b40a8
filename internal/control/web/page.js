"use strict";

// The node renders the page. This script fetches it again, and puts the sections that have changed into place.
// It also sends the commands of the buttons.

const PERIOD = 3000;
let updated = new Date(), timer = 0, newest = 0;

// Whether the reader has selected text in the section, for example to copy a command.
function isSelected(section) {
  const selection = getSelection();
  return !selection.isCollapsed && selection.containsNode(section, true);
}

const controls = (section) => [...section.querySelectorAll("a, summary, button")];

// Opened details stay open, and the focus stays on the same control.
function replace(section, fresh) {
  if (section.isEqualNode(fresh)) return;
  const open = [...section.querySelectorAll("details")].map((d) => d.open);
  const focus = controls(section).indexOf(document.activeElement);
  section.className = fresh.className;
  section.hidden = fresh.hidden;
  section.replaceChildren(...fresh.childNodes);
  section.querySelectorAll("details").forEach((d, i) => { d.open = open[i] || false; });
  if (focus >= 0) controls(section)[focus]?.focus({ preventScroll: true });
}

function show(html) {
  const fresh = new DOMParser().parseFromString(html, "text/html");
  document.title = fresh.title;
  for (const section of document.querySelectorAll("main > section")) {
    const other = fresh.getElementById(section.id);
    if (other && !isSelected(section)) replace(section, other);
  }
}

function tell(problem) {
  const stale = document.getElementById("stale"), time = updated.toISOString().slice(11, 19) + " UTC";
  document.body.classList.toggle("old", problem !== "");
  stale.hidden = problem === "";
  const text = problem && "This node does not respond (" + problem + "). The data below is from " + time + ".";
  if (stale.textContent !== text) stale.textContent = text;
  if (problem) document.title = "No response · kafkasync";
  document.getElementById("updated").textContent = "As of " + time;
}

async function refresh() {
  clearTimeout(timer);
  const number = ++newest;
  try {
    const answer = await fetch(location.href, { signal: AbortSignal.timeout(8000) });
    if (!answer.ok) throw new Error("HTTP " + answer.status);
    const html = await answer.text();
    if (number !== newest) return; // the reader has searched for something else meanwhile
    show(html);
    updated = new Date();
    tell("");
  } catch (problem) {
    if (number !== newest) return;
    tell(problem.message);
  }
  // A page that nobody sees asks for nothing; visibilitychange wakes it up.
  if (!document.hidden) timer = setTimeout(refresh, PERIOD);
}

document.addEventListener("visibilitychange", () => { if (!document.hidden) refresh(); });

const form = document.querySelector("form[role=search]");
if (form) {
  form.querySelector("button").hidden = true;
  form.addEventListener("submit", (event) => event.preventDefault());
  form.addEventListener("input", () => {
    history.replaceState(null, "", "?" + new URLSearchParams(new FormData(form)));
    clearTimeout(timer);
    timer = setTimeout(refresh, 150);
  });
}

// The token is sent as a bearer token, and is kept only in its input field. Admin endpoints reject basic auth, to prevent CSRF.
async function give(path, body, token) {
  const answer = await fetch(new URL(path, location.href), {
    method: "POST",
    headers: { Authorization: "Bearer " + token, "Content-Type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(30000),
  }).catch((problem) => {
    throw new Error("No response (" + problem.message + "). The command may have been executed.");
  });
  if (answer.status === 401) throw new Error("Invalid token.");
  if (answer.headers.get("Content-Type") !== "application/json") throw new Error("HTTP " + answer.status + ": " + await answer.text());
  const result = JSON.parse(await answer.text(), keepDigits);
  if (!answer.ok) throw new Error(result.error + (result.fix && "\nTo fix: " + result.fix));
  return result;
}

// A bigint or a decimal would lose digits as a JavaScript number.
function keepDigits(_, value, context) {
  return typeof value === "number" && JSON.rawJSON ? JSON.rawJSON(context.source) : value;
}

// The fields are sorted, so that two documents line up.
function formatDocument(body) {
  if (body === undefined) return "no document";
  const sorted = typeof body === "object" ? Object.fromEntries(Object.keys(body).sort().map((name) => [name, body[name]])) : body;
  return JSON.stringify(sorted, null, 2);
}

const explain = document.getElementById("explain");
if (explain) {
  const asking = explain.querySelector("form"), outcome = explain.querySelector("p"), documents = explain.querySelector(".documents");
  const [query, stored] = documents.querySelectorAll("pre"), { document: id, token, give: submit } = asking.elements;
  explain.hidden = false;
  asking.addEventListener("submit", async (event) => {
    event.preventDefault();
    submit.disabled = documents.hidden = true;
    try {
      const path = "api/stores/" + encodeURIComponent(asking.dataset.store) + "/explain";
      const { text, explanation: found } = await give(path, { id: id.value }, token.value);
      query.textContent = formatDocument(found.query);
      stored.textContent = found.compared ? formatDocument(found.stored) : "not read";
      documents.hidden = Boolean(found.omitted);
      outcome.className = "";
      outcome.textContent = text + (found.fields ? "\nFields that differ: " + found.fields.join(", ") : "");
    } catch (problem) {
      outcome.className = "refused";
      outcome.textContent = problem.message;
    }
    submit.disabled = false;
  });
}

const dialog = document.getElementById("order");
if (dialog) {
  const asking = dialog.querySelector("form"), { token, give: submit, leave } = asking.elements;
  const outcome = document.getElementById("order-outcome");
  let order;
  document.body.classList.add("scripted");
  // The buttons come and go with their sections, so the document listens for them.
  document.addEventListener("click", ({ target }) => {
    if (!target.dataset?.path) return;
    order = { ...target.dataset };
    document.getElementById("order-title").textContent = target.textContent;
    document.getElementById("order-effect").textContent = order.effect;
    document.getElementById("order-command").textContent = order.command;
    outcome.textContent = "";
    if (submit) Object.assign(submit, { textContent: target.textContent, disabled: false });
    dialog.showModal();
  });
  leave.addEventListener("click", () => dialog.close());
  asking.addEventListener("submit", async (event) => {
    event.preventDefault();
    const given = order, told = [];
    let refused = false;
    submit.disabled = true; // also afterwards: a second click would begin a rebuild anew
    try {
      for (const body of JSON.parse(given.bodies)) told.push((await give(given.path, body, token.value)).text);
    } catch (problem) {
      told.push(problem.message);
      refused = true;
    }
    refresh();
    if (given !== order) return; // the dialog is about another order by now
    outcome.textContent = told.join("\n");
    outcome.classList.toggle("refused", refused);
    submit.disabled = !refused;
  });
}

tell("");
timer = setTimeout(refresh, PERIOD);
