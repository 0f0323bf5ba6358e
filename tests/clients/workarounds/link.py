"""A proxy in front of one broker that counts requests, and delays responses by client id."""

import asyncio
import struct
import threading
import time
from collections import Counter
from contextlib import suppress

JOIN_GROUP, END_TXN, CONSUMER_GROUP_HEARTBEAT = 11, 26, 68


async def read_frame(reader: asyncio.StreamReader) -> bytes:
    size = await reader.readexactly(4)
    return size + await reader.readexactly(int.from_bytes(size, "big"))


class Link:
    def __init__(self, port: int, broker_port: int) -> None:
        self.broker_port = broker_port
        self.delays: dict[str, float] = {}  # seconds, by client id
        self.requests: Counter[tuple[str, int]] = Counter()  # by client id and API key
        self.clients: set[asyncio.StreamWriter] = set()
        self.loop = asyncio.new_event_loop()
        self.server = self.loop.run_until_complete(asyncio.start_server(self.serve, "127.0.0.1", port))
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def move(self, broker_port: int | None) -> None:
        """Breaks all connections. New ones go to another broker, or are refused."""

        async def move() -> None:
            if broker_port is None:
                self.server.close()
            else:
                self.broker_port = broker_port
            self.delays.clear()
            for client in list(self.clients):
                client.transport.abort()

        asyncio.run_coroutine_threadsafe(move(), self.loop).result()

    async def serve(self, client_in: asyncio.StreamReader, client_out: asyncio.StreamWriter) -> None:
        # One that was accepted just before `move` would keep its client on the old cluster.
        if not self.server.is_serving():
            client_out.transport.abort()
            return
        client_id = ""
        self.clients.add(client_out)
        responses: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

        async def forward_requests() -> None:
            nonlocal client_id
            while frame := await read_frame(client_in):
                key, length = struct.unpack_from(">4xh6xh", frame)
                client_id = frame[14 : 14 + length].decode()
                self.requests[client_id, key] += 1
                broker_out.write(frame)

        async def receive_responses() -> None:
            while frame := await read_frame(broker_in):
                responses.put_nowait((time.monotonic() + self.delays.get(client_id, 0), frame))

        async def deliver_responses() -> None:
            while True:
                due, frame = await responses.get()
                await asyncio.sleep(due - time.monotonic())
                client_out.write(frame)

        with suppress(OSError):
            broker_in, broker_out = await asyncio.open_connection("127.0.0.1", self.broker_port)
            tasks = [asyncio.create_task(step()) for step in (forward_requests, receive_responses, deliver_responses)]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            broker_out.close()
        self.clients.discard(client_out)
        client_out.close()
