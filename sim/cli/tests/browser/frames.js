// Loads each of `reports` in a frame of each of the `screens`, in turn, and lists what the probe posts.
(async () => {
  const lines = [];
  for (const html_report of reports) {
    for (const [width, height] of screens) {
      const frame = document.createElement("iframe");
      Object.assign(frame, { width, height, src: `${html_report}.html` });
      const posted = new Promise((resolve) => addEventListener("message", resolve, { once: true }));
      document.body.append(frame);
      const { data: defects } = await posted;
      frame.remove();
      lines.push(...defects.map((defect) => `${html_report} at ${width} px: ${defect}`));
    }
  }
  document.body.textContent = `BEGIN\n${lines.map((line) => `${line}\n`).join("")}END`;
})();
