#!/bin/sh
# Deletes all but the newest snapshots and their logs: zkCleanup.sh [LOG_DIR [SNAPSHOT_DIR]] -n COUNT
# The directories default to those in the configuration. The server may be running.

# zookeeper-env.sh and java.env may use features of bash.
[ -n "$BASH_VERSION" ] || ! command -v bash >/dev/null || exec bash "$0" "$@"

ZOOBINDIR=$(dirname "$(readlink -f "$0")")
# shellcheck source=packaging/bin/zkEnv.sh
. "$ZOOBINDIR/zkEnv.sh"

# Apache's script has one exit code for all failures.
purge() {
  "$ROO" server "$@" || exit 1
  exit 0
}

case $#:$1:$2:$3 in
  2:-n:*) purge "$ZOOCFG" --purge "$2" ;;
  3:*:-n:*) set -- "$1" "$@" ;;
  4:*:*:-n) ;;
  *)
    echo "Usage: $0 [dataLogDir [snapDir]] -n count" >&2
    exit 1
    ;;
esac
[ -f "$ZOOCFG" ] || ZOOCFG=
purge ${ZOOCFG:+"$ZOOCFG"} "-DdataLogDir=$1" "-DdataDir=$2" --purge "$4"
