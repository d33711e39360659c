#!/bin/bash
# Takes the pictures of the web console for the book and the README: tests/e2e/console/pictures.sh [MINUTES]
#
# Starts an ensemble with the nodes and clients of a web shop, lets it run for some minutes, so that the charts have
# lines, and takes the pictures. All of it has a network of its own, with host names as on real machines.
# Needs Node.js, Chromium, a Chinese font, and a quiet machine, because the pictures show latencies. ROO names the
# program; by default, it's that of `cargo build --release`.
set -euo pipefail
cd "$(dirname "$0")/../../.."
if [ -z "${OWN_NETWORK:-}" ]; then
  mkdir -p target/e2e/clients/console
  cp tests/e2e/console/{package.json,pictures.js} target/e2e/clients/console/
  (cd target/e2e/clients/console && npm install --no-package-lock --no-audit --no-fund --loglevel=error)
  OWN_NETWORK=1 TZ=UTC exec unshare --map-root-user --net --mount --pid --fork --mount-proc --kill-child "$0" "$@"
fi
ROO=${ROO:-$PWD/target/release/roo}
dir=$(mktemp -d)
trap 'kill $(jobs -p); wait; rm -rf "$dir"' EXIT

ip link set lo up
echo '127.0.0.1 localhost' >"$dir/hosts"
for id in 1 2 3; do
  # The server's address, and that of its clients. There are no logins, so the servers only listen on loopback.
  ip address add "127.0.1.$id" dev lo
  ip address add "10.0.1.1$id" dev lo
  ip route replace local "127.0.1.$id" dev lo table local src "10.0.1.1$id"
  echo "127.0.1.$id zk$id" >>"$dir/hosts"
done
mount --bind "$dir/hosts" /etc/hosts

secret=$("$ROO" ensemble secret)
for id in 1 2 3; do
  mkdir -p "$dir/zk$id"
  (umask 077 && echo "$secret" >"$dir/zk$id/roo.secret")
  echo $id >"$dir/zk$id/myid"
  cat >"$dir/zk$id.cfg" <<END
dataDir=$dir/zk$id
initLimit=10
syncLimit=5
ensemble.name=shop
server.1=zk1:2888:3888;zk1:2181
server.2=zk2:2888:3888;zk2:2181
server.3=zk3:2888:3888;zk3:2181
admin.enableServer=true
admin.serverAddress=127.0.0.1
admin.serverPort=808$id
console=write
END
  "$ROO" server "$dir/zk$id.cfg" >"$dir/zk$id.log" 2>&1 &
done
until "$ROO" ping --ready --server zk1 >/dev/null 2>&1; do sleep 0.2; done

# Runs a command as a client of a server.
at() { "$ROO" --server "zk$1" "${@:2}" 2>"$dir/error" || { cat "$dir/error"; return 1; }; }
run() { "$ROO" --server "zk$1" "${@:2}" >/dev/null 2>&1 & }
for node in config config/shop services services/checkout services/search locks leaders; do
  at 1 create "/$node" >/dev/null
done
at 1 create /config/shop/prices '{"currency":"EUR","tea":3.2,"coffee":2.8}' >/dev/null
at 1 create /config/shop/opening-hours '{"monday":"9-18","saturday":"10-16"}' >/dev/null
at 1 create /config/shop/banner 'Free delivery until Sunday' >/dev/null
run 1 group /services/checkout checkout-1 --data 10.0.1.11:8443 -- sleep 1d
run 2 group /services/checkout checkout-2 --data 10.0.1.12:8443 -- sleep 1d
run 3 group /services/search search-1 --data 10.0.1.13:9200 -- sleep 1d
run 1 elect /leaders/scheduler --id scheduler-1 -- sleep 1d
run 2 elect /leaders/scheduler --id scheduler-2 -- sleep 1d
run 2 lock /locks/reindex --id worker-7 -- sleep 1d
run 1 bench read90 --root /orders --keys 300 --value-size 200 --rate 90 -c 6 -t 86400
run 2 bench read --root /sessions --keys 200 --value-size 400 --rate 240 -c 9 -t 86400
run 3 bench churn --root /carts --rate 30 -c 4 -t 86400
until at 1 lock /locks/reindex --list 2>/dev/null | grep -q worker-7; do sleep 0.2; done
run 3 lock /locks/reindex --id worker-3 -- sleep 1d

sleep "$((${1:-15} * 60 - 45))"
ROO_AUTH=digest:alice:a at 2 set /config/shop/opening-hours '{"monday":"9-18","saturday":"10-14"}' >/dev/null
ROO_AUTH=digest:bob:b at 3 delete /config/shop/opening-hours >/dev/null
sleep 45
# The browser must not compete with the servers for the CPU or the disk, or the charts would show that.
TMPDIR=/dev/shm nice node target/e2e/clients/console/pictures.js docs/book/src/operations/console
