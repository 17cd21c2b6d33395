// Makes the button beside each command copy it.
for (const button of document.querySelectorAll(".command button")) {
  button.addEventListener("click", async () => {
    const code = button.previousElementSibling;
    try {
      await navigator.clipboard.writeText(code.textContent);
      button.textContent = "copied";
    } catch {
      // Without permission the text is selected, to be copied by hand.
      getSelection().selectAllChildren(code);
    }
  });
}
