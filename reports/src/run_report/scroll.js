// A virtualized list: only the visible rows are in the DOM.

class ScrollList {
  constructor(box, rowHeight, fill) {
    this.box = box;
    this.rowHeight = rowHeight;
    this.fill = fill;
    this.length = 0;
    this.inner = element("div");
    box.replaceChildren(this.inner);
    this.current = -1;
    box.tabIndex = 0;
    box.addEventListener("scroll", () => this.draw());
    box.addEventListener("keydown", (event) => this.walk(event));
    new ResizeObserver(() => this.draw()).observe(box);
  }

  // The up and down keys select the previous or next row, as a click would.
  walk(event) {
    const by = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (!by || this.length === 0) return;
    event.preventDefault();
    this.current = Math.min(Math.max(this.current + by, 0), this.length - 1);
    this.reveal(this.current);
    this.inner.querySelector(`[data-at="${this.current}"]`)?.click();
    this.draw();
  }

  reset(length) {
    this.length = length;
    this.current = -1;
    // Leftover rows far down the list would pin the scroll position.
    this.inner.replaceChildren();
    this.box.style.height = `${Math.min(Math.max(length, 4) * this.rowHeight + 2, 460)}px`;
    // Browsers limit an element's height to little more than this.
    this.inner.style.height = `${Math.min(length * this.rowHeight, 15e6)}px`;
    this.draw();
  }

  draw() {
    const top = this.box.scrollTop;
    const first = Math.max(Math.floor(top / this.rowHeight) - 5, 0);
    const shown = Math.ceil(this.box.clientHeight / this.rowHeight) + 10;
    const rows = [];
    for (let at = first; at < Math.min(first + shown, this.length); at++) {
      const row = element("div", "row");
      row.style.top = `${at * this.rowHeight}px`;
      row.dataset.at = at;
      row.classList.toggle("current", at === this.current);
      row.addEventListener("click", () => { this.current = at; });
      this.fill(row, at);
      rows.push(row);
    }
    this.inner.replaceChildren(...rows);
  }

  reveal(at) {
    const top = at * this.rowHeight;
    const { scrollTop, clientHeight } = this.box;
    if (top < scrollTop || top + this.rowHeight > scrollTop + clientHeight) {
      this.box.scrollTop = Math.max(top - clientHeight / 2, 0);
    }
    this.draw();
  }
}
