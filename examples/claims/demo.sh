#!/bin/sh
# Runs the demo on free ports, and leaves nothing behind. CLOUDLYSIS names the program, if it is not on the PATH.
here=$(cd "$(dirname "$0")" && pwd)
PYTHONPATH=$here:$here/../../nodes/clients/python/src PYTHONDONTWRITEBYTECODE=1 exec python3 -m services.demo
