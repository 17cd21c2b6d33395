// Makes the button beside each command copy it.
for (const button of document.querySelectorAll(".command button")) {
  button.addEventListener("click", async () => {
    const code = button.previousElementSibling;
    try {
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = "copied";
    } catch {
      // If the clipboard is not accessible, select the text so that the user can copy it.
      getSelection().selectAllChildren(code);
    }
  });
}
