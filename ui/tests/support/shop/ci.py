"""Prints what a real build prints: colors, a progress bar and a JUnit report.

`ci.py build` takes hours if the file SLOW exists. `ci.py test` has two failed tests if the file BROKEN exists.
"""

import os
import random
import sys
import time

PROJECT = os.environ["PROJECT"]
RED, GREEN, YELLOW, CYAN, BOLD, DIM, END = (f"\033[{code}m" for code in (31, 32, 33, 36, 1, 2, 0))
MODULES = ["api/routes", "api/session", "cart/items", "cart/totals", "catalog/index", "db/pool", "orders/store", "pricing/tax"]
SUITES = {
    "cart": ["adds an item", "merges equal items", "removes the last item", "keeps a guest's cart after sign-in"],
    "orders": ["creates an order", "ignores a repeated submit", "cancels an unpaid order", "lists orders newest first"],
    "pricing": ["applies a coupon", "rejects an expired coupon", "rounds tax per line", "converts currencies", "splits a refund"],
    "session": ["expires after an hour", "rotates its key"],
}
FAILURES = {
    "rounds tax per line": "expected 19.99 to equal 20.00",
    "splits a refund": "expected [ 3.33, 3.33, 3.33 ] to sum to 10.00",
}


def say(text="", end="\n"):
    print(text, end=end, flush=True)


def build():
    steps, seconds_each = (10_000, 2) if os.path.exists("SLOW") else (len(MODULES), 0.05)
    say(f"{BOLD}> {PROJECT} build{END}")
    for done in range(0, 21):
        say(f"\r{CYAN}fetching{END} [{'#' * done:<20}] {done * 21}/420 packages", end="")
    say(f"\n{YELLOW}warning{END}: date-utils 2.4.1 is deprecated")
    for step in range(steps):
        time.sleep(seconds_each)
        say(f"{GREEN}compiled{END} src/{MODULES[step % len(MODULES)]}.ts {DIM}{random.uniform(2, 40):.1f} kB{END}")
    say(f"{GREEN}{BOLD}✓{END} built dist/server.js")


def test():
    failures = FAILURES if os.path.exists("BROKEN") else {}
    cases = []
    for suite, names in SUITES.items():
        say(f"{BOLD}tests/{suite}.test.ts{END}")
        for name in names:
            seconds, failure = random.uniform(0.002, 0.3), failures.get(name)
            say(f"  {RED + '✗' if failure else GREEN + '✓'}{END} {name} {DIM}{seconds * 1000:.0f}ms{END}")
            detail = f"AssertionError: {failure}\n    at tests/{suite}.test.ts:{20 + len(name)}:18"
            if failure:
                say(f"    {RED}{detail}{END}")
            body = f'<failure message="{failure}">{detail}</failure>' if failure else ""
            cases.append(f'<testcase classname="{suite}" name="{name}" time="{seconds:.3f}">{body}</testcase>')
    with open("report.xml", "w") as report:
        report.write(f'<testsuite name="{PROJECT}">{"".join(cases)}</testsuite>')
    failed = f"{RED}{len(failures)} failed{END}, " if failures else ""
    say(f"\n{BOLD}Tests{END}  {failed}{GREEN}{len(cases) - len(failures)} passed{END}")
    sys.exit(1 if failures else 0)


{"build": build, "test": test}[sys.argv[1]]()
