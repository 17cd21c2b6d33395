"""A TCP relay in front of etcd that notes each gRPC call.

etcd's metrics count calls by method only. The relay also sees keys, sizes and outcomes, and it changes no byte.
"""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

PREFACE = 24
DATA, HEADERS = 0, 1
PADDED, PRIORITY = 0x08, 0x20
STATIC_HEADERS = 61
# HPACK's Huffman code is canonical. These are its symbols of up to eight bits, and methods' names have no others.
SYMBOLS = {5: "012aceiost", 6: " %-./3456789=A_bdfghlmnpru", 7: ":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz", 8: "&*,;XZ"}


@dataclass
class Call:
    """A unary call, or one message on a watch stream. Sizes are those of protobuf messages, in bytes."""

    at: float
    connection: int
    operation: str
    key: str = ""
    detail: str = ""
    request: int = 0
    response: int = 0
    value: int = 0
    items: int = 0
    leased: bool = False
    failed: bool = False

    @property
    def resource(self) -> str:
        if not self.key.startswith("/registry/"):
            return self.key
        parts = self.key.split("/")[2:]
        if parts[0] == "services" or "." in parts[0]:
            return "/".join(parts[:2])
        return "nodes" if parts[0] == "minions" else parts[0]


class Message:
    """A protobuf message whose fields are varints or have a length."""

    def __init__(self, data: bytes) -> None:
        self.numbers: dict[int, int] = {}
        self.strings: dict[int, list[bytes]] = {}
        at = 0
        while at < len(data):
            tag, at = varint(data, at)
            value, at = varint(data, at)
            match tag & 7:
                case 0:
                    self.numbers[tag >> 3] = value
                case 2:
                    self.strings.setdefault(tag >> 3, []).append(data[at : at + value])
                    at += value
                case other:
                    raise ValueError(f"unexpected wire type {other}")

    def number(self, field: int) -> int:
        return self.numbers.get(field, 0)

    def repeated(self, field: int) -> list[bytes]:
        return self.strings.get(field, [])

    def raw(self, field: int) -> bytes:
        return self.strings.get(field, [b""])[0]

    def text(self, field: int) -> str:
        return self.raw(field).decode(errors="replace")

    def child(self, field: int) -> "Message":
        return Message(self.raw(field))

    def flags(self, **fields: int) -> list[str]:
        return [name for name, field in fields.items() if self.number(field)]


def varint(data: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        value |= (data[at] & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if data[at - 1] < 0x80:
            return value, at


def huffman_codes() -> Iterator[tuple[str, str]]:
    code = 0
    for length, symbols in SYMBOLS.items():
        for symbol in symbols:
            yield f"{code:0{length}b}", symbol
            code += 1
        code <<= 1


CODES = dict(huffman_codes())


def header_integer(block: bytes, at: int, bits: int) -> tuple[int, int]:
    mask = (1 << bits) - 1
    if block[at] & mask < mask:
        return block[at] & mask, at + 1
    rest, at = varint(block, at + 1)
    return mask + rest, at


def header_string(block: bytes, at: int) -> tuple[str, int]:
    length, start = header_integer(block, at, 7)
    data = block[start : start + length]
    if not block[at] & 0x80:
        return data.decode(errors="replace"), start + length
    text = code = ""
    for bit in "".join(f"{byte:08b}" for byte in data):
        code += bit
        if code in CODES:
            text, code = text + CODES[code], ""
    return text, start + length


def describe_request(call: Call, request: Message) -> None:
    """Field numbers are those of etcd's rpc.proto."""
    match call.operation:
        case "Range":
            call.key = request.text(1)
            call.operation = "count" if request.number(9) else "list" if request.raw(2) else "get"
            if call.operation == "get" and call.key.rstrip("/") in (f"/registry/{call.resource}", "/registry/minions"):
                # No object has this key. The API server wants the revision in the answer's header.
                call.operation = "get_revision"
            flags = request.flags(revision=4, serializable=7, keys_only=8)
            call.detail = " ".join([f"limit={request.number(3)}", *flags])
        case "Txn":
            compare, success = request.child(1), request.child(2)
            put = success.child(2)
            call.key = compare.text(3)
            call.operation = "delete" if success.raw(3) else "update" if compare.number(6) or compare.number(4) else "create"
            call.value, call.leased = len(put.raw(2)), bool(put.number(3))
            call.detail = "else get" if request.raw(3) else ""
            if call.resource == "events" and call.operation == "create":
                call.detail = Message(put.raw(2).removeprefix(b"k8s\0")).child(2).text(3)
        case "LeaseGrant":
            call.detail = f"ttl={request.number(1)}"
        case "Compact":
            call.detail = " ".join(request.flags(physical=2))
        case "Watch" if request.raw(1):
            create = request.child(1)
            call.operation, call.key = "watch", create.text(1)
            flags = create.flags(revision=3, progress_notify=4, prev_kv=6, fragment=8)
            call.detail = " ".join(["prefix" if create.raw(2) else "key", *flags])
        case "Watch":
            call.operation = "watch_cancel" if 2 in request.strings else "progress_request"


def describe_response(call: Call, response: Message) -> None:
    match call.operation:
        case "get" | "list":
            call.items = len(response.repeated(2))
            call.value = sum(len(Message(pair).raw(5)) for pair in response.repeated(2))
        case "create" | "update" | "delete":
            call.failed = not response.number(2)
        case "Watch":
            call.items = len(response.repeated(11))
            call.operation = "watch_events" if call.items else "watch_reply" if response.flags(created=3, canceled=4) else "progress"


class Connection:
    """Decodes both directions of one HTTP/2 connection."""

    def __init__(self, number: int, calls: list[Call]) -> None:
        self.number, self.calls = number, calls
        self.frames = {True: bytearray(), False: bytearray()}
        self.preface = PREFACE
        self.table: list[str] = []
        self.methods: dict[int, str] = {}
        self.last: dict[int, Call] = {}
        self.messages: dict[tuple[bool, int], bytearray] = {}

    def feed(self, from_client: bool, data: bytes) -> None:
        if from_client and self.preface:
            data, self.preface = data[self.preface :], max(0, self.preface - len(data))
        frames = self.frames[from_client]
        frames += data
        while len(frames) >= (end := 9 + int.from_bytes(frames[:3])):
            kind, flags, stream, payload = frames[3], frames[4], int.from_bytes(frames[5:9]), bytes(frames[9:end])
            del frames[:end]
            if kind in (DATA, HEADERS) and flags & (PADDED | PRIORITY):
                raise ValueError("padding and priorities are not supported")
            if kind == HEADERS and from_client:
                path = [value for value in self._headers(payload) if value.startswith("/etcdserverpb.")]
                self.methods[stream] = path[0].rpartition("/")[2] if path else "unknown"
            elif kind == DATA:
                pending = self.messages.setdefault((from_client, stream), bytearray())
                pending += payload
                while len(pending) >= (end := 5 + int.from_bytes(pending[1:5])):
                    self._message(from_client, stream, bytes(pending[5:end]))
                    del pending[:end]

    def _headers(self, block: bytes) -> Iterator[str]:
        """Yields the values that are not in the static table. Indices count from the newest entry, so none need be evicted."""
        at = 0
        while at < len(block):
            first = block[at]
            index, at = header_integer(block, at, 7 if first & 0x80 else 6 if first & 0x40 else 5 if first & 0x20 else 4)
            if first & 0x80:
                if index > STATIC_HEADERS:
                    yield self.table[STATIC_HEADERS - index]
            elif first & 0x60 != 0x20:
                if index == 0:
                    _, at = header_string(block, at)
                value, at = header_string(block, at)
                if first & 0x40:
                    self.table.append(value)
                yield value

    def _message(self, from_client: bool, stream: int, data: bytes) -> None:
        method = self.methods[stream]
        if from_client or method == "Watch":
            # The API server has one watcher on each stream.
            key = self.last[stream].key if stream in self.last else ""
            call = Call(time.monotonic(), self.number, method, key)
        else:
            call = self.last[stream]
        if from_client:
            call.request = len(data)
            describe_request(call, Message(data))
            self.last[stream] = call
        else:
            call.response += len(data)
            describe_response(call, Message(data))
        if from_client or method == "Watch":
            self.calls.append(call)


class Relay:
    """Listens on a loopback port, and passes everything on to another."""

    def __init__(self, port: int, etcd_port: int) -> None:
        self.calls: list[Call] = []
        self.errors: list[Exception] = []
        self.connections = self.open = 0
        self.etcd_port = etcd_port
        loop = asyncio.new_event_loop()
        self.server = loop.run_until_complete(asyncio.start_server(self._serve, "127.0.0.1", port))
        threading.Thread(target=loop.run_forever, daemon=True).start()

    def between(self, start: float, end: float) -> list[Call]:
        if self.errors:
            raise RuntimeError("the relay could not decode a connection") from self.errors[0]
        return [call for call in self.calls if start <= call.at < end]

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.connections += 1
        connection = Connection(self.connections, self.calls)
        etcd_reader, etcd_writer = await asyncio.open_connection("127.0.0.1", self.etcd_port)
        self.open += 1
        await asyncio.gather(
            self._copy(reader, etcd_writer, lambda data: connection.feed(True, data)),
            self._copy(etcd_reader, writer, lambda data: connection.feed(False, data)),
        )
        self.open -= 1

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, note: Callable[[bytes], None]) -> None:
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            while data := await reader.read(1 << 18):
                writer.write(data)
                try:
                    note(data)
                except (ValueError, LookupError) as error:
                    self.errors.append(error)
                    return
                await writer.drain()
