// Filters the table of scenarios.
const byName = document.getElementById("by-name");
const onlyFailed = document.getElementById("only-failed");
const rows = document.querySelectorAll(".scenarios tbody tr");
function filter() {
  const wanted = byName.value.trim().toLowerCase();
  let hidden = false;
  for (const row of rows) {
    // A note is hidden or shown together with the row before it.
    if (!row.classList.contains("note")) {
      hidden = !row.cells[0].textContent.toLowerCase().includes(wanted)
        || onlyFailed.checked && row.classList.contains("all-passed");
    }
    row.hidden = hidden;
  }
}
byName.addEventListener("input", filter);
onlyFailed.addEventListener("input", filter);
