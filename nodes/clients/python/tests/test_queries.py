"""Rows, pages and live queries."""

from threading import Event
from urllib.parse import parse_qs, urlsplit

import pytest

from app import Client
from cloudlysis import ProblemError, TransportError, literal
from conftest import TOKEN
from proxy import BAD_GATEWAY, Proxy, Response, problem


def stream(body: str) -> Response:
    return Response(200, body, {"content-type": "text/event-stream"})


@pytest.mark.parametrize("text", ["a/b", "..", ".", "ä", "😀", "a b+c", "50%2F", "?x=1&y#z", 'q"\\'])
def test_ids_and_values_arrive_unchanged(client: Client, text: str) -> None:
    client.command("note", text, "write", {"text": text, "size": 2**64 - 1}, id=text)
    written = {"text": text, "size": 2**64 - 1}
    condition = f"text == {literal(text)}"

    note = client.get("notes", text)
    assert note is not None and note.row == written
    assert client.page("notes", filter=condition).rows[0].id == text
    assert next(client.live("notes", filter=condition)) == {text: written}


def test_a_missing_row_is_none_and_other_problems_are_errors(client: Client, proxy: Proxy) -> None:
    proxy.plan("/query", BAD_GATEWAY, "lose")

    assert client.get("notes", "missing") is None
    with pytest.raises(ProblemError, match="400"):
        client.page("notes", filter="==")


def test_rows_come_from_all_pages(direct: Client) -> None:
    for id in "abcde":
        direct.command("note", id, "write", {"text": id, "size": 1})

    page = direct.page("notes", limit=2, count=True, fields=["size"], wait=5, stale=True)

    assert (len(page.rows), page.count, page.rows[0].row) == (2, 5, {"size": 1})
    assert [row.id for row in direct.rows("notes", limit=2, sort="-id")] == list("edcba")


def test_queries_wait_for_the_latest_command_until_its_position_is_lost(client: Client, proxy: Proxy) -> None:
    client.command("note", "n", "write", {"text": "old"}, id="old")
    position = client.command("note", "n", "write", {"text": "new"}).position
    client.command("note", "n", "write", {"text": "old"}, id="old")

    client.get("notes", "n")
    client.get("notes", "n", at_least=False)
    proxy.plan("/query", problem(412, "other_stream"))
    with pytest.raises(ProblemError, match="other_stream"):
        client.get("notes", "n")
    client.get("notes", "n")

    sent = [parse_qs(urlsplit(seen.path).query).get("at_least") for seen in proxy.seen("/query")]
    assert sent == [[position], None, [position], None]


def test_a_live_query_resumes_after_a_cut_and_a_502(client: Client, direct: Client, proxy: Proxy) -> None:
    direct.command("note", "a", "write", {"text": "a"})
    live = client.live("notes")
    next(rows for rows in live if "a" in rows)

    proxy.plan("/query", BAD_GATEWAY)
    proxy.cut()
    direct.command("note", "b", "write", {"text": "b"})
    direct.command("note", "a", "archive")

    assert next(rows for rows in live if "a" not in rows) == {"b": {"text": "b"}}
    assert proxy.seen("/query")[2].headers["last-event-id"]


def test_a_live_query_drops_half_an_event_and_its_rows_after_a_refetch(client: Client, proxy: Proxy) -> None:
    client.command("note", "a", "write", {"text": "a"})
    events = 'id: 0\nevent: upsert\ndata: {"id":"gone","row":{}}\n\nid: 9\nevent: upsert\ndata: {"i'
    proxy.plan("/query", stream(events))

    assert list(next(client.live("notes"))) == ["a"]
    assert proxy.seen("/query")[1].headers["last-event-id"] == "0"


def test_a_live_query_renews_an_expired_token_and_reports_a_wrong_one(proxy: Proxy, tenant: str) -> None:
    tokens = iter(["expired", TOKEN, "wrong"])
    proxy.plan("/query", stream('event: problem\ndata: {"status":401,"code":"invalid_token","retryable":false}\n\n'))

    with Client(proxy.url, tenant=tenant, token=lambda: next(tokens)) as client:
        assert next(client.live("notes")) == {}

        with pytest.raises(ProblemError, match="401"):
            next(client.live("notes"))


def test_a_stop_ends_a_live_query_and_the_client_stays_usable(direct: Client) -> None:
    stop = Event()
    for _ in direct.live("notes", stop=stop):
        stop.set()

    assert direct.get("notes", "missing") is None


def test_an_export_has_the_rows_of_all_pages_and_is_repeated_until_it_begins(client: Client, proxy: Proxy) -> None:
    for id in "abc":
        client.command("note", id, "write", {"text": f"ä,{id}"})
    proxy.plan("/query", BAD_GATEWAY, "lose", Response(200, "<h1>Sign in</h1>"))

    csv = b"".join(client.export("notes", fields=["text"], filter="text != 'ä,b'", limit=1))

    assert csv.decode() == '\ufeffid,text\r\na,"ä,a"\r\nc,"ä,c"\r\n'
    with pytest.raises(ProblemError, match="400"):
        next(client.export("notes", filter="=="))


def test_an_export_that_is_cut_is_an_error(client: Client, proxy: Proxy) -> None:
    client.command("note", "a", "write", {"text": "a"})
    proxy.plan("/query", "truncate")

    with pytest.raises(TransportError):
        list(client.export("notes"))
    assert len(proxy.seen("/query")) == 1

    # A proxy can make the early end look like the end.
    proxy.plan("/query", Response(200, "id,text\r\n", {"content-type": "text/csv; end-mark=ff"}))
    with pytest.raises(TransportError, match="ended early"):
        list(client.export("notes"))
    assert proxy.seen("/query")[0].headers["accept"] == "text/csv; end-mark=ff"
