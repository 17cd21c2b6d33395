// Draws the timeline's lanes: faults, members, clients. `x` maps times to pixels. When several
// operations share a pixel, the worst outcome is drawn.

const AXIS = 24, FAULT = 17, MEMBER = 22, SERVICE = 4, GAP = 10, FOLD = 18;
const MEMBER_ROW = MEMBER + SERVICE + 5;
// Number of client lanes shown while the rest are collapsed.
const LANES = 8;
const WORST = { o: 0, w: 0, f: 1, u: 2, n: 2 };
const READS = "ral";
const FONT = "11.5px system-ui, sans-serif";

const canvas = byId("lanes");
const paint = canvas.getContext("2d");
let colours = {}, width = 0, labels = 92, laneHeight = 18, places = {};

function readColours() {
  const style = getComputedStyle(document.documentElement);
  const names = ["ground", "raised", "line", "text", "dim", "bad", "good", "link", "ok", "fail", "unknown",
    "leader", "follower", "candidate", "up", "down", "down-stripe", "network", "process", "pause",
    "disk", "clock", "moment"];
  colours = Object.fromEntries(names.map((name) => [name, style.getPropertyValue(`--${name}`).trim()]));
  stripes.clear();
}

// The row of each fault: overlapping bands are stacked.
const faultRows = (() => {
  const free = [];
  return run.bands.map((band) => {
    const to = Math.max(band.to ?? run.ended, band.from + run.ended / 60);
    let row = free.findIndex((from) => from <= band.from);
    if (row < 0) row = free.length < 8 ? free.push(0) - 1 : free.indexOf(Math.min(...free));
    free[row] = to;
    return row;
  });
})();

// Operations by lane, in the order of time.
const byLane = Array.from({ length: run.lanes }, () => []);
for (let op = 0; op < many; op++) byLane[ops.lane[op]].push(op);

const watchedBy = new Map();
for (const [at, op] of run.watched) {
  if (!watchedBy.has(op)) watchedBy.set(op, []);
  watchedBy.get(op).push(at);
}

// Lanes with a finding's evidence come first, and up to 2 * LANES of them stay visible.
const provingLanes = new Set([...proves.keys()].map((op) => ops.lane[op])).size;
const folded = Math.max(LANES, Math.min(provingLanes, 2 * LANES));

function lanesShown() { return state.unfolded ? run.lanes : Math.min(run.lanes, folded); }

function layOut() {
  const lanes = lanesShown();
  laneHeight = Math.max(5, Math.min(18, Math.floor(460 / Math.max(lanes, 1))));
  const rows = faultRows.length > 0 ? Math.max(...faultRows) + 1 : 0;
  const faults = AXIS + 4;
  const members = faults + rows * FAULT + (rows > 0 ? GAP : 0);
  const latency = members + run.lives.length * MEMBER_ROW + GAP;
  const clients = latency + (hasLatency ? LATENCY + GAP : 0);
  const fold = clients + lanes * laneHeight + 4;
  const height = fold + (run.lanes > folded ? FOLD : 0) + 4;
  places = { faults, rows, members, latency, clients, fold, height };
}

function x(at) { return labels + (at - state.from) / (state.to - state.from) * (width - labels); }
function timeAt(place) { return state.from + (place - labels) / (width - labels) * (state.to - state.from); }

const stripes = new Map();
function striped(ground, line) {
  const name = `${ground}/${line}`;
  if (!stripes.has(name)) {
    const tile = document.createElement("canvas");
    tile.width = tile.height = 8;
    const brush = tile.getContext("2d");
    if (ground) { brush.fillStyle = ground; brush.fillRect(0, 0, 8, 8); }
    brush.strokeStyle = line;
    brush.lineWidth = 1.6;
    brush.beginPath();
    for (const from of [-8, 0, 8]) { brush.moveTo(from, 8); brush.lineTo(from + 8, 0); }
    brush.stroke();
    stripes.set(name, paint.createPattern(tile, "repeat"));
  }
  return stripes.get(name);
}

// Labels are collected and drawn last, so that they do not overlap. A label with a `ground` colour
// has priority over the others. A label that is `whole` is never moved or truncated.
let texts = [];
const TEXT_HEIGHT = 12;

function write(text, at, middle, room, colour, { weight = "", ground = null, whole = false } = {}) {
  if (room >= 14) texts.push({ text, at, middle, room, colour, weight, ground, whole });
}

// Truncates a text to fit a width in the current font. The result is empty if too little fits.
function shortened(text, room) {
  const wanted = paint.measureText(text).width;
  if (wanted <= room) return text;
  let length = Math.floor(text.length * room / wanted);
  while (length > 0 && paint.measureText(`${text.slice(0, length)}…`).width > room) length--;
  return length < 2 ? "" : `${text.slice(0, length)}…`;
}

function drawTexts() {
  const taken = [];
  paint.textBaseline = "middle";
  texts.sort((one, other) => (other.ground !== null) - (one.ground !== null));
  for (const { text, at, middle, room, colour, weight, ground, whole } of texts) {
    let left = at, right = Math.min(at + room, width - 2);
    const beside = taken.filter((it) => Math.abs(it.middle - middle) < TEXT_HEIGHT);
    for (const it of beside.sort((one, other) => one.left - other.left)) {
      if (it.left <= left) left = Math.max(left, it.right); else right = Math.min(right, it.left);
    }
    paint.font = `${weight} ${FONT}`.trim();
    const shown = shortened(text, right - left);
    if (!shown || whole && (shown !== text || left !== at)) continue;
    const size = paint.measureText(shown).width;
    if (ground) {
      paint.fillStyle = ground;
      paint.fillRect(left - 4, middle - 7.5, size + 8, 14);
    }
    paint.fillStyle = colour;
    paint.fillText(shown, left, middle);
    const margin = ground ? 8 : 4;
    taken.push({ left: left - margin, right: left + size + margin, middle });
  }
  texts = [];
}

function drawAxis() {
  const width_ns = state.to - state.from;
  const wanted = Math.max(width_ns / Math.max((width - labels) / 110, 1), 1);
  const power = 10 ** Math.floor(Math.log10(wanted));
  const step = [1, 2, 5, 10].map((it) => it * power).find((it) => it >= wanted);
  const digits = Math.min(Math.max(0, 9 - Math.floor(Math.log10(step) + 1e-9)), 9);
  paint.lineWidth = 1;
  for (let at = Math.ceil(state.from / step) * step; at <= state.to; at += step) {
    const place = Math.round(x(at)) + 0.5;
    paint.strokeStyle = colours.line;
    paint.beginPath();
    paint.moveTo(place, AXIS - 5);
    paint.lineTo(place, places.height);
    paint.stroke();
    write(moment(at, digits), place + 4, 11, 105, colours.dim, { whole: true });
  }
}

function bandColour(kind) { return colours[kind === "down" || kind === "stop" ? "process" : kind] ?? colours.moment; }

function drawFaults() {
  run.bands.forEach((band, place) => {
    const to = band.to ?? run.ended;
    if (band.from > state.to || x(to) < labels - 4) return;
    const top = places.faults + faultRows[place] * FAULT;
    const left = x(band.from), right = Math.max(x(to), left + 3);
    paint.fillStyle = bandColour(band.kind);
    paint.globalAlpha = 0.28;
    paint.fillRect(left, top, right - left, FAULT - 3);
    paint.globalAlpha = 1;
    paint.fillRect(left, top, 2, FAULT - 3);
    if (band.to !== null && band.to > band.from) paint.fillRect(right - 1, top, 1, FAULT - 3);
    const next = run.bands.find((it, other) => other > place && faultRows[other] === faultRows[place]);
    const inside = Math.max(left, labels) + 5, middle = top + (FAULT - 3) / 2 + 0.5;
    const outside = (next ? Math.min(x(next.from), width) : width) - right - 8;
    paint.font = FONT;
    const wanted = paint.measureText(band.what).width;
    const fits = wanted <= right - inside - 3;
    if (!fits && (wanted <= outside || right - inside < 24)) {
      write(band.what, Math.max(right, labels) + 4, middle, outside, colours.text);
    } else {
      write(band.what, inside, middle, right - inside - 3, colours.text);
    }
  });
}

function memberTop(place) { return places.members + place * MEMBER_ROW; }

const STATE_COLOURS = ["down", "up", "follower", "candidate", "candidate", "leader"];

function drawMembers() {
  run.lives.forEach((life, place) => {
    const top = memberTop(place), hasTenures = run.tenures?.some((it) => it[2] === place);
    for (const [from, to, what, term] of life) {
      if (to < state.from || from > state.to) continue;
      const left = Math.max(x(from), labels), right = Math.min(x(to), width);
      const size = Math.max(right - left, 1);
      paint.fillStyle = what === DOWN ? striped(colours.down, colours["down-stripe"])
        : colours[STATE_COLOURS[what]];
      paint.fillRect(left, top, size, MEMBER);
      const text = what <= UP ? STATES[what] : what === FOLLOWER ? `term ${term}` : `${STATES[what]} · term ${term}`;
      const colour = what === LEADER ? "#ffffff" : what === FOLLOWER ? colours.dim : colours.text;
      if (what !== UP || !hasTenures) write(text, left + 5, top + MEMBER / 2 + 0.5, size - 8, colour);
      if (from >= state.from) {
        paint.fillStyle = colours.ground;
        paint.fillRect(left, top, 1, MEMBER);
      }
    }
    drawTenures(place, top);
    drawService(place, top + MEMBER + 1);
    drawOnMember(place, top);
  });
  for (const [at, place, what] of run.disks) drawTag(at, memberTop(place), what.toUpperCase(), colours.bad);
  for (const [at, place, version] of run.versions) drawTag(at, memberTop(place), version, colours.link);
}

// Draws the locks and leaderships that an application held, in the style of a Raft leader's term.
function drawTenures(place, top) {
  for (const [from, to, host, name] of run.tenures ?? []) {
    if (host !== place || to < state.from || from > state.to) continue;
    const left = Math.max(x(from), labels), size = Math.max(Math.min(x(to), width) - left, 1);
    paint.fillStyle = colours.leader;
    paint.fillRect(left, top, size, MEMBER);
    write(name, left + 5, top + MEMBER / 2 + 0.5, size - 8, "#ffffff");
  }
}

// Draws a member's availability below its lane; blank where it got no requests.
function drawService(place, top) {
  for (const [from, to, serves] of run.services[place] ?? []) {
    if (to < state.from || from > state.to) continue;
    const left = Math.max(x(from), labels);
    paint.fillStyle = serves ? colours.ok : colours.unknown;
    paint.fillRect(left, serves ? top + 1 : top, Math.max(Math.min(x(to), width) - left, 1.5), serves ? 2 : SERVICE);
  }
}

// Marks a replaced disk or a new version prominently, since that explains many failures.
function drawTag(at, top, text, colour) {
  if (at < state.from || at > state.to) return;
  const left = x(at);
  paint.font = `700 ${FONT}`;
  const size = paint.measureText(text).width + 12;
  const from = Math.min(left, width - size);
  paint.fillStyle = colour;
  paint.fillRect(left - 1, top - 2, 3, MEMBER + 4);
  write(text, from + 4, top + MEMBER / 2 + 0.5, size, colours.ground, { weight: "700", ground: colour });
}

// Draws one member's faults: stripes for a pause or a shutdown, an underline for any other.
function drawOnMember(place, top) {
  for (const band of run.bands) {
    const to = band.to ?? run.ended;
    if (!band.members.includes(place) || band.from > state.to || to < state.from) continue;
    const left = Math.max(x(band.from), labels), right = Math.max(x(to), left + 2);
    if (band.kind === "stop") {
      // A member that shuts down takes no new requests, so its availability line is erased.
      paint.clearRect(left, top + MEMBER + 1, right - left, SERVICE);
      paint.fillStyle = striped("", colours["down-stripe"]);
      paint.fillRect(left, top, right - left, MEMBER);
    } else if (band.kind === "pause") {
      paint.fillStyle = striped("", colours.pause);
      paint.fillRect(left, top, right - left, MEMBER);
    } else if (band.kind !== "down") {
      paint.fillStyle = bandColour(band.kind);
      paint.fillRect(left, top + MEMBER - 3, right - left, 3);
    }
  }
}

function firstIn(lane, at) {
  let low = 0, high = lane.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (endOf(lane[middle]) < at) low = middle + 1; else high = middle;
  }
  return low;
}

function isLit(op) { return state.lit === null || state.lit[op] === 1; }

// Minimum bar width in pixels, so that short operations stay visible and clickable.
const LEAST = many < 2000 ? 3 : 1.5;

function drawOperation(op, top, height, next) {
  const left = Math.max(x(ops.invoked[op]), labels - 4);
  const right = Math.min(Math.max(x(endOf(op)), left + LEAST), width + 4);
  const colour = colours[outcomeName(op)];
  const isRead = READS.includes(ops.kind[op]);
  paint.globalAlpha = isLit(op) ? 1 : 0.16;
  paint.fillStyle = colour;
  if (ops.kind[op] === "a") {
    paint.fillRect(left, top + height / 2 - 0.5, right - left, 1);
    paint.fillStyle = colours.ok;
    for (const at of watchedBy.get(op) ?? []) {
      if (at >= state.from && at <= state.to) paint.fillRect(x(at) - 1, top, 2, height);
    }
  } else if (isRead && height >= 8 && right - left > 4) {
    paint.fillRect(left, top, right - left, height);
    paint.fillStyle = colours.ground;
    paint.globalAlpha *= 0.62;
    paint.fillRect(left + 1, top + 1, right - left - 2, height - 2);
  } else {
    paint.fillRect(left, top, right - left, height);
  }
  paint.globalAlpha = 1;
  if (right - left > 12 && ops.kind[op] !== "a") {
    // Separates the bar from that of the client's next operation.
    paint.fillStyle = colours.ground;
    paint.fillRect(right - 1, top, 1, height);
  }
  if (height < 12 || !isLit(op) || ops.kind[op] === "a") return;
  const text = isRead && ops.outcome[op] === OK ? `${ops.call[op]} → ${ops.result[op]}` : ops.call[op];
  const middle = top + height / 2 + 0.5, inside = Math.max(left, labels);
  if (right - inside > 40) {
    write(text, inside + 4, middle, right - inside - 7, isRead ? colours.text : "#10161d");
  } else {
    const free = (next === undefined ? width : Math.min(x(ops.invoked[next]), width)) - right - 8;
    paint.font = FONT;
    if (free > 150 || free > 40 && paint.measureText(text).width <= free) {
      write(text, right + 3, middle, free, colours.dim);
    }
  }
}

function drawClients() {
  const height = laneHeight > 8 ? laneHeight - 3 : laneHeight - 1;
  const marked = [];
  byLane.slice(0, lanesShown()).forEach((lane, place) => {
    const top = places.clients + place * laneHeight;
    let pixel = -1, worst = -1;
    for (let at = firstIn(lane, state.from); at < lane.length; at++) {
      const op = lane[at];
      if (ops.invoked[op] > state.to) break;
      const isMarked = state.chosen.has(op) || proves.has(op);
      if (isMarked) marked.push([op, top]);
      const here = Math.round(x(ops.invoked[op]));
      const rank = (isLit(op) ? 3 : 0) + WORST[ops.outcome[op]];
      if (here === pixel && Math.round(x(endOf(op))) === pixel && rank <= worst && !isMarked) continue;
      worst = here === pixel ? Math.max(worst, rank) : rank;
      pixel = here;
      drawOperation(op, top, height, isMarked ? op : lane[at + 1]);
    }
  });
  marked.forEach(([op, top], place) => {
    const next = marked[place + 1];
    const end = next && next[1] === top ? x(ops.invoked[next[0]]) - 4 : width;
    drawMark(op, top, height, end);
  });
  if (run.lanes > folded) {
    const text = state.unfolded ? "▾ fewer clients (c)" : `▸ ${run.lanes - folded} more clients (c)`;
    write(text, labels + 6, places.fold + FOLD / 2, width, colours.link);
  }
}

function drawMark(op, top, height, end) {
  const left = Math.max(x(ops.invoked[op]), labels - 4);
  const right = Math.min(Math.max(x(endOf(op)), left + 3), width + 4);
  const isProof = proves.has(op);
  paint.strokeStyle = isProof ? colours.bad : colours.text;
  paint.lineWidth = state.chosen.has(op) ? 2.5 : 1;
  paint.strokeRect(left - 1, top - 1, right - left + 2, height + 2);
  if (!state.chosen.has(op) || height >= 12 && right - left > 60) return;
  const text = `${label(op)} ${ops.call[op]}`;
  paint.font = `600 ${FONT}`;
  const wanted = Math.min(paint.measureText(text).width + 2, 260);
  // The label goes to the right of the bar, or to its left if there is no room.
  const isRight = right + wanted + 8 < end || end < width;
  const room = Math.min(wanted, isRight ? end - right - 8 : left - labels - 12);
  const at = isRight ? right + 7 : left - room - 7;
  write(text, at, top + height / 2 + 0.5, room, paint.strokeStyle, { weight: "600", ground: colours.ground });
}

// The linearization points of the longest legal order, as [operation, time]: each is as early as
// its invocation and its predecessor allow. The last is of the operation that breaks the order.
const points = [];
for (const op of run.order ? [...run.order.placed, run.order.blocked] : []) {
  points.push([op, Math.min(Math.max(points.at(-1)?.[1] ?? 0, ops.invoked[op]), endOf(op))]);
}

function drawOrder() {
  let last = null;
  paint.lineWidth = 1;
  points.forEach(([op, at], step) => {
    const isHidden = (points[step + 1]?.[1] ?? at) < state.from || (points[step - 1]?.[1] ?? at) > state.to;
    if (isHidden || ops.lane[op] >= lanesShown()) return;
    const here = [x(at), places.clients + (ops.lane[op] + 1) * laneHeight - 3];
    paint.strokeStyle = paint.fillStyle = op === run.order.blocked ? colours.bad : colours.good;
    paint.beginPath();
    paint.moveTo(...last ?? here);
    paint.lineTo(...here);
    paint.stroke();
    paint.fillRect(here[0] - 2, here[1] - 2, 4, 4);
    last = here;
  });
}

function drawMoments() {
  const finding = run.findings[state.finding];
  if (finding) line(finding.at, colours.bad, [5, 4]);
  if (run.healed !== null) line(run.healed, colours.leader, [2, 4], "no more faults");
  if (state.selected >= 0) {
    for (const at of [ops.invoked[state.selected], endOf(state.selected)]) line(at, colours.text, [1, 3]);
  }
}

function line(at, colour, dash, text) {
  if (at < state.from || at > state.to) return;
  const place = Math.round(x(at)) + 0.5;
  paint.strokeStyle = colour;
  paint.lineWidth = 1;
  paint.setLineDash(dash);
  paint.beginPath();
  paint.moveTo(place, AXIS - 4);
  paint.lineTo(place, places.height);
  paint.stroke();
  paint.setLineDash([]);
  if (text) write(text, place + 3, places.members - 6, 110, colour, { whole: true });
}

function drawLabels() {
  paint.fillStyle = colours.ground;
  paint.fillRect(0, 0, labels - 1, places.height);
  if (places.rows > 0) write("faults", 8, places.faults + FAULT / 2, labels - 14, colours.dim);
  const concerned = run.findings[state.finding]?.members ?? [];
  run.lives.forEach((_, place) => {
    const colour = concerned.includes(place) ? colours.bad : colours.text;
    write(memberName(place), 8, memberTop(place) + MEMBER / 2, labels - 14, colour, { weight: "600" });
  });
  if (hasLatency) labelLatency();
  if (run.lanes > 0) write("clients", 8, places.clients + laneHeight / 2, labels - 14, colours.dim);
}

function drawLanes() {
  const scale = window.devicePixelRatio || 1;
  paint.setTransform(scale, 0, 0, scale, 0, 0);
  paint.fillStyle = colours.ground;
  paint.fillRect(0, 0, width, places.height);
  drawAxis();
  drawFaults();
  drawMembers();
  drawLatency();
  drawClients();
  drawOrder();
  drawMoments();
  drawLabels();
  drawTexts();
}
