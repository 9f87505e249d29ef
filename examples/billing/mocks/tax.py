"""A tax API behind OAuth2 with client credentials."""

import base64
import secrets
import time
from pathlib import Path

from .messages import Request, Response, error

TOKEN_SECONDS = 3600
PERCENT = {"DE": 19, "FR": 20, "NL": 21}


class TaxApi:
    def __init__(self, secrets_dir: Path) -> None:
        client = "billing:" + (secrets_dir / "tax_client").read_text().strip()
        self._authorization = "Basic " + base64.b64encode(client.encode()).decode()
        self.tokens: dict[str, float] = {}
        """When each token expires."""

    def issue_token(self, request: Request) -> Response:
        if request.headers.get("authorization") != self._authorization:
            return 401, {"error": "invalid_client"}
        if request.form() != {"grant_type": "client_credentials", "scope": "quotes"}:
            return 400, {"error": "invalid_request"}

        token = secrets.token_urlsafe()
        self.tokens[token] = time.monotonic() + TOKEN_SECONDS
        return 200, {"access_token": token, "token_type": "Bearer", "expires_in": TOKEN_SECONDS}

    def quote(self, request: Request) -> Response:
        token = request.headers.get("authorization", "").removeprefix("Bearer ")
        if self.tokens.get(token, 0) < time.monotonic():
            return error(401, "invalid_token")

        percent = PERCENT.get(request.query["country"], 0)
        return 200, {"tax_cents": (int(request.query["net_cents"]) * percent + 50) // 100}
