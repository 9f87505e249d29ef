#!/bin/sh
# What all scenarios need in the guest. It has no registry, so the images of NATS and Alpine are stand-ins with busybox.
set -eu
export COMPOSE_ANSI=never COMPOSE_PROGRESS=plain

step() { echo "== $(date +%T) $*"; }

# Repeats a command for up to ten minutes. The emulator is slow.
eventually() {
    end=$(($(date +%s) + 600))
    until "$@"; do
        [ "$(date +%s)" -lt $end ] || return 1
        sleep 3
    done
}

build_images() {
    step images
    docker build --quiet -f deploy/Dockerfile --build-arg PROGRAMS=prebuilt -t cloudlysis .
    docker build --quiet -f deploy/Dockerfile --build-arg PROGRAMS=prebuilt --target shop-services -t cloudlysis-shop-services .

    mkdir -p /tmp/image/bin /tmp/image/tmp
    for name in wget tar; do cp /usr/bin/busybox /tmp/image/bin/$name; done
    cp nats-server /tmp/image/bin
    tar -c -C /tmp/image . | docker import --change 'ENV PATH=/bin' - alpine
    tar -c -C /tmp/image . | docker import --change 'ENV PATH=/bin' --change 'ENTRYPOINT ["nats-server"]' - nats-stand-in
}

# Copies the files to the disk of the guest, and enters the folder deploy. A health check costs seconds there.
enter_deploy() {
    rm -rf /srv/deploy /srv/examples && cp -r deploy examples /srv && chmod -R a+rX /srv/examples && cd /srv/deploy
    sed -i -e 's/interval: [0-9]*s/interval: 25s/' -e 's/timeout: 5s/timeout: 90s/' -e 's/image: nats:.*/image: nats-stand-in/' ./*.yaml
}

# With a role, a path and optionally a body.
request() {
    curl --silent --fail --max-time 40 "http://127.0.0.1:8080/v1/$2" ${3:+--data "$3"} -H 'x-tenant-id: acme' \
        -H "authorization: Bearer $(cat "secrets/keys/$1.key")"
}

add_stock() { request stockkeeper commands/stock/tea '{"command": "add", "payload": {"qty": 1000}, "command_id": "stock"}'; }

place() {
    body='{"command": "place", "payload": {"sku": "tea", "qty": 1, "cents": 900}, "command_id": "place"}'
    eventually request clerk "commands/order/$1" "$body" >/dev/null
}

is_shipped() { request clerk "query/order_summary/$1" | grep -q shipped; }

ship() {
    place "$1"
    eventually is_shipped "$1"
    step "$1 is shipped"
}
