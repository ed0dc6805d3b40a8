"use strict";

// The node renders the page. This script fetches it again, and changes what differs.
// It also sends the commands of the buttons.

const PERIOD = 3000, TIMEOUT = 8000;
let updated = new Date(), timer = 0, newest = 0;

// Makes a node equal to a fresh one. What is already equal stays untouched, and so keeps the selection and the focus.
function patch(node, fresh) {
  if (node.isEqualNode(fresh)) return;
  if (node.nodeName !== fresh.nodeName) return node.replaceWith(fresh);
  if (node.nodeType !== Node.ELEMENT_NODE) {
    node.data = fresh.data;
    return;
  }

  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
    if (name === "open") continue; // the reader opens and closes details
    if (fresh.hasAttribute(name)) node.setAttribute(name, fresh.getAttribute(name));
    else node.removeAttribute(name);
  }

  const children = [...node.childNodes], freshChildren = [...fresh.childNodes];
  freshChildren.forEach((child, i) => (i < children.length ? patch(children[i], child) : node.append(child)));
  for (const surplus of children.slice(freshChildren.length)) surplus.remove();
}

// The parts of main are matched by their ids. Only sections are patched, because the other parts hold the reader's input.
function show(fresh) {
  document.title = fresh.title;
  const focused = document.activeElement, section = focused?.closest("section");
  for (const part of ["header", "#other-nodes"]) patch(document.querySelector(part), fresh.querySelector(part));

  const main = document.querySelector("main");
  for (const part of [...main.children]) {
    if (!fresh.getElementById(part.id)) part.remove();
  }
  [...fresh.querySelector("main").children].forEach((freshPart, i) => {
    const part = document.getElementById(freshPart.id);
    if (!part) main.insertBefore(freshPart, main.children[i] ?? null);
    else if (part.matches("section")) patch(part, freshPart);
  });

  if (section && !focused.isConnected) focusNear(focused, section);
}

// problem says why the page is out of date, or is "".
function tell(problem) {
  const stale = document.getElementById("stale"), time = updated.toISOString().slice(11, 19) + " UTC";
  document.body.classList.toggle("old", problem !== "");
  stale.hidden = problem === "";
  const text = problem && problem + " The data below is from " + time + ".";
  if (stale.textContent !== text) stale.textContent = text;
  if (problem) document.title = "Out of date · kafkasync";
  document.getElementById("updated").textContent = "As of " + time;
}

// The status code does not decide: a missing store has a page too, and a proxy may answer with its own.
async function fetchPage() {
  const silent = (problem) => {
    throw new Error("This node does not respond (" + problem.message + ").");
  };
  const answer = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT) }).catch(silent);
  const html = await answer.text().catch(silent);

  // A foreign page is not even parsed, because its styles would violate the Content-Security-Policy.
  if (html.includes('<body data-app="kafkasync">')) return new DOMParser().parseFromString(html, "text/html");
  if (answer.status >= 500) silent(new Error("HTTP " + answer.status));
  throw new Error("The response (HTTP " + answer.status + ") is not the status page. Reload the page, and log in if asked.");
}

async function refresh() {
  clearTimeout(timer);
  const number = ++newest;
  try {
    const fresh = await fetchPage();
    if (number !== newest) return; // the reader has searched for something else meanwhile
    show(fresh);
    updated = new Date();
    tell("");
  } catch (problem) {
    if (number !== newest) return;
    tell(problem.message);
  }
  // A page that nobody sees asks for nothing; visibilitychange wakes it up.
  if (!document.hidden) timer = setTimeout(refresh, PERIOD);
}

// After a time in the background, or a sleep of the machine, the page is old until the node has answered.
function markIfOld() {
  if (new Date() - updated > PERIOD + TIMEOUT && !document.body.classList.contains("old")) tell("The page is being updated.");
}

setInterval(markIfOld, 1000);
document.addEventListener("visibilitychange", () => {
  markIfOld();
  if (!document.hidden) refresh();
});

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
  const uncertain = (why) => new Error("No response (" + why + "). The command may have been executed.");
  const bytes = String.fromCharCode(...new TextEncoder().encode(token)); // a header cannot hold other characters
  const request = new Request(new URL(path, location.href), {
    method: "POST",
    headers: { Authorization: "Bearer " + bytes, "Content-Type": "application/json", "Kafkasync-Page": "1" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(30000),
  });

  const answer = await fetch(request).catch((problem) => {
    throw uncertain(problem.message);
  });
  if (answer.headers.get("Content-Type") !== "application/json") {
    throw answer.status >= 500 ? uncertain("HTTP " + answer.status) : new Error("HTTP " + answer.status + ": " + await answer.text());
  }

  const result = JSON.parse(await answer.text(), keepDigits);
  if (!answer.ok) throw new Error(result.error + (result.fix ? "\nTo fix: " + result.fix : ""));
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

// A pasted id often has spaces around it. They can also belong to a text key, so the id is first tried as it is.
async function explainDocument(store, id, token) {
  const path = "api/stores/" + encodeURIComponent(store) + "/explain";
  const result = await give(path, { id }, token), trimmed = id.trim();
  return result.explanation.reason === "no_row" && trimmed !== id && trimmed !== "" ? give(path, { id: trimmed }, token) : result;
}

async function showDocument(part, { dataset, elements }) {
  const documents = part.querySelector(".documents"), [query, stored] = documents.querySelectorAll("pre");
  documents.hidden = true;

  const { text, explanation: found } = await explainDocument(dataset.store, elements.document.value, elements.token.value);
  query.textContent = formatDocument(found.query);
  stored.textContent = found.compared ? formatDocument(found.stored) : "not read";
  documents.hidden = Boolean(found.omitted);
  return text + (found.fields ? "\nFields that differ: " + found.fields.join(", ") : "");
}

async function showRow(part, { dataset, elements: { table, row: id, hours, token } }) {
  const story = part.querySelector("pre");
  story.hidden = true;

  const body = { group: dataset.group, table: table.value.trim(), id: id.value, hours: Number(hours.value) };
  const { text, row } = await give("api/consumers/explain", body, token.value);
  const place = (m) => m.topic + " " + JSON.stringify(m.partition) + "@" + JSON.stringify(m.offset);
  story.textContent = [
    ...row.messages.map((m) => [m.passed ? "passed " : "pending", m.committed ?? "-", m.op, place(m)].join("  ")),
    ...row.dead_letters.map((letter) => ["dead   ", letter.at, letter.error].join("  ")),
    "To resend the row: " + row.resend,
  ].join("\n");
  story.hidden = false;
  return text;
}

// A backfill from this form approves no deletes: the list of withheld deletes does that.
async function startBackfill(_, { elements: { pipeline, table, where, group, rate, token } }) {
  const body = {
    pipeline: pipeline.value, table: table.value.trim(), where: where.value.trim(),
    for: group.value.trim(), rate: Number(rate.value), guarded: true,
  };
  const { text } = await give("api/backfills", body, token.value);
  refresh();
  return text;
}

// The forms come and go with their subject, so the document listens for them.
document.addEventListener("submit", async (event) => {
  const asking = event.target, part = asking.closest("#explain, #explain-row, #start");
  if (!part) return;
  event.preventDefault();

  const send = { explain: showDocument, "explain-row": showRow, start: startBackfill }[part.id];
  const outcome = part.querySelector("[role=status]"), submit = asking.elements.give, label = submit.textContent;
  Object.assign(submit, { disabled: true, textContent: label + "…" });
  try {
    outcome.textContent = await send(part, asking);
    outcome.className = "";
  } catch (problem) {
    outcome.textContent = problem.message;
    outcome.className = "refused";
  }
  Object.assign(submit, { disabled: false, textContent: label });
});

// Moves the focus to a control, or near its place if it is gone, as Pause removes itself.
function focusNear(control, section) {
  const nearest = [control, ...section.querySelectorAll("button"), ...document.querySelectorAll("main :is(a, button)")];
  nearest.find((visible) => visible.offsetParent)?.focus({ preventScroll: true });
}

const dialog = document.getElementById("order");
if (dialog) {
  const asking = dialog.querySelector("form"), { token, give: submit, leave } = asking.elements;
  const [outcome, working, late] = ["order-outcome", "order-working", "late-outcome"].map((id) => document.getElementById(id));
  let order, opener;
  document.body.classList.add("scripted");
  // The buttons come and go with their sections, so the document listens for them.
  document.addEventListener("click", ({ target }) => {
    if (!target.dataset?.path) return;
    order = { ...target.dataset };
    opener = { button: target, section: target.closest("section") };
    document.getElementById("order-title").textContent = target.textContent;
    document.getElementById("order-effect").textContent = order.effect;
    document.getElementById("order-command").textContent = order.command;
    outcome.textContent = "";
    working.hidden = late.hidden = true;
    if (submit) Object.assign(submit, { textContent: target.textContent, disabled: false });
    dialog.showModal();
  });
  late.addEventListener("click", () => (late.hidden = true));
  leave.addEventListener("click", () => dialog.close());
  dialog.addEventListener("close", () => focusNear(opener.button, opener.section));
  asking.addEventListener("submit", async (event) => {
    event.preventDefault();
    const given = order, told = [];
    let refused = false;
    submit.disabled = true; // also afterwards: a second click would begin a rebuild anew
    working.hidden = false;
    outcome.hidden = true; // it may hold the refusal of the last try
    try {
      for (const body of JSON.parse(given.bodies)) told.push((await give(given.path, body, token.value)).text);
    } catch (problem) {
      told.push(problem.message);
      refused = true;
    }
    refresh();
    if (given !== order || !dialog.open) { // the dialog is closed, or about another order by now
      Object.assign(late, { textContent: given.command + "\n" + told.join("\n"), hidden: false });
      late.classList.toggle("refused", refused);
      return;
    }

    working.hidden = true;
    outcome.hidden = false;
    outcome.textContent = told.join("\n");
    outcome.classList.toggle("refused", refused);
    submit.disabled = !refused;
  });
}

tell("");
timer = setTimeout(refresh, PERIOD);
