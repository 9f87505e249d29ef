"""A small DNS server, as every engine has one: python3 names.py ADDRESS '{"gateway": ["192.0.2.1"]}'.

The image has no C library of the system, so the tests must show that its program can use DNS.
"""

import json
import socket
import struct
import sys

HEADER_BYTES, TYPE_A = 12, b"\0\1"
ANSWER, NO_SUCH_NAME = 0x8580, 3


def answer(query, hosts):
    labels, at = [], HEADER_BYTES
    while query[at]:
        labels.append(query[at + 1 : at + 1 + query[at]].decode())
        at += 1 + query[at]
    name, question = ".".join(labels), query[HEADER_BYTES : at + 5]
    addresses = hosts.get(name, []) if query[at + 1 : at + 3] == TYPE_A else []
    header = query[:2] + struct.pack(">5H", ANSWER | (0 if name in hosts else NO_SUCH_NAME), 1, len(addresses), 0, 0)
    # Each record points to the name in the question.
    record = struct.pack(">3HIH", 0xC000 | HEADER_BYTES, 1, 1, 0, 4)
    return header + question + b"".join(record + socket.inet_aton(address) for address in addresses)


with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind((sys.argv[1], 53))
    print("listening", flush=True)
    while True:
        query, client = server.recvfrom(512)
        server.sendto(answer(query, json.loads(sys.argv[2])), client)
