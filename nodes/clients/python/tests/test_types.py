"""What mypy must accept and refuse. With `--strict`, an `ignore` without an error is an error."""

import inspect
from typing import get_type_hints

import pytest

import cloudlysis
from app import Client, RenderResult, TasksRow


def accepted(client: Client) -> str:
    client.command("note", "n", "archive")
    client.command("note", "n", "write", {"text": "", "size": 1}, if_match=1)
    client.command("odd-names", "n", "class", {"class": 'a"b', "a-b": {"list": [""]}, "nested": [{"a": [""]}]})
    client.command("odd-names", "n", "class", {"class": None, "shape": {"kind": "circle", "radius": 1}})
    client.command("odd-names", "n", "grow", {"name": "", "children": [{"name": "", "children": []}]})
    client.signal("printing", "n", "abandon")
    client.work("render", lambda job: {"pages": len(job.payload["note"])}, concurrency=2)
    client.work("watch", lambda job: None)

    return client.page("notes").rows[0].row["text"]


def refused(client: Client) -> None:
    client.command("notes", "n", "archive")  # type: ignore[call-overload]
    client.command("note", "n", "grow", {"name": ""})  # type: ignore[call-overload]
    client.command("note", "n", "write")  # type: ignore[call-overload]
    client.command("note", "n", "write", {"text": "", "sise": 1})  # type: ignore[call-overload]
    client.command("note", "n", "write", {"text": 1})  # type: ignore[call-overload]
    client.command("note", "n", "archive", if_macth=1)  # type: ignore[call-overload]
    client.command("odd-names", "n", "grow", {"name": "", "children": [{"name": 1}]})  # type: ignore[call-overload]
    client.signal("printing", "n", "hurry")  # type: ignore[call-overload]
    client.signal("printing", "n", "remark", {})  # type: ignore[call-overload]
    client.page("note")  # type: ignore[call-overload]
    next(client.rows("notes")).row["title"]  # type: ignore[typeddict-item]
    next(client.live("notes"))["n"]["title"]  # type: ignore[typeddict-item]
    client.work("paint", lambda job: None)  # type: ignore[call-overload]
    client.work("render", wrong_payload)  # type: ignore[call-overload]
    client.work("render", wrong_result)  # type: ignore[call-overload]


def replies(client: Client) -> tuple[int, int | None, str, cloudlysis.AcceptedCommand]:
    awaited = client.command_and_wait("review", "account", "a", "apply", wait=1, id="1")
    result = client.result("review", awaited.stream_seq).result or awaited.saga.result

    awaited.reply["number"]  # type: ignore[typeddict-item]
    client.command("account", "a", "apply").reply["number"]  # type: ignore[typeddict-item]
    client.command("account", "a", "peek").reply + 1  # type: ignore[operator]
    awaited.saga.result["by"]  # type: ignore[index]
    client.result("checkout", 1)  # type: ignore[call-overload]
    client.command_and_wait("review", "note", "n", "archive")  # type: ignore[call-overload]
    client.command_and_wait("review", "account", "a", "open")  # type: ignore[call-overload]
    client.export("note")  # type: ignore[call-overload]

    return (
        awaited.reply["ticket"],
        client.command("account", "a", "peek").reply,
        result["by"] if result else "",
        awaited,
    )


def refused_queries(client: Client) -> None:
    client.page("tasks", where={"titel": ""})  # type: ignore
    client.page("tasks", where={"$or": [{"$not": {"place.town": ""}}]})  # type: ignore
    client.page("tasks", where={"status": "opne"})  # type: ignore
    client.page("tasks", where={"hours": {"starts_with": "1"}})  # type: ignore
    client.page("tasks", where={"title": None})  # type: ignore
    client.page("tasks", where={"words(title)": {"match": ""}})  # type: ignore
    client.page("tasks", sort=["-huors"])  # type: ignore
    client.page("tasks", fields=["huors"])  # type: ignore
    client.page("tasks", include=["note.title"])  # type: ignore
    client.live("tasks", where={"titel": ""})  # type: ignore
    client.export("tasks", where={"titel": ""})  # type: ignore
    client.totals("tasks", totals=["sum(title)"])  # type: ignore
    client.totals("tasks", group=["month(hours)"])  # type: ignore
    client.totals("tasks").groups[0].totals["sum(title)"]  # type: ignore[typeddict-item]
    next(client.rows("tasks")).included["title"]  # type: ignore[typeddict-item]
    assert next(client.rows("tasks")).row["status"] == "opne"  # type: ignore[comparison-overlap]


def unchecked(client: Client, options: cloudlysis.PageOptions) -> cloudlysis.Page[TasksRow]:
    client.page("tasks", **options)
    return client.page("tasks", sort="status,-size(tags)", fields="title,hours")


def wrong_payload(job: cloudlysis.Job[str]) -> RenderResult:
    return {"pages": 1}


def wrong_result(job: cloudlysis.Job[object]) -> str:
    return ""


@pytest.mark.parametrize(
    ("method", "options"),
    [
        ("command", cloudlysis.CommandOptions),
        ("signal", cloudlysis.SignalOptions),
        ("get", cloudlysis.RowOptions),
        ("page", cloudlysis.PageOptions),
        ("totals", cloudlysis.TotalsOptions),
        ("export", cloudlysis.ExportOptions),
        ("result", cloudlysis.ResultOptions),
        ("live", cloudlysis.LiveOptions),
        ("work", cloudlysis.WorkOptions),
    ],
)
def test_the_options_are_the_keyword_arguments(method: str, options: type) -> None:
    parameters = inspect.signature(getattr(cloudlysis.Client, method)).parameters.values()
    keywords = {each.name: each.annotation for each in parameters if each.kind == each.KEYWORD_ONLY}
    hints = get_type_hints(options)
    of_a_view = {"where", "sort", "fields", "include", "group", "totals"}

    assert keywords.keys() == hints.keys()
    assert all(keywords[name] == hints[name] for name in hints.keys() - of_a_view)
