// Runs before the scripts of a report that is loaded in a frame, and posts its defects to the parent:
// script errors, a title or finding that the first screen does not show, text that overlaps or breaks
// inside a word, and findings that select nothing.
(() => {
  const defects = new Set();
  const report = (kind, what) => defects.add(`${kind}: ${what}`);
  addEventListener("error", (event) => report("script error", event.message));
  addEventListener("unhandledrejection", (event) => report("script error", event.reason));
  addEventListener("securitypolicyviolation", (event) => report("script error", `blocked ${event.blockedURI}`));

  // Under virtual time, timers are dependable and frames are not.
  window.requestAnimationFrame = (draw) => setTimeout(draw);
  const settled = () => new Promise((resolve) => setTimeout(resolve, 20));

  // The boxes of the texts on each canvas, since it was last filled.
  const painted = new Map();
  const context = CanvasRenderingContext2D.prototype;
  const { fillText, fillRect } = context;
  context.fillText = function (text, x, y) {
    const size = this.measureText(text);
    const box = { left: x, right: x + size.width, top: y - size.actualBoundingBoxAscent, bottom: y + size.actualBoundingBoxDescent };
    painted.get(this)?.push({ text, ...box });
    fillText.call(this, text, x, y);
  };
  context.fillRect = function (x, y, width, height) {
    if (x === 0 && y === 0 && width >= this.canvas.clientWidth) painted.set(this, []);
    fillRect.call(this, x, y, width, height);
  };

  function* textNodes() {
    const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
    while (walker.nextNode()) {
      const node = walker.currentNode;
      if (node.data.trim() && node.parentElement.checkVisibility()) yield node;
    }
  }

  function rectangles(node, from = 0, to = node.length) {
    const range = new Range();
    range.setStart(node, from);
    range.setEnd(node, to);
    return [...range.getClientRects()].filter((it) => it.width > 0);
  }

  const wraps = (lines) => lines.some((it) => it.top !== lines[0].top);

  // The part of a rectangle that the element's ancestors let through.
  function clipped({ left, right, top, bottom }, element) {
    for (let it = element; it !== document.body; it = it.parentElement) {
      if (getComputedStyle(it).overflow === "visible") continue;
      const clip = it.getBoundingClientRect();
      [left, right] = [Math.max(left, clip.left), Math.min(right, clip.right)];
      [top, bottom] = [Math.max(top, clip.top), Math.min(bottom, clip.bottom)];
    }
    return { left, right, top, bottom };
  }

  // Boxes of lines include their leading, so neighbours may share `slack` pixels of height.
  function findOverlaps(boxes, slack) {
    boxes.sort((one, other) => one.top - other.top);
    boxes.forEach((one, index) => {
      for (let next = index + 1; boxes[next]?.top < one.bottom - slack; next++) {
        const other = boxes[next];
        const width = Math.min(one.right, other.right) - Math.max(one.left, other.left);
        const height = Math.min(one.bottom, other.bottom) - other.top;
        // A text that ends with an ellipsis has two boxes, of the whole and of the visible part.
        const isSame = one.node && one.node === other.node && one.top === other.top;
        if (width > 1 && height > slack && !isSame) report("overlap", `"${one.text.slice(0, 50)}" and "${other.text.slice(0, 50)}"`);
      }
    });
  }

  // Only a word that is too long for most of the window may break between two of its letters.
  function findBrokenWords(node) {
    for (const { 0: word, index } of node.data.matchAll(/[^\s-]+/g)) {
      const parts = rectangles(node, index, index + word.length);
      if (!wraps(parts) || parts.reduce((sum, it) => sum + it.width, 0) > Math.min(innerWidth * 0.55, 400)) continue;
      for (const letters of word.matchAll(/[\p{L}\p{N}]+/gu)) {
        const from = index + letters.index;
        if (wraps(rectangles(node, from, from + letters[0].length))) report("broken word", word);
      }
    }
  }

  function inspect() {
    const boxes = [];
    for (const node of textNodes()) {
      const lines = rectangles(node);
      if (wraps(lines)) findBrokenWords(node);
      boxes.push(...lines.map((it) => ({ node, text: node.data, ...clipped(it, node.parentElement) })));
    }
    if (boxes.length === 0) report("empty", "the report has no text");
    findOverlaps(boxes, 4);
    for (const texts of painted.values()) findOverlaps(texts, 1);
    if (document.getElementById("lanes") && ![...painted.values()].some((it) => it.length > 1)) {
      report("empty", "the timeline has no text");
    }
    const { scrollWidth, clientWidth } = document.documentElement;
    if (scrollWidth > clientWidth) report("too wide", `${scrollWidth} px`);
  }

  // Whether the first screen shows the first `count` lines of an element's text, or all if it has fewer.
  function showsLines(element, count) {
    const nodes = [...textNodes()].filter((node) => element.contains(node));
    const boxes = nodes.flatMap((node) => rectangles(node).map((whole) => ({ whole, seen: clipped(whole, node.parentElement) })));
    const end = element.getBoundingClientRect().top + count * parseFloat(getComputedStyle(element).lineHeight);
    const needed = boxes.filter(({ whole }) => (whole.top + whole.bottom) / 2 < end);
    return needed.length > 0 && needed.every(({ whole, seen }) =>
      seen.top >= 0 && whole.bottom <= Math.min(seen.bottom + 1, innerHeight) && whole.right <= innerWidth);
  }

  function inspectFirstScreen() {
    const title = document.querySelector("h1");
    // A title may wrap only after it has used half of the window.
    const lines = [...textNodes()].filter((node) => title.contains(node)).flatMap((node) => rectangles(node));
    if (wraps(lines) && title.clientWidth < innerWidth / 2) report("title", `it is ${title.clientWidth} px wide`);
    if (!showsLines(title, 2)) report("title", "it is not on the first screen");

    // The result in a sentence, the reason of an undecided run, and the name of the violated rule.
    const sentence = document.querySelector("main :is(.sentence, .nothing, .reason)");
    if (document.querySelector(".findings") && !sentence) report("finding", "no sentence states it");
    const reason = document.querySelector(".verdict.undecided") && document.querySelector(".reason");
    const rule = document.querySelector(".finding:not(.expected) h2");
    for (const part of [sentence, reason, rule].filter(Boolean)) {
      if (!showsLines(part, 4)) report("finding", `"${part.textContent.slice(0, 50)}" is not on the first screen`);
    }
  }

  const linked = (links) => [...links].map((it) => it.getAttribute("href")).filter((it, at, all) => all.indexOf(it) === at).sort().join(" ");

  async function clickFindings() {
    for (const finding of [...document.querySelectorAll("details.finding")].reverse()) {
      // The report opens with a finding selected, so something else has to be selected first.
      location.hash = "#op-0";
      dispatchEvent(new HashChangeEvent("hashchange"));
      await settled();
      finding.querySelector("summary").click();
      await settled();
      const cited = linked(finding.querySelectorAll(":scope > :is(.proof, .rest) a[data-op]"));
      const selected = linked(document.querySelectorAll("#selected:not([hidden]) #chosen a"));
      if (selected !== cited) report("selection", `${finding.id} cites [${cited}] and selects [${selected}]`);
      if (cited && !document.querySelector("#log .row.chosen")) report("selection", `no event of ${finding.id} is marked`);
      for (const texts of painted.values()) findOverlaps(texts, 1);
    }
  }

  addEventListener("load", async () => {
    try {
      await settled();
      inspectFirstScreen();
      inspect();
      await clickFindings();
      for (const details of document.querySelectorAll("details")) details.open = true;
      document.querySelector("[data-view=all]")?.click();
      await settled();
      inspect();
    } catch (error) {
      report("probe failed", error.stack);
    }
    parent.postMessage([...defects].slice(0, 8), "*");
  });
})();
