"""Commands and signals, with and without faults."""

import pickle
from typing import Any

import pytest

from app import Client, WriteNotePayload
from cloudlysis import OutcomeUnknownError, ProblemError
from conftest import OPEN_GATEWAY, TOKEN, outcome_of
from proxy import BAD_GATEWAY, Fault, Proxy, Response, problem

NOTE: WriteNotePayload = {"text": "hello"}


def test_a_command_is_carried_out_once_whatever_happens_to_its_attempts(client: Client, proxy: Proxy) -> None:
    proxy.plan("/commands", BAD_GATEWAY, "lose", problem(503, "busy"), problem(504, "outcome_unknown"))

    accepted = client.command("note", "n", "write", NOTE, if_none_match="*")

    assert (accepted.version, accepted.duplicate) == (1, True)
    assert len(proxy.seen("/commands")) == 5


def test_a_retry_waits_for_retry_after(client: Client, proxy: Proxy) -> None:
    proxy.plan("/commands", Response(429, headers={"retry-after": "1"}))

    client.command("note", "n", "write", NOTE)

    limited, repeated = proxy.seen("/commands")
    assert repeated.at - limited.at >= 1


def test_a_refusal_is_a_problem_also_after_a_lost_response(client: Client, proxy: Proxy) -> None:
    proxy.plan("/commands", "lose")

    with pytest.raises(ProblemError, match="422 not_written") as raised:
        client.command("note", "n", "archive")

    assert len(proxy.seen("/commands")) == 2
    assert pickle.loads(pickle.dumps(raised.value)).code == "not_written"


def test_an_invalid_payload_names_its_fields(client: Client) -> None:
    payload: Any = {"text": "", "size": 0.5}

    with pytest.raises(ProblemError) as raised:
        client.command("note", "n", "write", payload)

    assert "size" in raised.value.errors[0]["field"]


def test_an_unknown_outcome_has_the_id_to_learn_it(client: Client, direct: Client, proxy: Proxy) -> None:
    proxy.plan("/commands", "lose", problem(401, "invalid_token"))

    with pytest.raises(OutcomeUnknownError) as raised:
        client.command("note", "n", "write", NOTE)

    assert direct.command("note", "n", "write", NOTE, id=raised.value.id).duplicate


@pytest.mark.parametrize("fault", [BAD_GATEWAY, "hang"])
def test_the_deadline_ends_a_command(client: Client, proxy: Proxy, fault: Fault) -> None:
    proxy.break_down("/commands", fault)

    with pytest.raises(OutcomeUnknownError):
        client.command("note", "n", "write", NOTE, timeout=0.3)


def test_a_command_that_was_only_turned_away_is_not_carried_out(client: Client, proxy: Proxy) -> None:
    proxy.plan("/commands", problem(503, "busy"), Response(429, headers={"retry-after": "3600"}))

    with pytest.raises(ProblemError, match="429"):
        client.command("note", "n", "write", NOTE)


def test_if_match_changes_only_the_version_that_was_read(client: Client) -> None:
    client.command("note", "n", "write", NOTE)
    note = client.get("notes", "n")
    assert note is not None

    client.command("note", "n", "write", NOTE, if_match=note.version)

    with pytest.raises(ProblemError, match="precondition_failed") as raised:
        client.command("note", "n", "write", NOTE, if_match=note.version)
    assert raised.value.version == 2


def test_the_token_function_is_called_for_each_attempt(proxy: Proxy, tenant: str) -> None:
    tokens = iter(["old", TOKEN, "wrong"])
    proxy.plan("/commands", BAD_GATEWAY)

    with Client(proxy.url, tenant=tenant, token=lambda: next(tokens)) as client:
        client.command("note", "n", "write", NOTE)

        with pytest.raises(ProblemError, match="401"):
            client.command("note", "n", "write", NOTE)


def test_a_signal_reaches_its_instance_once(client: Client, proxy: Proxy) -> None:
    client.command("note", "..", "print", {"effect": "render"})
    proxy.plan("/signal", "lose")

    accepted = client.signal("printing", "..", "remark", {"by": "anna"})

    assert accepted.duplicate == (proxy.seen("/signal")[0].status == 202)
    assert outcome_of(client, "..") == {"trigger": "signal.remark", "payload": {"by": "anna"}}
    with pytest.raises(ProblemError, match="instance_not_found"):
        client.signal("printing", "other", "abandon")


def test_a_repeated_command_has_the_same_reply_and_a_case_without_one_gives_none(client: Client, proxy: Proxy) -> None:
    assert client.command("account", "a", "peek").reply is None
    proxy.plan("/commands", "lose")

    assert client.command("account", "a", "apply").reply == {"ticket": 1}
    assert client.command("account", "a", "peek").reply == 1


def test_a_value_that_another_aggregate_has_is_refused(client: Client) -> None:
    client.command("account", "a", "open", {"email": "anna@example.com"})

    with pytest.raises(ProblemError, match="422 email_taken"):
        client.command("account", "b", "open", {"email": "anna@example.com"})


def test_a_client_acts_as_a_user_with_roles_and_claims() -> None:
    with Client(OPEN_GATEWAY, act_as={"roles": ["author"], "user": "ann", "claims": {"city": "Łódź 🏭"}}) as ann:
        assert ann.command("note", "ann", "write", NOTE).version == 1
        with pytest.raises(ProblemError, match="denied for dev:ann"):
            ann.command("note", "bob", "write", NOTE)
