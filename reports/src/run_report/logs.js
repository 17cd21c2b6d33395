// The members' logs, beside the events. They follow the events' member filter, and scroll to the
// time that the events show. Clicking a line expands it, and moves the other views to its time.

function wireLogs() {
  const lines = JSON.parse(byId("logs-data").textContent);
  const LEVELS = ["debug", "info", "warn", "error", "fatal"], ROW = 22;
  const text = byId("logs-text"), member = byId("logs-member"), level = byId("logs-level");
  let listed = lines, isFollowing = true;

  const eventsSection = byId("log").closest("section");
  eventsSection.after(byId("logs"));
  eventsSection.parentElement.classList.add("with-logs");

  const logs = new ScrollList(byId("logs-list"), ROW, (row, at) => {
    const [time, place, severity, message, fields] = listed[at];
    const said = element("span", "v", message);
    said.append(element("span", "dim", fields));
    row.classList.add(`level-${severity}`);
    row.append(element("span", "n", seconds(time)), element("span", "", memberName(place)),
      element("span", "level", severity), said);
    row.title = message + fields;
    row.addEventListener("click", () => choose(listed[at]));
  });

  // Finds the first of `rows` at or after a time, or the last row if there is none.
  function from(rows, time) {
    const at = rows.findIndex((row) => row[0] >= time);
    return at < 0 ? rows.length - 1 : at;
  }

  function scrollTo(time) {
    logs.box.scrollTop = from(listed, time) * ROW - logs.box.clientHeight / 2;
    logs.draw();
  }

  function follow() {
    const middle = Math.floor((log.box.scrollTop + log.box.clientHeight / 2) / ROW);
    const event = shown[Math.min(middle, shown.length - 1)];
    if (isFollowing && event) scrollTo(event[0]);
  }

  function choose([time, place, , message, fields]) {
    byId("logs-line").hidden = false;
    byId("logs-line").replaceChildren(`${seconds(time)} ${memberName(place)} ${message}`,
      element("span", "dim", fields));
    const half = (state.to - state.from) / 2;
    show(time - half, time + half);
    // The list of events scrolls to this line's time, which must not scroll the logs in turn.
    isFollowing = false;
    if (shown.length > 0) log.reveal(from(shown, time));
    setTimeout(() => { isFollowing = true; }, 200);
    setTimeout(() => logs.draw());
  }

  function filter() {
    const wanted = text.value.trim().toLowerCase(), least = LEVELS.indexOf(level.value);
    listed = lines.filter(([, place, severity, message, fields]) =>
      (member.value === "" || place === +member.value) && LEVELS.indexOf(severity) >= least
      && (!wanted || has(message + fields, wanted)));
    const all = lines.length.toLocaleString("en");
    byId("logs-count").textContent = listed.length === lines.length ? all
      : `${listed.length.toLocaleString("en")} of ${all}`;
    logs.reset(listed.length);
  }

  fill(member, run.members.map((name, place) => [place, name]));
  for (const input of [text, member, level]) input.addEventListener("input", () => { filter(); follow(); });
  let eventsMember = filters.member.value;
  on("filter", () => {
    if (eventsMember === filters.member.value) return;
    member.value = eventsMember = filters.member.value;
    filter();
    follow();
  });
  on("selection", () => {
    scrollTo(state.selected >= 0 ? ops.invoked[state.selected] : run.findings[state.finding]?.at ?? 0);
  });
  filter();
  scrollTo(run.findings[state.finding]?.at ?? 0);
  // Loading the report scrolls the events. The logs must still open at the time of the finding.
  setTimeout(() => log.box.addEventListener("scroll", follow), 200);
}

if (byId("logs")) wireLogs();
