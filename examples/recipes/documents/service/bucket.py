"""The bucket of the documents.

BUCKET is its name. AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and the other variables of boto3 say how to reach it.
"""

import os
from urllib.parse import quote

import boto3
from botocore.config import Config

# The timer of the saga `removal` must outlast a link, and the slowest upload that begins with it.
LINK_SECONDS = 300


class Bucket:
    def __init__(self) -> None:
        self._name = os.environ["BUCKET"]
        self._s3 = boto3.client("s3", config=Config(signature_version="s3v4"))

    def upload_link(self, tenant: str, id: str, size: int, md5: str) -> dict[str, object]:
        """The size and the hash are signed, so the bucket refuses other bytes."""
        file = {"Bucket": self._name, "Key": key(tenant, id), "ContentLength": size, "ContentMD5": md5}
        url = self._s3.generate_presigned_url("put_object", file, LINK_SECONDS)
        return {"url": url, "headers": {"content-md5": md5}}

    def download_link(self, tenant: str, id: str, name: str) -> str:
        disposition = f"attachment; filename*=UTF-8''{quote(name, safe='')}"
        file = {"Bucket": self._name, "Key": key(tenant, id), "ResponseContentDisposition": disposition}
        return self._s3.generate_presigned_url("get_object", file, LINK_SECONDS)

    def delete(self, tenant: str, id: str) -> None:
        """Also succeeds if there is no such file."""
        self._s3.delete_object(Bucket=self._name, Key=key(tenant, id))


def key(tenant: str, id: str) -> str:
    """The default tenant is `_` in a request, and empty in a job."""
    return f"{tenant or '_'}/document/{id}"
