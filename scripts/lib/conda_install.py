"""conda_install.py DIRECTORY PACKAGE ..: installs packages of conda-forge where there is no micromamba."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def main(directory: str, *packages: str) -> None:
    records = await solve(["conda-forge"], packages, virtual_packages=VirtualPackage.detect())
    await install(records, target_prefix=directory, show_progress=False)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
    # With py-rattler loaded, the interpreter sometimes aborts while it shuts down, after a complete installation.
    os._exit(0)
