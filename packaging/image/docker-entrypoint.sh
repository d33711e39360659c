#!/bin/sh
# Runs a program of the image, or else a command of roo. As in the official image, a server that is
# started as root gets its directories and then runs as their owner, and any other program finds
# zoo.cfg in place.

case $1 in
  '') set -- zkServer.sh start-foreground ;;
  -* | help) set -- roo "$@" ;;
  *) which "$1" >/dev/null || ! roo help "$1" >/dev/null 2>&1 || set -- roo "$@" ;;
esac
case "$(id -u) ${1##*/} $2" in
  *" zkServer.sh "* | *" roo server") export ROOKEEPER_DROP_ROOT=1 ;;
  "0 roo init" | "0 roo join" | "0 roo observe")
    chown -Rf zookeeper /data
    exec gosu zookeeper "$@"
    ;;
  # If there is an error, the server reports it when it starts.
  *) roo server --container --prepare 2>/dev/null ;;
esac
exec "$@"
