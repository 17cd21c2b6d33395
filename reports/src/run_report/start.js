// Wires up the report: selection details, links, buttons, filters, and the initial view.

function fact(name, ...values) {
  const box = element("div");
  const text = element("dd");
  text.append(...values);
  box.append(element("dt", "", name), text);
  return box;
}

function neighbour(op, by) {
  const lane = byLane[ops.lane[op]];
  return lane[lane.indexOf(op) + by];
}

function showSelected() {
  const op = state.selected;
  byId("selected").hidden = op < 0;
  if (op < 0) return;
  const facts = element("dl");
  const took = neverEnded(op) ? "never completed" : span(endOf(op) - ops.invoked[op]);
  const end = neverEnded(op) ? "" : ` to ${moment(endOf(op))}`;
  facts.append(
    fact("client", `${clientName(ops.client[op])}${target(op, "at")}`),
    fact("time", `${moment(ops.invoked[op])}${end}${run.is_timed || neverEnded(op) ? `, ${took}` : ""}`));
  if (ops.term[op] > 0) facts.append(fact("term of the reply", String(ops.term[op])));
  const around = [["before", neighbour(op, -1)], ["after", neighbour(op, 1)]];
  for (const [name, other] of around) if (other !== undefined) facts.append(fact(name, opLink(other)));
  const links = [...state.chosen].map(opLink);
  links[[...state.chosen].indexOf(op)].className = "current";
  const chosen = fact("selected", ...links.flatMap((it) => [it, " "]));
  chosen.id = "chosen";
  facts.prepend(chosen);
  const closer = element("button", "", "zoom to it");
  closer.addEventListener("click", () => showWithMargin(ops.invoked[op], Math.min(endOf(op), ops.invoked[op] + 6e10)));
  facts.append(closer);
  byId("selected").replaceChildren(
    facts, element("p", "v", ops.call[op]), element("p", `v ${outcomeName(op)}`, ops.result[op]));
}

function fill(select, names) {
  for (const [value, name] of names) {
    const option = element("option", "", name);
    option.value = value;
    select.append(option);
  }
}

function follow() {
  const [, op] = location.hash.match(/^#op-(\d+)$/) ?? [];
  if (op !== undefined) select(+op);
}

on("view", draw);
on("view", () => { if (filters.view.checked) list(); });
on("filter", draw);
on("selection", draw);
on("selection", showSelected);
on("selection", () => showInLog(state.selected));
on("selection", () => showKeyOf(state.selected));

const clients = [...new Set(ops.client)].sort((one, other) => one - other);
fill(filters.client, clients.slice(0, 5000).map((it) => [it, `client ${clientName(it)}`]));
fill(filters.member, run.members.map((name, place) => [place, name]).filter(([, name]) => name));
// Hide the controls for data that an imported history does not have.
filters.member.hidden = filters.member.length === 1;
const lacks = { cluster: run.lives.length === 0, keys: !run.has_keys };
for (const part of document.querySelectorAll("[data-needs]")) part.hidden = lacks[part.dataset.needs];
if (!run.is_timed) {
  const [time, latency] = byId("log-heads").children;
  time.textContent = "time";
  latency.textContent = "duration";
}
byId("order-legend").hidden = run.order === null;
fill(byId("key-names"), keyOrder.slice(0, KEY_NAMES_MAX).map((place) => [run.keys[place].name, ""]));
for (const filter of Object.values(filters)) filter.addEventListener("input", refilter);
byId("clear").addEventListener("click", () => {
  for (const filter of Object.values(filters)) {
    if (filter.type === "checkbox") filter.checked = false; else filter.value = "";
  }
  refilter();
});
byId("key").addEventListener("input", (event) => {
  const name = event.target.value.trim();
  const place = keyPlaces.get(name) ?? run.keys.findIndex((it) => it.name.startsWith(name));
  if (place >= 0 && name) chooseKey(place);
});
byId("only-key").addEventListener("click", () => {
  filters.key.value = key?.name ?? "";
  refilter();
});

for (const button of document.querySelectorAll("[data-view]")) {
  const acts = {
    in: () => zoom(0.5), out: () => zoom(2), all: () => show(0, run.ended),
    finding: showNextFinding,
  };
  button.addEventListener("click", acts[button.dataset.view]);
  if (button.dataset.view === "finding") button.hidden = run.findings.length === 0;
}
// Clicking a story line zooms to its time span, with a margin on both sides.
for (const line of document.querySelectorAll(".story button")) {
  line.addEventListener("click", () => {
    const from = +line.dataset.from, to = +(line.dataset.to ?? from);
    if (line.closest(".found")) showFinding(0);
    else showWithMargin(from, Math.max(to, from + Math.min(2e9, run.ended / 10)));
    canvas.scrollIntoView({ block: "nearest" });
  });
}
for (const link of document.querySelectorAll("a[data-op]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    const op = +link.dataset.op;
    state.finding = proves.get(op) ?? state.finding;
    select(op);
    canvas.scrollIntoView({ block: "nearest" });
  });
}
for (const link of document.querySelectorAll("a[data-finding]")) {
  link.addEventListener("click", (event) => {
    event.preventDefault();
    showFinding(+link.dataset.finding);
    link.closest("details").open = true;
    canvas.scrollIntoView({ block: "nearest" });
  });
}
for (const box of document.querySelectorAll(".finding")) {
  box.querySelector("summary").addEventListener("click", (event) => {
    const place = +box.querySelector("[data-finding]").dataset.finding;
    // The first click on an open box selects; only the next one closes it.
    const isSelected = state.finding === place && run.findings[place].ops.every((op) => state.chosen.has(op));
    if (box.open && !isSelected) event.preventDefault();
    showFinding(place);
  });
}
// Scroll the figure of the longest order to its right end, where the blocked operation is.
for (const figure of document.querySelectorAll(".order > .scrolls")) figure.scrollLeft = figure.scrollWidth;
window.addEventListener("hashchange", follow);
window.addEventListener("resize", fit);
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", fit);

fit();
refilter();
chooseKey(keyOrder[0]);
if (run.findings.length > 0) {
  showFinding(0);
  // Include some of the lead-up. Without members and faults, that is the last few operations.
  const first = Math.min(...run.findings[0].ops, many - 1);
  const before = run.lives.length > 0 ? state.to - run.ended / 6 : ops.invoked[Math.max(first - 20, 0)];
  if (before < state.from) show(before, state.to);
}
follow();
