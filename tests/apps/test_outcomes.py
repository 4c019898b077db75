"""The judge finds each kind of fault, and only in the columns that forbid it."""

import math
import unittest

from outcomes import COLUMNS, Ledger, Outcome, table

CLEAN = ["accepted job-1\n", "ran job-1\n", "ran job-2\n", "accepted job-2\n"]


def outcome(*lines, held=()):
    ledger = Ledger()
    for line in [*CLEAN, *lines]:
        ledger.note(line)
    return ledger.outcome(set(held))


def failed_columns(found, longest_call_s=math.inf):
    return {name for name, column in COLUMNS.items() if found.failures(column, longest_call_s)}


JUDGED = {name for name in COLUMNS if not name.startswith("stock")}


class Judge(unittest.TestCase):
    def test_jobs_that_ran_once_pass(self):
        self.assertEqual((outcome().text(), failed_columns(outcome())), ("0", set()))

    def test_a_lost_doubled_or_stuck_job_fails_all_but_the_stock_columns(self):
        for text, found in [
            ("1 / 0 / 0 / 0", outcome("accepted job-3\n")),
            ("0 / 1 / 0 / 0", outcome("ran job-1\n")),
            ("0 / 0 / 1 / 0", outcome("accepted job-3\n", held=["job-3"])),
            ("0 / 0 / 1 / 0", outcome(held=["job-2"])),
        ]:
            self.assertEqual((found.text(), failed_columns(found)), (text, JUDGED))

    def test_an_error_passes_only_with_a_sentinel_url(self):
        for line in ["refused job-3 closed\n", "error closed\n", "a line of no known kind\n"]:
            found = outcome(line)
            self.assertEqual((found.text(), failed_columns(found)), ("0 / 0 / 0 / 1", JUDGED - {"sentinel-hand-over"}))

    def test_a_long_call_fails_an_application_that_has_a_bound(self):
        found = outcome("waited 2.1\n", "waited 0.1\n")
        self.assertEqual((failed_columns(found, 2), failed_columns(found)), (JUDGED, set()))

    def test_a_cell_that_has_not_done_its_work_fails(self):
        self.assertEqual(failed_columns(Outcome()), JUDGED)
        self.assertEqual(failed_columns(Outcome(jobs=5, broken_off="no job runs")), JUDGED)

    def test_the_table_leaves_a_cell_empty_that_has_not_run(self):
        self.assertEqual(
            table({"huey": {"node-kill": outcome()}}, {"node-kill": 30, "stock-kill": 5}),
            "| | a node that survives: `kill -9` (30) | `kill -9` (5) |\n|---|---|---|\n| huey | 0 | |",
        )
