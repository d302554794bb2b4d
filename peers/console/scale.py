"""Measures the overview of many Secrets, each with one pod. Every tenth pod is stale."""

import os
import re
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import Cluster, next_second, variable
from playwright.sync_api import expect
from stage import CANARY, Stage

PER_NAMESPACE = 100


def measure(stage: Stage, size: int) -> None:
    def fill(first: int) -> None:
        cluster, team = Cluster(stage.flags.server, stage.flags.pki), f"team-{first // PER_NAMESPACE}"
        cluster.create("", "namespaces", team)
        names = [f"app-{number:05}" for number in range(first, min(size, first + PER_NAMESPACE))]
        older = names[::10]
        for name in older:
            cluster.pod(team, name, variable(name))
        next_second()
        for name in names:
            cluster.create(team, "secrets", name, stringData={"password": CANARY})
            if name not in older:
                cluster.pod(team, name, variable(name))

    def timed(what: str, action: Callable[[], object], result: str) -> None:
        started = time.monotonic()
        action()
        page.wait_for_function("text => document.body.textContent.includes(text)", arg=result, polling="raf")
        print(f"{what:<28}{time.monotonic() - started:8.2f} s", flush=True)

    page = stage.page
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(fill, range(0, size, PER_NAMESPACE)))
    print(f"{size} Secrets and pods, {os.cpu_count()} CPUs, load average {os.getloadavg()[0]:.2f}")
    with stage.coffer("ui", stage.admin) as console:
        link, last = console.link(), f"app-{size - 1:05}"
        timed("first page", lambda: page.goto(link), f"of {size:,} Secrets")
        expect(page.locator(".listing .name")).to_have_count(50)
        print(f"{'elements':<28}{page.locator('*').count():8}")
        stage.shot("scale")
        timed("next page", lambda: page.keyboard.press("]"), "51–100")
        timed("sort", lambda: page.get_by_role("link", name="Age").click(), "1–50")
        timed("search", lambda: page.locator("#search").fill(last), "of 1 Secret")
        timed("one Secret", lambda: page.locator(".listing .name").click(), "1 pod up to date")
        print(f"{'largest report':<28}{max(len(body) for body in stage.bodies if body[:1] == '{'):8} bytes")
        peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{console.process.pid}/status").read_text())[0]
        print(f"{'peak memory of coffer ui':<28}{int(peak) / 1024:8.0f} MiB")
