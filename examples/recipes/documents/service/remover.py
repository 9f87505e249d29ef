"""Deletes the files of erased documents. CLOUDLYSIS_URL is the gateway, and CLOUDLYSIS_TOKEN a key with the role `remover`."""

import os

from cloudlysis import Client

from .bucket import Bucket

if __name__ == "__main__":
    bucket = Bucket()
    with Client(os.environ["CLOUDLYSIS_URL"], token=os.environ.get("CLOUDLYSIS_TOKEN")) as client:
        client.work("delete_file", lambda job: bucket.delete(job.tenant, job.payload["id"]))
