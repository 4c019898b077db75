"""JuiceFS with its metadata in database 1. A job is a file: the producer writes, syncs and renames it, and the worker reads it
through a second mount. Only one of them writes, so no call is slowed by conflicts.
"""

import itertools
import os
import subprocess
import sys
import time
from pathlib import Path

import ledger

HOME = Path(os.environ["LEDGER"]).parent
MOUNT = HOME / sys.argv[-1]
URL = f"{ledger.URL}/1"
JUICEFS = [Path(os.environ["PYTHONPATH"]) / "bin" / "juicefs", "--no-agent"]


def send(job):
    with open(MOUNT / "new", "wb", buffering=0) as file:
        file.write(job.encode())
        os.fsync(file.fileno())
    os.rename(MOUNT / "new", MOUNT / job.removeprefix("job-"))


def timed(call, *arguments):
    began = time.monotonic()
    result = call(*arguments)
    ledger.note("waited", time.monotonic() - began)
    return result


def read(number):
    try:
        ledger.work(timed((MOUNT / str(number)).read_text))
    except OSError as error:
        ledger.note("error", number, error)


def run_worker():
    for number in itertools.count(1):
        # A file is missing for good if a later one is there.
        while not any(timed((MOUNT / str(number + ahead)).exists) for ahead in range(3)):
            time.sleep(0.05)
        read(number)


def main():
    os.environ["HOME"] = str(HOME)
    # Only the plain server is formatted, so the cluster must have the file system from there.
    if not (HOME / "objects").exists():
        subprocess.check_call([*JUICEFS, "format", "--trash-days=0", "--storage=file", f"--bucket={HOME}/objects/", URL, "jobs"])
    options = ["--no-usage-report", "--backup-meta=0", "--cache-size=0", "--metrics=127.0.0.1:0"]
    # This runs the mount without its supervisor, which cannot be killed while it waits for a dead mount.
    os.environ["JFS_SUPERVISOR"] = str(os.getpid())
    MOUNT.mkdir(exist_ok=True)
    mount = subprocess.Popen([*JUICEFS, "mount", *options, URL, MOUNT], stdin=subprocess.DEVNULL)
    while not os.path.ismount(MOUNT):
        if mount.poll() is not None:
            sys.exit("JuiceFS cannot be mounted")
        time.sleep(0.05)
    ledger.main(send, run_worker)
    subprocess.check_call(["fusermount3", "-u", MOUNT])
    mount.wait()


main()
