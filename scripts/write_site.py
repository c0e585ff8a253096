"""Build the documentation into a site with search and a gallery of reports: build/site/index.html.

    make site

The pages are the Markdown files of the checkout. Each other file or folder that they link to gets a page with its
source. A link to a missing file or heading fails the build. The site needs no server and no network.
"""

import contextlib
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from draw_report import report_of

ROOT = Path(__file__).resolve().parents[1]
SITE = ROOT / "build" / "site"
LINK = re.compile(r"(?<=\]\()[^):#\s]+(?=[#)])")
"""The path in a local Markdown link."""
SOURCE_LANGUAGES = {".py": "python", ".toml": "toml", ".json": "json", ".yaml": "yaml", ".js": "js", ".sql": "sql"}

GALLERY = {
    "Leader and workers": "leader-workers/none",
    "Hot standby": "leader-workers/hot-automatic",
    "Cold standby": "leader-workers/cold-automatic",
    "Election": "raft-election/leader-crash",
    "Split brain": "split-brain/two-three-both-serve",
    "Split brain, prevented": "split-brain/two-three-refuses",
    "CP store": "cap/multi-paxos",
    "AP store": "cap/eventual",
    "BASE": "orders/partition",
    "XA two-phase commit": "two-phase-commit/manager-crash",
    "Message transaction": "message-transaction/producer-crash",
    "TCC": "tcc/manager-crash",
    "Local message table (outbox)": "outbox/sender-crash",
    "Paxos, roles together": "paxos/minority-partition",
    "Paxos, roles apart": "paxos/roles-apart",
}
"""A built-in experiment for each topic."""

CONFIGURATION = """
project = html_title = "chaosctl"
extensions = ["myst_parser"]
myst_heading_anchors = 6
highlight_language = "text"
smartquotes = False
html_theme = "furo"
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
        with (pages / "index.md").open("a", encoding="utf-8") as index:
            index.write(_menu())
        status = subprocess.call([sys.executable, "-m", "sphinx", "-q", "-W", "-d", "doctrees", pages, SITE])
    if status == 0:
        print(f"Open {SITE / 'index.html'}")
    return status


def add_page(path: Path, pages: Path) -> Path:
    """Write the page of a file or folder, and those of all that it links to. Return its path below `pages`."""
    if (path / "README.md").is_file():
        path /= "README.md"
    name = Path("index.md") if path == ROOT / "README.md" else path.relative_to(ROOT)
    if path.suffix not in (".md", ".png"):
        name = Path(f"{name}.md")
    page = pages / name
    if page.exists():
        return name
    page.parent.mkdir(parents=True, exist_ok=True)
    page.touch()  # Pages link to each other in circles.

    def follow(link: re.Match[str]) -> str:
        target = (path.parent / link[0]).resolve()
        return f"/{add_page(target, pages)}" if target.exists() else link[0]  # Sphinx reports the broken ones.

    if path.suffix == ".png":
        shutil.copy(path, page)
    elif path.suffix == ".md":
        page.write_text(LINK.sub(follow, path.read_text("utf-8")), "utf-8")
    else:
        page.write_text(_source_page(path), "utf-8")
    return name


def gallery(reports: Path) -> str:
    """Write a report for each topic below `reports`, and return the page that lists them."""
    parts = ["# Gallery", "Each report comes from a simulated run. Its command gives you the same numbers."]
    for topic, experiment in GALLERY.items():
        run, html = report_of(experiment)
        if not run.verdict.as_expected:
            raise SystemExit(f"{experiment} did not end as expected: {run.verdict.why}")
        name = f"gallery/{experiment}.html"
        (reports / name).parent.mkdir(parents=True, exist_ok=True)
        (reports / name).write_text(html, "utf-8")
        summary = run.plan.experiment.description.partition("\n\n")[0]
        link = f'Verdict: **{run.verdict.verdict}**, as expected. <a href="{name}">Open the report</a>'
        parts += [f"## {topic}", summary, link, f"    chaosctl run --simulate {experiment}"]
    return "\n\n".join(parts)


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


def _menu() -> str:
    """Return the site's menu, in the order of docs/README.md."""
    linked = LINK.findall((ROOT / "docs" / "README.md").read_text("utf-8"))
    return "\n".join(["", "```{toctree}", ":hidden:", "gallery", *(f"docs/{name}" for name in linked), "```"])


if __name__ == "__main__":
    sys.exit(main())
