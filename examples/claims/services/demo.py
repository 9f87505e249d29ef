"""Two insurers get many documents, and then an urgent claim comes. Prints each assessment, and what the provider has seen."""

from contextlib import ExitStack

from cloudlysis import Client

from .mocks import Provider
from .processes import Processes


def open_claim(client: Client, claim: str, documents: list[str], *, urgent: bool = False) -> None:
    client.command("claim", claim, "open", {"claimant": "p-1", "name": "Ann Lee", "description": claim, "urgent": urgent})
    if documents:
        client.command("claim", claim, "add_documents", {"documents": documents})


def show_assessment(client: Client, claim: str) -> None:
    for rows in client.live("inbox", where={"id": claim, "status": {"in": ["assessed", "failed"]}}):
        if row := rows.get(claim):
            print(
                f"{claim}: {row['status']} at {row.get('estimate')}; {row['read']} of {row['documents']} documents are readable"
            )
            return


def main(cleanup: ExitStack) -> None:
    provider = Provider()
    processes = Processes(provider, cleanup)
    address = processes.reserve_address()
    processes.start_node("dev", address, "dev", "--broker-listen=127.0.0.1:0")
    processes.start_worker(f"http://{address}")
    print(f"The console is at http://{address}/console/")

    acme, globex = (cleanup.enter_context(Client(f"http://{address}", tenant=name)) for name in ("acme", "globex"))
    open_claim(acme, "hail", ["blurred", *(f"page-{n}" for n in range(99))])
    open_claim(globex, "flood", [f"page-{n}" for n in range(30)])
    open_claim(acme, "urgent-fire", ["report", "invoice"], urgent=True)

    show_assessment(acme, "urgent-fire")
    print(f"  The provider has had {sum(call.question['claim'] == 'hail' for call in provider.calls)} documents of hail so far.")
    show_assessment(globex, "flood")
    show_assessment(acme, "hail")
    print(f"Most jobs at once: {dict(provider.jobs_max)}. Most calls in ten seconds: {provider.calls_max(10)}.")


if __name__ == "__main__":
    with ExitStack() as stack:
        main(stack)
