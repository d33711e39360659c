"""Runs SQL statements in ClickHouse's own engine. Each line of the input is a statement, and each
line of the output its result, or the first line of its error after an exclamation mark."""

import sys

import chdb

directory, configuration = sys.argv[1:]
connection = chdb.connect(f"{directory}?config-file={configuration}")
for statement in sys.stdin:
    try:
        result = str(connection.query(statement)).strip().replace("\n", " ")
    except RuntimeError as error:
        result = "! " + str(error).splitlines()[0]
    # The engine itself writes to the standard output, too.
    print("result:", result, flush=True)
