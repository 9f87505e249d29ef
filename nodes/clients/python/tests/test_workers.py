"""Workers, from the request of a saga to the outcome that it records."""

import asyncio
import json
import re
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal
from queue import SimpleQueue
from threading import Barrier, Event
from typing import Any, Literal

import pytest

import cloudlysis
from app import Client, OutcomesRow
from cloudlysis import Job, JobCancelledError, LeaseLostError, PermanentError, ProblemError
from cloudlysis._json import encode
from conftest import GATEWAY, TOKEN, outcome_of
from proxy import BAD_GATEWAY, Proxy

RESULT = {"pages": 1}
SUCCEEDED = {"trigger": "render.succeeded", "payload": RESULT}

# It finishes its job when its input ends.
WORKER_PROGRAM = """
import signal, sys, cloudlysis

def render(job):
    print("started", flush=True)
    sys.stdin.read()
    return {"pages": 1}

signal.signal(signal.SIGINT, signal.default_int_handler)
gateway, tenant, token = sys.argv[1:]
cloudlysis.Client(gateway, tenant=tenant, token=token).work("render", render, concurrency=2)
"""


@contextmanager
def working(client: cloudlysis.Client, effect: str, handler: Callable[[Job[Any]], object]) -> Iterator[None]:
    stop = Event()
    with ThreadPoolExecutor() as threads:
        worker = threads.submit(client.work, effect, handler, stop=stop)
        try:
            yield
        finally:
            stop.set()
        worker.result()


def print_note(client: Client, note: str, effect: Literal["render", "watch"] = "render") -> OutcomesRow:
    client.command("note", note, "print", {"effect": effect})
    return outcome_of(client, note)


def errors_sent(proxy: Proxy) -> list[str]:
    return [json.loads(seen.body)["error"] for seen in proxy.seen("/fail")]


def test_a_job_is_completed_once_although_the_gateway_is_away_at_times(client: Client, proxy: Proxy) -> None:
    proxy.plan("/take", BAD_GATEWAY, BAD_GATEWAY)
    proxy.plan("/complete", BAD_GATEWAY, "lose")
    jobs = []

    def render(job: Job[Any]) -> object:
        jobs.append((job.payload, job.attempt, job.progress))
        return RESULT

    with working(client, "render", render):
        assert print_note(client, "n") == SUCCEEDED

    assert jobs == [({"note": "n"}, 1, None)]
    assert len(proxy.seen("/complete")) == 3


def test_after_an_exception_the_next_attempt_has_the_progress(client: Client) -> None:
    def render(job: Job[Any]) -> object:
        if job.attempt > 1:
            return job.progress

        job.report(RESULT)
        raise RuntimeError("ä" * 5000)

    with working(client, "render", render):
        assert print_note(client, "n") == SUCCEEDED


@pytest.mark.parametrize(("details", "expected"), [({"font": "Comic"}, "Comic"), (object(), "were refused")])
def test_a_permanent_error_fails_the_job_for_good(client: Client, proxy: Proxy, details: object, expected: str) -> None:
    def render(_job: Job[Any]) -> None:
        raise PermanentError("no such font", details=details)

    with working(client, "render", render):
        outcome = print_note(client, "n")

    assert outcome["trigger"] == "render.failed"
    assert expected in json.dumps(outcome["payload"])
    assert len(errors_sent(proxy)) == 1


def test_an_invalid_result_fails_the_attempt_with_the_reason(client: Client, proxy: Proxy) -> None:
    results = [{"pages": b"1"}, {"pages": 0}, RESULT]

    with working(client, "render", lambda job: results[job.attempt - 1]):
        assert print_note(client, "n") == SUCCEEDED

    assert re.search(r"result of the job is invalid.*bytes.*\n.*422.*pages", "\n".join(errors_sent(proxy)))


def test_a_result_that_is_too_large_fails_the_job_at_once(client: Client) -> None:
    attempts = []

    def render(job: Job[Any]) -> object:
        attempts.append(job.attempt)
        return {"pages": 1, "text": "x" * 300_000}

    with working(client, "render", render):
        outcome = print_note(client, "n")

    assert (outcome["trigger"], outcome["payload"]["error"], attempts) == ("render.failed", "result_too_large", [1])


def test_heartbeats_keep_a_lease_beyond_its_period(client: Client, proxy: Proxy) -> None:
    def watch(job: Job[Any]) -> object:
        proxy.until(lambda: len(proxy.seen("/heartbeat")) >= 4)
        return {"attempts": job.attempt}

    with working(client, "watch", watch):
        assert print_note(client, "n", "watch")["payload"] == {"attempts": 1}


def test_a_cancellation_reaches_the_handler(client: Client, proxy: Proxy) -> None:
    def watch(job: Job[Any]) -> None:
        client.signal("printing", "n", "abandon")
        job.interrupted.wait()
        job.report(1)

    client.command("note", "n", "print", {"effect": "watch"})
    with working(client, "watch", watch):
        proxy.until(lambda: any(seen.status == 200 for seen in proxy.seen("/fail")))

    assert JobCancelledError.__name__ in errors_sent(proxy)[0]


def test_a_lost_lease_reaches_the_handler_and_nothing_is_reported(client: Client, direct: Client, proxy: Proxy) -> None:
    jobs: SimpleQueue[Job[Any]] = SimpleQueue()

    def watch(job: Job[Any]) -> None:
        jobs.put(job)
        job.interrupted.wait()

    proxy.break_down("/heartbeat", BAD_GATEWAY)
    direct.command("note", "n", "print", {"effect": "watch"})
    with working(client, "watch", watch):
        job = jobs.get()
        with working(direct, "watch", lambda _job: None):
            outcome_of(direct, "n")
        proxy.mend()

    with pytest.raises(LeaseLostError):
        job.report(1)
    assert proxy.seen("/complete") + proxy.seen("/fail") == []


def test_jobs_run_at_the_same_time_and_a_stop_lets_them_finish(direct: Client) -> None:
    stop = Event()
    all_running = Barrier(3, action=stop.set)

    def render(_job: Job[Any]) -> Any:
        all_running.wait()
        return RESULT

    for note in "abc":
        direct.command("note", note, "print", {"effect": "render"})
    direct.work("render", render, concurrency=5, name="test", stop=stop)

    assert [outcome_of(direct, note) for note in "abc"] == [SUCCEEDED] * 3


def test_ctrl_c_lets_a_job_finish(direct: Client, proxy: Proxy, tenant: str) -> None:
    direct.command("note", "n", "print", {"effect": "render"})
    command = [sys.executable, "-c", WORKER_PROGRAM, proxy.url, tenant, TOKEN]

    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as worker:
        assert worker.stdout is not None and worker.stdout.readline() == b"started\n"
        proxy.until(lambda: len(proxy.seen("/take")) == 2)
        worker.send_signal(signal.SIGINT)
        proxy.until(lambda: any(seen.is_abandoned for seen in proxy.seen("/take")))
        worker.communicate()

    assert proxy.seen("/complete")
    assert outcome_of(direct, "n") == SUCCEEDED


def test_a_worker_without_a_tenant_serves_all_tenants(tenant: str) -> None:
    with Client(GATEWAY, token=TOKEN) as worker, working(worker, "watch", lambda _job: RESULT):
        for name in [tenant, ""]:
            with Client(GATEWAY, tenant=name, token=TOKEN) as client:
                assert print_note(client, f"of-{tenant}", "watch")["payload"] == RESULT


def test_a_worker_reports_a_wrong_token_or_effect(tenant: str) -> None:
    for token, effect, statuses in [("wrong", "render", "401"), (TOKEN, "missing", "403|404")]:
        client = cloudlysis.Client(GATEWAY, tenant=tenant, token=token)
        with client, pytest.raises(ProblemError, match=statuses):
            client.work(effect, lambda _job: RESULT, concurrency=2)


@pytest.mark.parametrize("error", [asyncio.CancelledError(), SystemExit(1)])
def test_a_worker_survives_any_exception_of_its_handler(client: Client, error: BaseException) -> None:
    def render(job: Job[Any]) -> object:
        if job.attempt == 1:
            raise error
        return RESULT

    with working(client, "render", render):
        assert print_note(client, "n") == SUCCEEDED


def test_a_decimal_is_sent_with_all_its_digits_and_no_key_is_lost() -> None:
    assert encode({"a": [Decimal("1.50"), Decimal("1E+3")]}) == b'{"a":["1.50","1000"]}'

    for value in [Decimal("NaN"), {1: "a", "1": "b"}]:
        with pytest.raises(ValueError):
            encode(value)
