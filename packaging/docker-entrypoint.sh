#!/bin/sh
# Runs a command of roo, or any other program. As in the official image, a server that is started as root
# gets its directories, and then runs as the user zookeeper.

case $1 in
  -* | help) set -- roo "$@" ;;
  *) ! roo help "$1" >/dev/null 2>&1 || set -- roo "$@" ;;
esac
case "$(id -u) ${1##*/} $2" in
  "0 zkServer.sh "* | "0 roo server" | "0 roo init" | "0 roo join" | "0 roo observe")
    # Mounts may be read-only. If that matters, the server says so.
    chown -Rf 1000 "${ZOO_DATA_DIR:-/data}" "${ZOO_DATA_LOG_DIR:-/datalog}" "${ZOO_LOG_DIR:-/logs}"
    chown -f 1000 "${ZOO_CONF_DIR:-/conf}"
    exec setpriv --reuid=1000 --regid=1000 --clear-groups "$@"
    ;;
esac
exec "$@"
