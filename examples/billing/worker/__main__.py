"""Takes the jobs of the effect `render_pdf`, and writes each invoice to OUT/TENANT/INVOICE.pdf.

CLOUDLYSIS_URL is the address of the gateway. If that has access rules, CLOUDLYSIS_TOKEN is a key with the role `pdf_worker`.
"""

import argparse
import os
import uuid
from pathlib import Path
from typing import TypedDict

from cloudlysis import Client, Job

from .pdf import one_page


class Invoice(TypedDict):
    invoice: str
    number: int
    name: str
    paid_on: str
    net_cents: int
    tax_cents: int


def render(job: Job[Invoice], out: Path) -> dict[str, str]:
    """A job can run more than once. Each run writes the same bytes to the same file."""
    invoice = job.payload
    lines = [
        f"Invoice {invoice['number']} from {job.tenant}",
        f"For {invoice['name']}, paid on {invoice['paid_on']}",
        "",
        amount("Net", invoice["net_cents"]),
        amount("Tax", invoice["tax_cents"]),
        amount("Total", invoice["net_cents"] + invoice["tax_cents"]),
    ]

    file = f"{job.tenant}/{invoice['invoice']}.pdf"
    write_atomically(out / file, one_page(lines))
    return {"file": file}


def amount(label: str, cents: int) -> str:
    return f"{label:<6}{cents // 100:>8}.{cents % 100:02} EUR"


def write_atomically(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    draft = path.with_name(f".{uuid.uuid4()}.draft")
    with draft.open("wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    draft.replace(path)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--out", required=True, type=Path, help="the folder for the PDFs")
    arguments = parser.parse_args()

    with Client(os.environ["CLOUDLYSIS_URL"], token=os.environ.get("CLOUDLYSIS_TOKEN")) as client:
        client.work("render_pdf", lambda job: render(job, arguments.out), concurrency=4)


if __name__ == "__main__":
    main()
