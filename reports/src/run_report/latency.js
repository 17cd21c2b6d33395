// A scatter plot of operation latencies on a log scale, with faults in the background.

const LATENCY = 76;
// The range of the y axis, in nanoseconds.
const FASTEST = 1e5, SLOWEST = 2e10;
const RULED = [[1e6, "1 ms"], [1e8, "0.1 s"], [1e10, "10 s"]];

function latencyTop(ns) {
  const share = Math.log(Math.max(ns, FASTEST) / FASTEST) / Math.log(SLOWEST / FASTEST);
  return places.latency + (LATENCY - 3) * (1 - Math.min(share, 1));
}

const hasLatency = many > 0 && run.is_timed;

function hasDot(op) { return ops.kind[op] !== "a"; }

// Operations are numbered in the order of their invocations.
function firstInvoked(at) {
  let low = 0, high = many;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (ops.invoked[middle] < at) low = middle + 1; else high = middle;
  }
  return low;
}

function drawLatency() {
  if (!hasLatency) return;
  for (const band of run.bands) {
    const to = band.to ?? run.ended;
    if (band.kind === "moment" || band.from > state.to || to < state.from) continue;
    const left = Math.max(x(band.from), labels);
    paint.globalAlpha = 0.13;
    paint.fillStyle = bandColour(band.kind);
    paint.fillRect(left, places.latency, Math.max(Math.min(x(to), width) - left, 1.5), LATENCY);
  }
  paint.globalAlpha = 1;
  paint.fillStyle = colours.line;
  for (const [ns] of RULED) paint.fillRect(labels, Math.round(latencyTop(ns)), width - labels, 1);
  // One dot per pixel, with the worst outcome on top.
  const size = many < 5000 ? 3 : 2, drawn = [new Set(), new Set(), new Set()];
  for (let op = firstInvoked(state.from); op < many && ops.invoked[op] <= state.to; op++) {
    if (!hasDot(op) || !isLit(op)) continue;
    const left = Math.round(x(ops.invoked[op]));
    const top = Math.round(latencyTop(endOf(op) - ops.invoked[op]));
    drawn[WORST[ops.outcome[op]]].add(left * 4096 + top);
  }
  drawn.forEach((dots, rank) => {
    paint.fillStyle = colours[["ok", "fail", "unknown"][rank]];
    for (const dot of dots) {
      paint.fillRect(Math.floor(dot / 4096) - 1, dot % 4096 - 1, size, size);
    }
  });
}

function labelLatency() {
  write("latency", 8, places.latency + 8, labels - 14, colours.dim);
  if (labels < 90) return;
  for (const [ns, name] of RULED) {
    if (ns < 1e10) write(name, labels - 38, latencyTop(ns), 36, colours.dim);
  }
}

// The operation whose dot is nearest to a position.
function dotAt(left, top) {
  let best = null, distance = 8;
  for (let op = firstInvoked(timeAt(left - 8)); op < many; op++) {
    const aside = x(ops.invoked[op]) - left;
    if (aside > 8) break;
    const off = Math.hypot(aside, latencyTop(endOf(op) - ops.invoked[op]) - top);
    if (hasDot(op) && off < distance) { best = op; distance = off; }
  }
  return best === null ? null : { op: best };
}
