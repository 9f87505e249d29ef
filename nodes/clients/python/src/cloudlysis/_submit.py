"""Sends a command or a signal, and tells "not carried out" from "unknown"."""

from ._errors import CloudlysisError, OutcomeUnknownError, ProblemError
from ._transport import Reply, Request, Transport

# With these statuses, the gateway judges the request itself. So they also hold for its earlier attempts.
FINAL_STATUSES = (400, 404, 412, 413, 422)


def submit(transport: Transport, request: Request, id: str, timeout: float | None) -> Reply:
    """The request must contain `id`, so that all attempts count as one."""
    errors: list[CloudlysisError] = []
    try:
        return transport.call(request, timeout, errors.append)
    except CloudlysisError as error:
        if _is_final(error) or not any(map(_may_be_carried_out, errors)):
            raise
        raise OutcomeUnknownError(id) from error


def _may_be_carried_out(error: CloudlysisError) -> bool:
    if not isinstance(error, ProblemError):
        return True

    is_turned_away = _is_from_gateway(error) and (error.status == 503 or error.code == "aggregate_unreadable")
    return error.status >= 500 and not is_turned_away


def _is_final(error: CloudlysisError) -> bool:
    return isinstance(error, ProblemError) and _is_from_gateway(error) and error.status in FINAL_STATUSES


def _is_from_gateway(error: ProblemError) -> bool:
    return error.code != f"http_{error.status}"
