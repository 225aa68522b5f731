"""The recent changes of a git checkout."""

import subprocess


def recent_changes(root, since):
    """Return the paths of each change, newest first: the uncommitted edits, and then each commit after `since`."""

    def git(*words):
        done = subprocess.run(["git", *words], cwd=root, capture_output=True, check=True, encoding="utf-8")
        return [name for name in done.stdout.replace("\0", "\n").split("\n") if name]

    def differing(*commits):
        return git("diff", "--name-only", "--no-renames", "-z", *commits, "--")

    uncommitted = differing("HEAD") + git("ls-files", "--others", "--exclude-standard", "-z")
    commits = git("rev-list", "--first-parent", "--end-of-options", f"{since}..HEAD")
    return [uncommitted, *(differing(f"{commit}^", commit) for commit in commits)]
