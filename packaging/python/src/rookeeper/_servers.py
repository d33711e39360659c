"""A server, an ensemble, and the faults that both can inject."""

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from ._process import Process


@dataclass(frozen=True)
class Member:
    """A server of an ensemble."""

    id: int
    #: ``HOST:PORT``, for a client that should only use this server.
    address: str
    port: int
    #: The URL of its admin port, if it has one.
    admin_url: str | None


class _Servers:
    """What :class:`Server` and :class:`Ensemble` have in common.

    Each method returns when it has taken effect, or raises :class:`RooKeeperError`.
    ``session`` is the id of a session, in kazoo ``client.client_id[0]``.
    """

    def __init__(
        self,
        command: list[str],
        settings: Mapping[str, object] | None,
        port: int | None,
        admin_port: int | None,
    ) -> None:
        arguments = [*command, "--temporary"]
        for option, number in (("--client-port", port), ("--admin-port", admin_port)):
            if number is not None:
                arguments += [option, str(number)]
        for key, value in (settings or {}).items():
            text = str(value).lower() if isinstance(value, bool) else value
            arguments += ["-D", f"zookeeper.{key}={text}"]
        self._process = Process(arguments)
        ready = self._process.ready
        #: The addresses for a client, separated by commas.
        self.connect_string: str = ready["connect"]
        #: The directory with the data, until :meth:`close`.
        self.directory = Path(ready["dir"])
        #: The servers, whether they run or not.
        self.members = tuple(
            Member(server["id"], server["address"], server["port"], server["admin_url"])
            for server in ready["servers"]
        )

    @property
    def log(self) -> str:
        """The warnings and errors that the servers have logged."""
        return self._process.log()

    @property
    def lost_replies(self) -> int:
        """How many replies :meth:`lose_reply` has lost so far."""
        return int(self._process.call("status")["lost_replies"])

    def expire_session(self, session: int | None = None) -> None:
        """Expire a session, or all of them, and delete its ephemeral nodes."""
        self._process.call("expire_session", session=session)

    def drop_connection(self, session: int | None = None) -> None:
        """Close the connection of a session, or all connections. The session lives on."""
        self._process.call("drop_connection", session=session)

    def lose_reply(self, session: int | None = None, *, path: str | None = None) -> None:
        """Carry out the next write, but close its connection instead of replying.

        With ``path``, this waits for a successful write whose path begins with that text.
        """
        self._process.call("lose_reply", session=session, path=path)

    def close(self) -> None:
        """Stop the servers and remove their data. It's safe to call this again.

        In a forked child, this does nothing.
        """
        self._process.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Server(_Servers):
    """A running server on loopback, with a temporary directory.

    :param settings: keys of zoo.cfg, such as ``{"maxSessionTimeout": 4000}``
    :param port: the port for clients; by default a free one
    :param admin_port: the admin port, or 0 for a free one; by default there is none
    """

    def __init__(
        self,
        *,
        settings: Mapping[str, object] | None = None,
        port: int | None = None,
        admin_port: int | None = None,
    ) -> None:
        super().__init__(["server"], settings, port, admin_port)
        self.port = self.members[0].port
        self.admin_url = self.members[0].admin_url

    def freeze(self) -> None:
        """Freeze the server, as in a long pause. Its connections stay open."""
        self._process.call("freeze")

    def resume(self) -> None:
        """Resume the server after a freeze."""
        self._process.call("resume")

    def kill(self) -> None:
        """Kill the server, as in a crash."""
        self._process.call("kill")

    def stop(self) -> None:
        """Shut the server down cleanly."""
        self._process.call("stop")

    def start(self) -> None:
        """Start the server again, with the same port and data, unless it's running."""
        self._process.call("start")

    def restart(self) -> None:
        """Stop the server if it's running, and start it."""
        self._process.call("restart")


class Ensemble(_Servers):
    """A running ensemble of ``size`` servers, whose ids begin at 1.

    The other parameters are those of :class:`Server`; the ports are those of the first server.
    """

    def __init__(
        self,
        size: int = 3,
        *,
        settings: Mapping[str, object] | None = None,
        port: int | None = None,
        admin_port: int | None = None,
    ) -> None:
        super().__init__(["ensemble", "up", str(size)], settings, port, admin_port)

    @property
    def leader(self) -> int | None:
        """The id of the leader, if there is one."""
        leader: int | None = self._process.call("status")["leader"]
        return leader

    def kill_leader(self) -> int:
        """Kill the leader and return its id. If a quorum is left, wait for the next leader."""
        return int(self._process.call("kill_leader")["server"])

    def kill(self, server: int) -> None:
        """Kill a server, as in a crash."""
        self._process.call("kill", server=server)

    def freeze(self, server: int) -> None:
        """Freeze a server, as in a long pause. Its connections stay open."""
        self._process.call("freeze", server=server)

    def partition(self, server: int) -> None:
        """Cut a server off from the others. Its clients can still reach it."""
        self._process.call("partition", server=server)

    def resume(self, server: int) -> None:
        """Resume a server after a freeze or a partition."""
        self._process.call("resume", server=server)

    def stop(self, server: int) -> None:
        """Shut a server down cleanly."""
        self._process.call("stop", server=server)

    def start(self, server: int) -> None:
        """Start a server again, with the same port and data, unless it's running."""
        self._process.call("start", server=server)

    def restart(self, server: int) -> None:
        """Stop a server if it's running, and start it."""
        self._process.call("restart", server=server)
