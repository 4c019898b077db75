"""JuiceFS with its metadata in database 1. A job is a file: the producer writes, syncs and renames it, and the worker reads and
deletes it through a second mount.
"""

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
    os.rename(MOUNT / "new", MOUNT / job)


def timed(call, *arguments):
    began = time.monotonic()
    result = call(*arguments)
    ledger.note("waited", time.monotonic() - began)
    return result


def run_worker():
    while True:
        try:
            for job in sorted((name for name in timed(os.listdir, MOUNT) if name.startswith("job-")), key=lambda name: int(name[4:])):
                if timed((MOUNT / job).read_text) == job:
                    ledger.work(job)
                timed(os.unlink, MOUNT / job)
        except OSError as error:
            ledger.note("error", repr(error))
        time.sleep(ledger.WORK_S)


def main():
    os.environ["HOME"] = str(HOME)
    # Only the plain server is formatted, so the cluster must have the file system from there.
    if not (HOME / "objects").exists():
        subprocess.check_call([*JUICEFS, "format", "--trash-days=0", "--storage=file", f"--bucket={HOME}/objects/", URL, "jobs"])
    options = ["--no-usage-report", "--backup-meta=0", "--cache-size=0", "--metrics=127.0.0.1:0"]
    mount = subprocess.Popen([*JUICEFS, "mount", *options, URL, MOUNT], stdin=subprocess.DEVNULL)
    while not os.path.ismount(MOUNT):
        if mount.poll() is not None:
            sys.exit("JuiceFS cannot be mounted")
        time.sleep(0.05)
    ledger.main(send, run_worker)
    subprocess.check_call(["fusermount3", "-u", MOUNT])
    mount.wait()


main()
