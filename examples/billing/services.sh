#!/bin/sh
# Starts the worker and the mocks for `cloudlysis dev --services`. Run it in the root of the repository.
#
#   services.sh MOCKS_HOST GATEWAY_URL
set -eu
export PYTHONPATH=examples/billing:nodes/clients/python/src

python3 -m worker --gateway "$2" --out target/invoices &
exec python3 -m mocks --listen "$1" --gateway "$2" --secrets-dir examples/billing/dev-secrets
