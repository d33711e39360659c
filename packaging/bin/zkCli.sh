#!/bin/sh
# Runs the shell of `roo`, which has the options, commands and output of Apache's zkCli.sh.

ZOOBINDIR=$(dirname "$(readlink -f "$0")")
# shellcheck source=packaging/bin/zkEnv.sh
. "$ZOOBINDIR/zkEnv.sh"
exec "$ROO" shell --zkcli "$@"
