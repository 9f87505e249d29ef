#!/bin/sh
# Deploys stack.yaml as the manual says, but on one machine, and ships an order. The scenarios of Swarm begin with this.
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

export APP_IMAGE=cloudlysis SERVICES_IMAGE=cloudlysis-shop-services
docker run --rm --user "$(id -u)" -v "$PWD/../examples/shop:/app:ro" -v "$PWD:/out" $APP_IMAGE setup --to /out/secrets --machines nats-1,nats-2,nats-3
docker stack deploy --resolve-image never --compose-file stack.yaml cloudlysis
eventually docker run --rm --network cloudlysis_nodes -v "$PWD/../examples/shop:/app:ro" -e CLOUDLYSIS_TOKEN="$(cat secrets/keys/deployer.key)" \
    $APP_IMAGE deploy /app --node http://cloudlysis:8080 --var services=http://services:7070 --var services_host=services:7070
eventually add_stock
ship o-1
