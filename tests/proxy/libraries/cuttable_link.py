"""A network link between the proxy and a node, which can fail at a chosen request or reply."""

import contextlib
import select
import socket
import socketserver
import threading

from quorate.runtime.net.local_ports import free_ports

_CHUNK_BYTES = 1024 * 1024
_SHUTDOWN_POLL_S = 0.1


class CuttableLink(contextlib.AbstractContextManager):
    """Relays connections to a node. While the link is cut, it closes each new connection.

    Attributes:
        address: where the proxy connects.
        requests: all bytes that were passed to the node.
        replies: all bytes that were passed back.
    """

    def __init__(self, node):
        (port,) = free_ports(1)
        self.address = f"127.0.0.1:{port}"
        self.requests, self.replies = bytearray(), bytearray()
        self.is_cut = False
        self._node = node
        self._last_request = self._lost_request = self._last_reply = self._lost_reply = None
        self._proxy_sockets = set()
        self._lock = threading.RLock()
        self._server = _Server(("127.0.0.1", port), self._relay)
        threading.Thread(target=self._server.serve_forever, args=(_SHUTDOWN_POLL_S,)).start()

    def cut(self):
        with self._lock:
            self.is_cut = True
            self._last_request = self._lost_request = self._last_reply = self._lost_reply = None
            for each in self._proxy_sockets:
                with contextlib.suppress(OSError):
                    each.shutdown(socket.SHUT_RDWR)

    def cut_before_request(self, text):
        """Cuts the link instead of delivering a request with this text."""
        self._lost_request = text

    def cut_after_executing(self, text):
        """Cuts the link when the node answers a request with this text. The reply is lost."""
        self._last_request = text

    def cut_before_reply(self, text):
        """Cuts the link instead of delivering a reply with this text."""
        self._lost_reply = text

    def cut_after_reply(self, text):
        """Cuts the link as soon as it has delivered a reply with this text."""
        self._last_reply = text

    def restore(self):
        self.is_cut = False

    def __exit__(self, *_):
        self.cut()
        self._server.shutdown()
        self._server.server_close()

    def _relay(self, proxy, *_):
        with self._lock:
            if self.is_cut:
                return
            self._proxy_sockets.add(proxy)
        with contextlib.suppress(OSError), socket.create_connection(self._node) as node:
            for each in (proxy, node):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._copy(proxy, node)
        with self._lock:
            self._proxy_sockets.remove(proxy)

    def _copy(self, proxy, node):
        loses_next_reply = False
        while True:
            (source, *_), _, _ = select.select([node, proxy], [], [])
            data = source.recv(_CHUNK_BYTES)
            with self._lock:
                if not data or self.is_cut:
                    return
                if source is proxy and _contains(data, self._lost_request):
                    self.cut()
                elif source is proxy:
                    loses_next_reply |= _contains(data, self._last_request)
                    self.requests += data
                    node.sendall(data)
                elif loses_next_reply or _contains(data, self._lost_reply):
                    self.cut()
                else:
                    proxy.sendall(self._hide_node(data))
                    self.replies += data
                    if _contains(data, self._last_reply):
                        self.cut()

    def _hide_node(self, reply):
        """Replaces the node's own address, with which the proxy would bypass the link."""
        own = "{}:{}".format(*self._node)
        assert len(own) == len(self.address)
        return reply.replace(own.encode(), self.address.encode())


class _Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = socket.SOMAXCONN


def _contains(data, text):
    return text is not None and text in data
