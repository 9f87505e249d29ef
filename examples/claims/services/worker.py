"""Reads documents, plays the agent's rounds, and writes the nightly report. Jobs put large values into files.

CLOUDLYSIS_URL is the address of the gateway. If that has access rules, CLOUDLYSIS_TOKEN is a key with the role `worker`.
MODEL_URL is the address of the provider, and FILES is the folder of the file store.
"""

import json
import os
import uuid
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.request import Request, urlopen

from cloudlysis import Client, Job, PermanentError

Json = dict[str, Any]


def call_model(job: Job[Json]) -> Json:
    return extract(job) if job.payload["kind"] == "extract" else think(job)


def extract(job: Job[Json]) -> Json:
    document = job.payload["document"]
    answer = ask(job, {"document": document})
    if "text" not in answer:
        raise PermanentError("the document is unreadable")

    # The name of a document comes from a user, so it is no safe name for a file.
    name = f"text-{uuid.uuid5(uuid.NAMESPACE_URL, document)}.json"
    return {"file": store(claim_folder(job) / name, answer)}


def think(job: Job[Json]) -> Json:
    """Each round has its own file, so a round that runs again finds the conversation as it was."""

    def file(number: int) -> Path:
        return claim_folder(job) / f"talk-{job.payload['assessment']}-{number}.json"

    number = job.payload["round"]
    talk = json.loads(file(number - 1).read_text()) if number > 1 else []
    talk.append({"observation": job.payload["observation"]})
    answer = ask(job, {"round": number, "talk": talk})
    return {**answer, "file": store(file(number), [*talk, answer])}


def report(job: Job[Json]) -> Json:
    with connect(job.tenant) as client:
        totals = client.totals("payments", group=["status"], totals=["count()", "sum(amount)"])
    groups = [{"key": group.key, "totals": group.totals} for group in totals.groups]
    return {"file": store(Path(os.environ["FILES"], "reports", job.tenant, f"{job.payload['date']}.json"), groups)}


def ask(job: Job[Json], question: Json) -> Json:
    """A job can run twice. With the idempotency key, the provider bills it once."""
    body = json.dumps({"insurer": job.tenant, "claim": job.payload["claim"], **question}).encode()
    with urlopen(Request(os.environ["MODEL_URL"], body, {"Idempotency-Key": job.idempotency_key}), timeout=600) as response:
        answer: Json = json.load(response)
    return answer


def claim_folder(job: Job[Json]) -> Path:
    return Path(os.environ["FILES"], "claims", job.tenant, job.payload["claim"].encode().hex())


def store(file: Path, value: object) -> str:
    file.parent.mkdir(parents=True, exist_ok=True)
    draft = file.with_name(f".{uuid.uuid4()}.draft")
    draft.write_text(json.dumps(value))
    draft.replace(file)
    return file.name


def connect(tenant: str | None = None) -> Client:
    return Client(os.environ["CLOUDLYSIS_URL"], tenant=tenant, token=os.environ.get("CLOUDLYSIS_TOKEN"))


def main() -> None:
    with connect() as client:
        Thread(target=client.work, args=("report", report), daemon=True).start()
        # The worker has no limits of its own: effects/llm.yaml has them.
        client.work("llm", call_model, concurrency=12)


if __name__ == "__main__":
    main()
