#!/bin/sh
# A backup of the stack, and a restore on new volumes.
# shellcheck source=/dev/null
. deploy/tests/guest/swarm-setup.sh

for order in 2 3 4; do place "o-$order"; done
for order in 2 3 4; do eventually is_shipped "o-$order"; done

step a backup
tools() {
    docker run --rm --network cloudlysis_nodes --env-file secrets/operator.env -e CLOUDLYSIS_TOKEN="$(cat secrets/node/admin-token)" \
        -v saved:/backup -v restored:/data "$APP_IMAGE" "$@"
}
eventually tools backup --to /backup/1 --node http://cloudlysis:8080

step a restore on new volumes
docker service scale --detach cloudlysis_cloudlysis=0 cloudlysis_nats-1=0 cloudlysis_nats-2=0 cloudlysis_nats-3=0
eventually docker volume rm --force cloudlysis_nats-1 cloudlysis_nats-2 cloudlysis_nats-3
docker service scale cloudlysis_nats-1=1 cloudlysis_nats-2=1 cloudlysis_nats-3=1 --detach
eventually tools restore --from /backup/1 --data /data --broker "$(sed -n 's/^CLOUDLYSIS_BROKER=//p' secrets/operator.env)"

# The one task that gets the restored store.
docker service update --detach --replicas 1 --mount-add source=restored,target=/data cloudlysis_cloudlysis
eventually is_shipped o-4
ship o-after
trap 'docker swarm leave --force' EXIT
