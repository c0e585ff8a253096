"""Build the documentation into a site with search and a gallery of reports: build/site/index.html.

    make site

The pages are the Markdown files of the checkout. Each other file or folder that they link to gets a page with its
source. A link to a missing file or heading fails the build. The site needs no server and no network, but
the build needs Chromium for the pictures of the gallery (`make browser`).
"""

import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
from html import escape
from pathlib import Path

from draw_report import open_browser, report_of, screenshot

ROOT = Path(__file__).resolve().parents[1]
SITE = ROOT / "build" / "site"
PICTURES = (".png", ".gif")
LINK = re.compile(r"(?<=\]\()[^):#\s]+(?=[#)])")
"""The path in a local Markdown link."""
MENU_ENTRY = re.compile(r"^- \[([^]]+)\]\(([^):#]+)\)", re.MULTILINE)
"""The title and the path of a link that begins a list item."""
SOURCE_LANGUAGES = {".py": "python", ".toml": "toml", ".json": "json", ".yaml": "yaml", ".js": "js", ".sql": "sql"}

GALLERY = {
    "Leader and workers": "leader-workers/no-standby",
    "Hot standby": "leader-workers/hot-automatic",
    "Cold standby": "leader-workers/cold-automatic",
    "Election": "raft-election/leader-crash",
    "Split brain": "split-brain/no-quorum",
    "Split brain, prevented": "split-brain/majority-quorum",
    "CP store": "cap/multi-paxos",
    "AP store": "cap/eventual",
    "BASE": "orders/partition",
    "XA two-phase commit": "two-phase-commit/coordinator-crash",
    "Transactional message": "transactional-message/producer-crash",
    "TCC": "tcc/lost-try",
    "Local message table (outbox)": "outbox/resend",
    "Paxos, a duel of proposers": "paxos/duel",
    "Paxos, one role each": "paxos/separate-roles",
}
"""A built-in experiment for each topic."""

CONFIGURATION = """
project = html_title = "chaosctl"
extensions = ["myst_parser"]
myst_heading_anchors = 6
highlight_language = "text"
smartquotes = False
html_theme = "furo"
# At this size, the 100 columns of a report fit without scrolling.
html_theme_options = {"light_css_variables": {"code-font-size": "73%"}}
html_extra_path = ["../reports"]
html_show_copyright = html_copy_source = False
# Pages of source code are not in the menu, and an excerpt need not be valid in its language.
suppress_warnings = ["toc.not_included", "misc.highlighting_failure"]
"""


def main() -> int:
    """Write the site, and return the exit code of Sphinx."""
    shutil.rmtree(SITE, ignore_errors=True)
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        pages = Path("pages")
        add_page(ROOT / "README.md", pages)
        (pages / "conf.py").write_text(CONFIGURATION)
        (pages / "gallery.md").write_text(gallery(Path("reports")), "utf-8")
        add_menu(pages)
        status = subprocess.call([sys.executable, "-m", "sphinx", "-q", "-W", "-d", "doctrees", pages, SITE])
    if status == 0:
        print(f"Open {SITE / 'index.html'}")
    return status


def add_page(path: Path, pages: Path) -> Path:
    """Write the page of a file or folder, and those of all that it links to. Return its path below `pages`."""
    if (path / "README.md").is_file():
        path /= "README.md"
    name = Path("index.md") if path == ROOT / "README.md" else path.relative_to(ROOT)
    if path.suffix not in (".md", *PICTURES):
        name = Path(f"{name}.md")
    page = pages / name
    if page.exists():
        return name
    page.parent.mkdir(parents=True, exist_ok=True)
    page.touch()  # Pages link to each other in circles.

    def follow(link: re.Match[str]) -> str:
        target = (path.parent / link[0]).resolve()
        return f"/{add_page(target, pages)}" if target.exists() else link[0]  # Sphinx reports the broken ones.

    if path.suffix in PICTURES:
        shutil.copy(path, page)
    elif path.suffix == ".md":
        page.write_text(LINK.sub(follow, path.read_text("utf-8")), "utf-8")
    else:
        page.write_text(_source_page(path), "utf-8")
    return name


def gallery(reports: Path) -> str:
    """Write a report and its picture for each topic below `reports`, and return the page that shows them."""
    parts = [
        "# Gallery",
        "What does a split brain look like, or a blocked two-phase commit? Click a picture to open its report and step "
        "through the messages. The runs are simulated, so the command below each picture gives you the same numbers.",
    ]
    with open_browser() as browser:
        for topic, experiment in GALLERY.items():
            run, html = report_of(experiment)
            if not run.verdict.as_expected:
                raise SystemExit(f"{experiment} did not end as expected: {run.verdict.why}")
            name = f"gallery/{experiment}"
            screenshot(browser, html, reports / f"{name}.png")
            (reports / f"{name}.html").write_text(html, "utf-8")
            summary = run.plan.experiment.description.partition("\n\n")[0]
            picture = f'<img src="{name}.png" alt="Report: {escape(topic)}" style="border: 1px solid #ccc">'
            link = f'<a href="{name}.html">{picture}</a>'
            parts += [f"## {topic}", summary, link, f"    chaosctl run --simulate {experiment}"]
    return "\n\n".join(parts)


def add_menu(pages: Path) -> None:
    """Give the site a menu with the groups of docs/README.md."""
    home = pages / "index.md"
    _append_toctree(home, [("Gallery", "gallery"), ("All pages", "docs/README"), ("中文", "README.zh")])
    for section in (pages / "docs/README.md").read_text("utf-8").split("\n## ")[1:]:
        _append_toctree(home, MENU_ENTRY.findall(section), caption=section.partition("\n")[0])


def _source_page(path: Path) -> str:
    """Return a page that shows a file, or the files in a folder. The search leaves it out."""
    parts = ["---\nnosearch: true\n---", f"# {path.relative_to(ROOT)}"]
    for file in sorted(path.rglob("*")) if path.is_dir() else [path]:
        if not file.is_file() or {"__pycache__", "results"} & set(file.relative_to(path).parts):
            continue
        if file != path:
            parts.append(f"## `{file.relative_to(path)}`")
        parts.append(f"````{SOURCE_LANGUAGES.get(file.suffix, 'text')}\n{file.read_text('utf-8', 'replace')}\n````")
    return "\n\n".join(parts)


def _append_toctree(page: Path, entries: list[tuple[str, str]], caption: str = "") -> None:
    """Put the entries, each a title and a path, below a page in the menu."""
    assert entries, f"{page} lists no pages for the menu"
    options = [":hidden:", f":caption: {caption}"] if caption else [":hidden:"]
    lines = [f"{title.replace('`', '')} <{path}>" for title, path in entries]
    with page.open("a", encoding="utf-8") as file:
        print("", "```{toctree}", *options, *lines, "```", sep="\n", file=file)


if __name__ == "__main__":
    sys.exit(main())
