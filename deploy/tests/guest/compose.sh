#!/bin/sh
# compose.yaml as the manual says: a deployment, an order, a stop under load, an update, a backup and a restore.
# shellcheck source=/dev/null
. deploy/tests/guest/common.sh
build_images
enter_deploy
trap 'docker compose logs --tail 40; docker compose down --volumes' EXIT

docker run --rm --user "$(id -u)" -v "$PWD/../examples/shop:/app:ro" -v "$PWD:/out" cloudlysis setup --to /out/secrets
chmod -R a+rX secrets/node secrets/keys
docker compose up --wait
docker compose run --rm -T deploy
eventually add_stock
ship o-1
docker compose run --rm -T tools doctor

step a stop under load
for order in $(seq 2 12); do place "o-$order"; done
docker compose stop
[ "$(docker inspect --format '{{.State.ExitCode}}' shop-cloudlysis-1)" = 0 ]

step an update
docker tag cloudlysis cloudlysis:next
APP_IMAGE=cloudlysis:next docker compose up --wait
for order in $(seq 2 12); do eventually is_shipped "o-$order"; done

step a backup, and a restore on new volumes
APP_IMAGE=cloudlysis:next docker compose run --rm -T tools backup --to /backup/1 --token-file /run/secrets/admin-token --node http://127.0.0.1:8080
docker run --rm -v shop_backup:/backup alpine tar -c -C /backup 1 >1.tar
docker compose down --volumes
docker volume rm --force shop_backup
docker compose create
docker run --rm -i -v shop_backup:/backup alpine tar -x -C /backup <1.tar
docker compose run --rm -T --no-deps cloudlysis restore --from /backup/1 --data /data --built-in
docker compose up --wait
eventually is_shipped o-12
ship o-13
docker compose run --rm -T tools backup --to /backup/2 --token-file /run/secrets/admin-token --node http://127.0.0.1:8080
trap 'docker compose down --volumes' EXIT
