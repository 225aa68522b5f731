"""Whether files have changed since a release, apart from its version number."""

import subprocess


def differs_beyond_version(root, directory, commit, old_version, new_version):
    """Return whether `directory` differs from that of `commit`. It counts as different if git cannot compare them."""

    def git(*arguments):
        return subprocess.run(["git", *arguments], cwd=root, capture_output=True, check=True).stdout

    try:
        names = git("diff", "--name-only", "--no-renames", "-z", commit, "HEAD", "--", directory).decode().split("\0")
        return any(
            git("show", f"{commit}:{name}").replace(old_version.encode(), new_version.encode())
            != git("show", f"HEAD:{name}")
            for name in names
            if name
        )
    except OSError, subprocess.CalledProcessError:  # also for a file that was added or removed
        return True
