"""Copies the documents into a directory for mdBook, and writes their table of contents.

docs/README.md gives the order. Other documents follow if a chapter links to them. The files that
chapters link to are copied too, so that the book needs no clone of the repository.
"""

import html
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

INDEX = Path("docs/README.md")
# Code is matched first, because it can hold what looks like a link.
LINK = re.compile(r"^ *```.*?^ *```|``.+?``|`[^`]*`|\]\((?!\w+:)([^)#\s]+)", re.M | re.S)
BOOK = Path(sys.argv[1])
LISTED = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard"], text=True)
FILES = [path for path in map(Path, LISTED.splitlines()) if path.exists()]


def resolve(document, link):
    path = Path(os.path.normpath(document.parent / link))
    if not path.exists():
        sys.exit(f"{document} links to {link}, which does not exist")
    return path / "README.md" if (path / "README.md").exists() else path


def linked_documents(document, text):
    paths = (resolve(document, link) for link in LINK.findall(text) if link)
    return [path for path in paths if path.suffix == ".md"]


def place(path):
    (BOOK / path).parent.mkdir(parents=True, exist_ok=True)
    return BOOK / path


def publish(path):
    """Returns where a link to this path leads in the book, and writes that unless it is a chapter."""
    if path.suffix == ".md":
        # mdBook renames these pages, but not the links to them.
        return path.with_stem("index") if path.name == "README.md" else path
    if path.suffix == ".png":
        shutil.copy(path, place(path))
        return path
    # A browser would download a source file, and a web server may refuse to list a directory.
    if path.is_dir():
        files = (file for file in FILES if path in file.parents and file.suffix != ".md")
        body = "\n".join(f'<a href="{address(path, file)}">{file}</a>' for file in files)
    else:
        body = html.escape(path.read_text(errors="replace"))
    page = Path(f"{path}.source.html")
    head = f'<!doctype html><meta charset="utf-8"><title>{path}</title><h1>{path}</h1>'
    place(page).write_text(f"{head}<pre>{body}</pre>")
    return page


def address(origin, target):
    return os.path.relpath(publish(target), origin.parent)


def write_chapter(document):
    """Returns the chapter's link for the table of contents."""

    def relink(match):
        return "](" + address(document, resolve(document, match[1])) if match[1] else match[0]

    text = document.read_text()
    place(publish(document)).write_text(LINK.sub(relink, text))
    return f"[{text.splitlines()[0].removeprefix('# ')}]({publish(document)})"


def main():
    guides, reference = INDEX.read_text().split("\nReference material:")
    parts = {"Guides": [Path("README.md"), INDEX], "Reference": [], "More about the project": []}
    chapters = list(parts["Guides"])

    def add(part, document, text):
        for found in linked_documents(document, text):
            if found not in chapters:
                chapters.append(found)
                parts[part].append(found)

    add("Guides", INDEX, guides)
    add("Reference", INDEX, reference)
    for file in FILES:
        if INDEX.parent in file.parents and file.suffix == ".md" and file not in chapters:
            sys.exit(f"{file} has no place in the book: link to it from {INDEX}")
    for document in chapters:  # The list grows meanwhile.
        add("More about the project", document, document.read_text())

    lines = ["# Summary"]
    for part, documents in parts.items():
        lines += [f"\n# {part}\n", *(f"- {write_chapter(document)}" for document in documents)]
    place("SUMMARY").with_suffix(".md").write_text("\n".join(lines) + "\n")


main()
