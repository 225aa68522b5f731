"""Git repositories for the tests of the checks themselves."""

import subprocess


def commit_all(directory):
    """Commit everything in `directory`, which becomes a repository if it is none."""
    git = ["git", "-c", "user.name=test", "-c", "user.email=test@example.invalid", "-c", "commit.gpgsign=false"]
    for arguments in (["init"], ["add", "."], ["commit", "--message=test"]):
        subprocess.run([*git, *arguments], cwd=directory, check=True, capture_output=True)
