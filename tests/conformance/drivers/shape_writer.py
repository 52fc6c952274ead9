"""Writes random keyed records with librdkafka: shape_writer.py BOOTSTRAP TOPIC RECORDS KEYS plain|transactions.

Prints a JSON list with the offset, key and value checksum of every committed record.
"""

import json
import random
import sys
import zlib
from typing import Any

from confluent_kafka import Producer

VALUE_BYTES = 1000
TOMBSTONE_SHARE = 0.02
TRANSACTION_RECORDS = 150


class Writer:
    def __init__(self, topic: str, keys: int) -> None:
        self.topic, self.keys, self.random = topic, keys, random.Random(1)

    def write(self, producer: Producer, count: int) -> list[tuple[int, str, int]]:
        """Write `count` records and wait for their offsets."""
        written = []

        def note(error: Any, message: Any) -> None:
            if error:
                raise SystemExit(f"a record was not written: {error}")
            written.append((message.offset(), message.key().decode(), zlib.crc32(message.value() or b"")))

        for _ in range(count):
            is_tombstone = self.random.random() < TOMBSTONE_SHARE
            value = None if is_tombstone else self.random.randbytes(VALUE_BYTES // 2).hex()
            producer.produce(self.topic, value, f"key-{self.random.randrange(self.keys)}", on_delivery=note)
        producer.flush()
        return written


def main() -> None:
    bootstrap, topic, records, keys, mode = sys.argv[1:]
    writer = Writer(topic, int(keys))
    settings: dict[str, Any] = {"bootstrap.servers": bootstrap, "batch.num.messages": 3, "linger.ms": 1, "log_level": 4}
    if mode == "plain":
        committed = writer.write(Producer(settings), int(records))
    else:
        committed, producer = [], Producer({**settings, "transactional.id": topic})
        producer.init_transactions()
        # Counting down makes the last transaction a committed one.
        for number in reversed(range(int(records) // TRANSACTION_RECORDS)):
            producer.begin_transaction()
            written = writer.write(producer, TRANSACTION_RECORDS)
            if number % 3 == 1:
                producer.abort_transaction()
            else:
                producer.commit_transaction()
                committed += written
    json.dump(sorted(committed), sys.stdout)


if __name__ == "__main__":
    main()
