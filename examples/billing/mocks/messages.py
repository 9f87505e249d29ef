"""The requests that the mocks receive, and their responses."""

from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import parse_qsl

Response = tuple[int, Mapping[str, object]]
"""A status, and a body that is sent as JSON."""


@dataclass(frozen=True)
class Request:
    query: dict[str, str]
    headers: dict[str, str]
    """The names are in lower case."""
    body: bytes

    def form(self) -> dict[str, str]:
        """Is empty unless the body is a form."""
        is_form = self.headers.get("content-type", "").startswith("application/x-www-form-urlencoded")
        return dict(parse_qsl(self.body.decode())) if is_form else {}


def error(status: int, code: str) -> Response:
    return status, {"error": {"code": code}}
