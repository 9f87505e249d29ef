"""Conditions, includes, totals and incomplete views."""

from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any

import pytest

from app import Client, TasksWhere
from cloudlysis import ProblemError
from proxy import Proxy

HOSTILE = ['" || true || "', "' || true || '", "\\", '\\") || (true', "\\u0022", "\n\0\u2028", "😀{0}", "&filter=#"]


@pytest.fixture(autouse=True)
def tasks(client: Client) -> None:
    client.command("note", "n", "write", {"text": "hello", "size": 1})
    client.get("notes", "n")
    client.command(
        "task",
        "a",
        "plan",
        {"status": "open", "note": "n", "hours": 2, "price": "9.50", "due": "2026-05-31T23:00:00Z", "tags": ["art"]},
    )
    client.command(
        "task",
        "b",
        "plan",
        {"status": "done", "note": None, "hours": 5, "price": "100.00", "due": "2026-06-10T12:00:00+02:00"},
    )
    client.command(
        "task",
        "c",
        "plan",
        {"title": "Café", "status": "open", "urgent": False, "e-mail": "c@d", "place": {"city": "Oslo"}},
    )


def ids(client: Client, where: TasksWhere, filter: str | None = None) -> str:
    return "".join(task.id for task in client.rows("tasks", where=where, filter=filter, sort=["id"]))


def test_each_condition_finds_its_rows(client: Client) -> None:
    cases: list[tuple[TasksWhere, str]] = [
        ({}, "abc"),
        ({"status": "open", "id": {"ne": "a"}}, "c"),
        ({"status": {"in": ["done"]}}, "b"),
        ({"status": {"in": []}}, ""),
        ({"hours": {"gt": 2, "lte": 5}}, "b"),
        ({"hours": {"gte": 2, "lt": 5}}, "a"),
        ({"price": {"gt": Decimal(50)}}, "b"),
        ({"due": datetime(2026, 6, 10, 10, tzinfo=timezone.utc)}, "b"),
        ({"due": {"lt": date(2026, 6, 1)}}, "a"),
        ({"urgent": False}, "c"),
        ({"note": None}, "b"),
        ({"note": {"exists": False}}, "c"),
        ({"tags": {"has": "art", "exists": True}}, "a"),
        ({"place.city": "Oslo", 'row["e-mail"]': "c@d"}, "c"),
        ({"words(title, place.city)": {"match": "cafe os"}}, "c"),
        ({"words(title, place.city)": {"match": '") || ("'}}, ""),
        ({"$or": [{"id": "b"}, {"id": "a"}], "status": "open"}, "a"),
        ({"$or": []}, ""),
        ({"$and": [{"status": "open"}, {"hours": 2}]}, "a"),
        ({"$not": {"status": "open", "id": "a"}}, "bc"),
    ]

    for where, expected in cases:
        assert ids(client, where) == expected, where
    assert ids(client, {"status": "open"}, "hours == 2 || hours == 5") == "a"


def test_a_hostile_string_matches_only_itself(client: Client) -> None:
    for text in HOSTILE:
        client.command("task", "x", "plan", {"title": text, "tags": [text], "hours": 1})

        assert ids(client, {"title": {"in": [text], "starts_with": text, "ends_with": text, "contains": text}}) == "x"
        assert ids(client, {"tags": {"has": text}}) == "x"
        assert next(client.live("tasks", where={"title": text}, fields=["hours"])) == {"x": {"hours": 1}}
        csv = b"".join(client.export("tasks", where={"title": text}, fields=["hours"]))
        assert csv.decode() == "\ufeffid,hours\r\nx,1\r\n"


def test_a_condition_that_is_not_understood_is_never_sent(client: Client, proxy: Proxy) -> None:
    values = [{}, [], {"exists": None}, {"in": None}, {"in": "ab"}, {"eq": {"ne": ""}}, {"is": 1}, datetime(2026, 1, 1)]
    conditions: list[Any] = [[], {"$or": None}, {"$and": [None]}, {"$not": None}, {"true || id": "a"}]

    for where in conditions + [{"title": value} for value in values]:
        with pytest.raises(TypeError):
            ids(client, where)
    assert not proxy.seen("/query/tasks")


def test_rows_have_what_they_include(client: Client) -> None:
    notes = [task.included["note"] for task in client.rows("tasks", include=["note.text"], sort=["status", "-id"])]
    assert [note and note.row for note in notes] == [None, None, {"text": "hello"}]

    task = client.get("tasks", "a", include=["note"])
    assert task and task.included["note"] and task.included["note"].row["size"] == 1


def test_totals_have_the_labels_of_the_query(client: Client) -> None:
    [june] = client.totals(
        "tasks",
        where={"hours": {"gt": 0}},
        group=["month(due)"],
        totals=["sum(price)", "avg(hours,1)"],
        sort=["-sum(price)"],
        time_zone="Europe/Oslo",
    ).groups

    assert june.key["month(due)"] == "2026-06-01"
    assert (june.totals["sum(price)"], june.totals["avg(hours,1)"]) == ("109.50", "3.5")
    assert client.totals("tasks").groups[0].totals["count()"] == 3


def test_an_incomplete_view_says_so(client: Client) -> None:
    live = client.live("tasks")
    assert not next(live).incomplete

    client.command("task", "b", "divide", {"by": 0})
    assert any(rows.incomplete for rows in live)
    live.close()

    task = client.get("tasks", "a", at_least=False)
    assert task and task.incomplete
    assert next(client.rows("tasks", at_least=False)).incomplete
    assert client.page("tasks", at_least=False).incomplete
    assert client.totals("tasks", at_least=False, complete=False).incomplete
    with pytest.raises(ProblemError, match="view_blocked"):
        client.totals("tasks", at_least=False)
    with pytest.raises(ProblemError, match="view_blocked"):
        client.get("tasks", "missing", at_least=False, complete=True)


def test_a_view_that_includes_erased_events_says_so(client: Client) -> None:
    live = client.live("tasks")
    assert not next(live).includes_erased

    client.command("task", "b", "forget")
    assert any(rows.includes_erased for rows in live)
    live.close()

    task = client.get("tasks", "a")
    assert task and task.includes_erased
    assert next(client.rows("tasks")).includes_erased
    assert client.page("tasks").includes_erased
    assert client.totals("tasks").includes_erased
