#!/bin/sh
# A rolling update of the stack under load.
# shellcheck source=/dev/null
. deploy/tests/guest/swarm-setup.sh

step a rolling update under load
docker service update --detach --force cloudlysis_cloudlysis
is_updated() { docker service inspect --format '{{.UpdateStatus.State}}' cloudlysis_cloudlysis | grep -q 'completed\|paused'; }
last=1
until is_updated; do
    last=$((last + 1))
    place o-$last
    sleep 40
done
docker service inspect --format '{{.UpdateStatus.State}}' cloudlysis_cloudlysis | grep completed
for order in $(seq $last); do eventually is_shipped "o-$order"; done
trap 'docker swarm leave --force' EXIT
