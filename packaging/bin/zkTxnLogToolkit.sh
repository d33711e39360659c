#!/bin/sh
# Prints a transaction log: zkTxnLogToolkit.sh [-d] FILE

# zookeeper-env.sh and java.env may use features of bash.
[ -n "$BASH_VERSION" ] || ! command -v bash >/dev/null || exec bash "$0" "$@"

ZOOBINDIR=$(dirname "$(readlink -f "$0")")
# shellcheck source=packaging/bin/zkEnv.sh
. "$ZOOBINDIR/zkEnv.sh"
for word; do
  shift
  case $word in
    -d | --dump | -v | --verbose) ;;
    -r | --recover | -c | --chop)
      echo "$0: $word isn't supported: a server drops an unfinished record by itself, and \`roo log check\` shows other damage" >&2
      exit 2
      ;;
    *) set -- "$@" "$word" ;;
  esac
done
if [ $# != 1 ]; then
  echo "Usage: $0 [-d] txn_log_file" >&2
  exit 2
fi
exec "$ROO" log dump -- "$1"
