"""Finds ``roo``, runs it, and exchanges lines of JSON with it."""

import contextlib
import json
import os
import queue
import shutil
import subprocess
import tempfile
import threading
from importlib import metadata
from pathlib import Path
from typing import Any, NoReturn

# Seconds. Longer than the timeout of `roo` itself, whose errors say more.
TIMEOUT = 90.0


class RooKeeperError(Exception):
    """A server didn't start, or a command failed."""


def find_program() -> Path:
    """Return the path of ``roo``: ``ROOKEEPER_BIN``, this package's copy, or the one in ``PATH``."""
    if configured := os.environ.get("ROOKEEPER_BIN"):
        return Path(configured)
    # The environment's scripts aren't in PATH unless it has been activated.
    with contextlib.suppress(metadata.PackageNotFoundError):
        for file in metadata.files("rookeeper") or []:
            if file.name == "roo" and (path := Path(file.locate())).is_file():
                return path.resolve()
    if found := shutil.which("roo"):
        return Path(found)
    raise RooKeeperError(
        "cannot find the program roo: install the wheel, put roo in PATH, "
        "or set ROOKEEPER_BIN to its path"
    )


class Process:
    """A process of ``roo`` with the option ``--temporary``."""

    def __init__(self, arguments: list[str]) -> None:
        program = find_program()
        self._owner = os.getpid()
        self._lock = threading.Lock()
        self._lines: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        # Appending, because reading moves the position that the process shares.
        self._log = tempfile.TemporaryFile("a+b")
        self._final_log = ""
        try:
            self._child = subprocess.Popen(
                [program, *arguments],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._log,
                bufsize=0,
                # Python may catch ctrl-C. If it doesn't, `roo` ends with it.
                start_new_session=True,
            )
        except OSError as error:
            self._log.close()
            raise RooKeeperError(
                f"cannot run {program}: {error.strerror}; set ROOKEEPER_BIN to the path of roo"
            ) from error
        threading.Thread(target=self._read, name="rookeeper", daemon=True).start()
        self.ready = self._receive(f"start {program}")

    def _read(self) -> None:
        assert self._child.stdout is not None
        with self._child.stdout as lines:
            for line in lines:
                self._lines.put(line)
        self._lines.put(b"")

    def log(self) -> str:
        if self._log.closed:
            return self._final_log
        size = os.fstat(self._log.fileno()).st_size
        return os.pread(self._log.fileno(), size, 0).decode(errors="replace")

    def call(self, command: str, **members: object) -> dict[str, Any]:
        """Send a command, and wait until it has taken effect."""
        if os.getpid() != self._owner:
            # The parent would get the response.
            raise RooKeeperError(
                f"cannot run {command} after a fork: run it in the process that started the server"
            )
        with self._lock:
            if self._log.closed:
                raise RooKeeperError(f"cannot run {command}: the server has been closed")
            self._send({"command": command, **members})
            response = self._receive(f"run {command}")
        if not response.get("ok"):
            raise RooKeeperError(f"cannot run {command}: {response.get('error')}")
        return response

    def _send(self, request: dict[str, object]) -> None:
        assert self._child.stdin is not None
        # If the process has ended, its output ends too, and `_receive` reports that.
        with contextlib.suppress(BrokenPipeError):
            self._child.stdin.write(json.dumps(request).encode() + b"\n")

    def _receive(self, action: str) -> dict[str, Any]:
        try:
            line = self._lines.get(timeout=TIMEOUT)
        except queue.Empty:
            self._fail(action, f"no response within {TIMEOUT:g} s")
        except BaseException:
            # After an interruption, the next command would get this one's response.
            self._end(0)
            raise
        if not line:
            self._end(TIMEOUT)
            self._fail(action, f"it exited with status {self._child.returncode}")
        with contextlib.suppress(ValueError):
            if isinstance(response := json.loads(line), dict):
                return response
        self._fail(action, f"expected JSON, but it printed {line!r}")

    def _fail(self, action: str, reason: str) -> NoReturn:
        self._end(0)
        log = self.log().rstrip() or "(empty)"
        raise RooKeeperError(f"cannot {action}: {reason}. Its log:\n{log}") from None

    def _end(self, timeout: float) -> None:
        assert self._child.stdin is not None
        self._child.stdin.close()
        try:
            self._child.wait(timeout)
        except subprocess.TimeoutExpired:
            # The servers notice that, end, and remove their directory.
            self._child.kill()
            self._child.wait()
        self._final_log = self.log()
        self._log.close()

    def close(self) -> None:
        # After a fork, the servers still belong to the parent.
        if os.getpid() != self._owner:
            return
        with self._lock:
            if not self._log.closed:
                self._send({"command": "shutdown"})
                self._end(TIMEOUT)
