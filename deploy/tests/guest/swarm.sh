#!/bin/sh
# stack.yaml as the manual says, but on one machine: an order, a rolling update under load, a backup and a restore.
# shellcheck source=/dev/null
. deploy/tests/guest/common.sh
build_images
enter_deploy
trap 'docker service logs --tail 60 cloudlysis_cloudlysis; docker stack ps cloudlysis; docker swarm leave --force' EXIT

# Each task gets volumes of its own, because all are on one machine.
sed -i -e 's/placement: { max_replicas_per_node: 1 }/placement: {}/' -e 's|\["data:/data", "backup:/backup"\]|[/data, /backup]|' \
    -e 's/delay: 1m/delay: 20s/' -e 's/start_period: 2m/start_period: 1h/' -e 's/ --backup-to .backup//' stack.yaml
docker swarm init --advertise-addr 192.0.2.1 >/dev/null
docker node update --label-add cloudlysis.nats-1=true --label-add cloudlysis.nats-2=true --label-add cloudlysis.nats-3=true guest

export APP_IMAGE=cloudlysis-shop SERVICES_IMAGE=cloudlysis-shop-services
docker run --rm --user "$(id -u)" -v "$PWD:/out" $APP_IMAGE setup --to /out/secrets --machines nats-1,nats-2,nats-3
docker stack deploy --resolve-image never --compose-file stack.yaml cloudlysis
eventually add_stock
ship o-1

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

step a backup, after $last orders
tools() {
    docker run --rm --network cloudlysis_nodes --env-file secrets/operator.env -e CLOUDLYSIS_TOKEN="$(cat secrets/node/admin-token)" \
        -v saved:/backup -v restored:/data $APP_IMAGE "$@"
}
eventually tools backup --to /backup/1 --node http://cloudlysis:8080

step a restore on new volumes
docker service scale --detach cloudlysis_cloudlysis=0 cloudlysis_nats-1=0 cloudlysis_nats-2=0 cloudlysis_nats-3=0
eventually docker volume rm --force cloudlysis_nats-1 cloudlysis_nats-2 cloudlysis_nats-3
docker service scale cloudlysis_nats-1=1 cloudlysis_nats-2=1 cloudlysis_nats-3=1 --detach
eventually tools restore --from /backup/1 --data /data --broker "$(sed -n 's/^CLOUDLYSIS_BROKER=//p' secrets/operator.env)"

# The one task that gets the restored store.
docker service update --detach --replicas 1 --mount-add source=restored,target=/data cloudlysis_cloudlysis
eventually is_shipped "o-$last"
ship o-after
trap 'docker swarm leave --force' EXIT
