"""The life of a document, with real processes and a real bucket."""

import base64
import hashlib
import json
import random
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import Any, ClassVar

from cloudlysis import Client

from .installation import WAIT_SECONDS_MAX, Installation, Response, request


class Documents(unittest.TestCase):
    installation: ClassVar[Installation]

    @classmethod
    def setUpClass(cls) -> None:
        cleanup = ExitStack()
        cls.addClassCleanup(cleanup.close)
        cls.installation = Installation(Path(cleanup.enter_context(tempfile.TemporaryDirectory())), cleanup)

    def test_a_file_of_100_mb_adds_under_3_kb_of_events(self) -> None:
        content = random.Random(1).randbytes(100_000_000)
        id = self.store("acme", content)

        downloaded = request("GET", self.download("anna", "acme", id).location).body
        self.assertTrue(downloaded == content)
        events = self.installation.ask("event", "ls", "--tenant=acme", "--aggregate=document", f"--id={id}")
        self.assertEqual(len(events), 2)
        self.assertLess(len(json.dumps(events)), 3000)

    def test_only_the_owner_gets_the_file(self) -> None:
        id = self.store("acme", b"for Anna")

        self.assertEqual(self.download("ben", "acme", id).status, 404)
        self.assertEqual(self.download("anna", "_", id).status, 404)
        self.assertEqual(self.download("anna", "globex", id).status, 403)
        self.assertEqual(request("GET", f"{self.installation.links}/acme/document/{id}").status, 401)
        unsigned = self.download("anna", "acme", id).location.partition("?")[0]
        self.assertEqual(request("GET", unsigned).status, 403)

    def test_a_link_uploads_only_the_registered_bytes(self) -> None:
        link = self.register("acme", b"right")

        for content in (b"wrong", b"too long"):
            self.assertIn(request("PUT", link["url"], link["headers"], content).status, (400, 403), content)
        self.assertEqual(self.installation.files(f"acme/document/{link['id']}"), [])

    def test_an_invalid_registration_gets_no_link(self) -> None:
        too_large = json.dumps({"name": "a", "size": 10**10, "md5": md5(b"")}).encode()
        for body, status in ((b"{", 400), (b"[]", 400), (b"{}", 400), (too_large, 422)):
            response = request("POST", f"{self.installation.links}/acme/document", self.credentials("anna"), body)
            self.assertEqual(response.status, status, body)

    def test_an_erasure_is_not_clean_until_the_file_is_gone(self) -> None:
        installation = self.installation
        ids = {tenant: self.store(tenant, b"personal") for tenant in ("acme", "_")}
        kept = self.store("acme", b"kept")

        def files() -> list[str]:
            return [file for tenant, id in ids.items() for file in installation.files(f"{tenant}/document/{id}")]

        def only_removals_are_open() -> bool:
            places = [place for erasure in installation.ask("erasure", "ls") for place in erasure["places"]]
            return {place["place"] for place in places if not place["clean_at"]} == {f"saga removal {id}" for id in ids.values()}

        def clean() -> list[bool]:
            return [erasure["clean"] for erasure in installation.ask("erasure", "ls")]

        for tenant, id in ids.items():
            self.send(tenant, id, "forget")
        installation.until("only the removals are open", only_removals_are_open)
        self.assertEqual([self.download("anna", tenant, id).status for tenant, id in ids.items()], [404, 404])
        self.assertEqual((len(files()), clean()), (2, [False, False]))

        installation.ask("clock", "advance", "1h")
        installation.until("the jobs wait for a worker", lambda: len(installation.ask("effect", "ls")) == 2)
        installation.until("only the removals are open", only_removals_are_open)
        self.assertEqual((len(files()), clean()), (2, [False, False]))

        installation.start_remover()
        installation.until("the erasures are clean", lambda: clean() == [True, True])
        self.assertEqual(files(), [])
        self.assertEqual(request("GET", self.download("anna", "acme", kept).location).body, b"kept")

    def store(self, tenant: str, content: bytes) -> str:
        """Anna uploads a file, confirms it, and waits for the view."""
        link = self.register(tenant, content)
        self.assertEqual(request("PUT", link["url"], link["headers"], content).status, 200)
        self.assertEqual(self.download("anna", tenant, link["id"]).status, 404)

        self.send(tenant, link["id"], "confirm")
        self.installation.until("it can be downloaded", lambda: self.download("anna", tenant, link["id"]).status == 302)
        return str(link["id"])

    def send(self, tenant: str, id: str, command: str) -> None:
        token = self.installation.key("anna")
        with Client(self.installation.gateway, tenant=tenant, token=token, timeout=WAIT_SECONDS_MAX) as client:
            client.command("document", id, command)

    def register(self, tenant: str, content: bytes) -> Any:
        file = json.dumps({"name": "Anna's scan.pdf", "size": len(content), "md5": md5(content)}).encode()
        response = request("POST", f"{self.installation.links}/{tenant}/document", self.credentials("anna"), file)
        self.assertEqual(response.status, 201, response.body)
        return json.loads(response.body)

    def download(self, customer: str, tenant: str, id: str) -> Response:
        return request("GET", f"{self.installation.links}/{tenant}/document/{id}", self.credentials(customer))

    def credentials(self, customer: str) -> dict[str, str]:
        return {"authorization": f"Bearer {self.installation.key(customer)}"}


def md5(content: bytes) -> str:
    return base64.b64encode(hashlib.md5(content).digest()).decode()
