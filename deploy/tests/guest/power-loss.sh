#!/bin/sh
# `serve all` on one machine, which loses its power while it takes orders. The script runs once before that, and once after it.
# shellcheck source=/dev/null
. deploy/tests/guest/common.sh
programs=/share/dist/programs
accepted=/share/accepted
mkdir -p /srv/shop && cd /srv/shop || exit

[ -d secrets ] || { $programs/cloudlysis setup /share/examples/shop --to secrets && sync; }
$programs/shop-services --listen 127.0.0.1:7070 >/dev/null &
$programs/cloudlysis serve all /share/examples/shop --config secrets/node/cloudlysis.toml --data data >/share/log 2>&1 &
trap 'tail -n 40 /share/log' EXIT
eventually add_stock

if [ ! -s $accepted ]; then
    step orders, until the power is lost
    for order in $(seq 20); do place "o-$order" && echo "o-$order" >>$accepted; done

    # The kernel writes nothing back, so only what was synced stays on the disk.
    echo 0 >/share/.status
    echo b >/proc/sysrq-trigger
    sleep 60
fi

step each accepted order ships
while read -r order; do eventually is_shipped "$order"; done <$accepted
ship o-after
trap - EXIT
