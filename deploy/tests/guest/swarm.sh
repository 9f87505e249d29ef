#!/bin/sh
# stack.yaml as the manual says, but on one machine: an order, a rolling update under load, and a backup.
# shellcheck source=/dev/null
. deploy/tests/guest/common.sh
build_images
enter_deploy
trap 'docker service logs --tail 60 cloudlysis_cloudlysis; docker stack ps cloudlysis; docker swarm leave --force' EXIT

# Each task gets volumes of its own, because all are on one machine.
sed -i -e 's/placement: { max_replicas_per_node: 1 }/placement: {}/' -e 's|\["data:/data", "backup:/backup"\]|[/data, /backup]|' \
    -e 's/delay: 1m/delay: 20s/' -e 's/ --backup-to .backup//' stack.yaml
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
    sleep 15
done
docker service inspect --format '{{.UpdateStatus.State}}' cloudlysis_cloudlysis | grep completed
for order in $(seq $last); do eventually is_shipped "o-$order"; done

step a backup, after $last orders
eventually docker run --rm --network cloudlysis_nodes --env-file secrets/operator.env -e CLOUDLYSIS_TOKEN="$(cat secrets/node/admin-token)" \
    $APP_IMAGE backup --to /backup/1 --node http://cloudlysis:8080
trap 'docker swarm leave --force' EXIT
