"""Reads the keys that the mocks share with the application."""

from pathlib import Path


def of_tenants(secrets_dir: Path, name: str) -> dict[str, str]:
    """The secret with this name, by tenant."""
    return {file.parent.name: file.read_text().strip() for file in secrets_dir.glob(f"tenants/*/{name}")}
