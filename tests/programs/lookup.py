"""Asks a DNS server over UDP for web.example.test, until it answers with a given address."""

import sys
import time

import dns.exception
import dns.message
import dns.query

server, wanted = sys.argv[1:]
addresses = []
while wanted not in addresses:
    time.sleep(0.2)
    try:
        query = dns.message.make_query("web.example.test", "A")
        response = dns.query.udp(query, server, port=1053, timeout=1)
        addresses = [record.address for records in response.answer for record in records]
        print("resolved to", *addresses, flush=True)
    except dns.exception.Timeout as error:
        print(error, flush=True)
