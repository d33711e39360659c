#!/bin/sh
# Usage: refused CLIENT.CFG HOST REASON
# Tries to log in until that host's audit log has the reason for the refusal. A timeout alone would prove nothing.

while ! roo --client-configuration "$1" --server "$2:2281" --connect-timeout 1s ls /; do
  grep "authenticate.*$3" "$2/data/audit.log" && exit
done
exit 1
