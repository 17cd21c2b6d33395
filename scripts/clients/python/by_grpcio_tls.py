"""etcd3 over TLS, where grpcio requires the server to select `h2` by ALPN."""

import os
import socket
import ssl

import etcd3

from expect import expect, host, port, raised, run


def alpn():
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(os.environ['CERTIFICATE'])
    context.set_alpn_protocols(['grpc-exp', 'h2'])
    with context.wrap_socket(socket.create_connection((host, port)), server_hostname=host) as tls:
        expect('ALPN selects h2', tls.selected_alpn_protocol(), 'h2')


def calls():
    client = etcd3.client(host, port, ca_cert=os.environ['CERTIFICATE'], timeout=10)
    events, _ = client.watch('a')
    value = b'x' * 1_000_000
    client.put('a', value)
    expect('a value that spans many TLS records', client.get('a')[0], value)
    expect('a watch event', next(events).value, value)


def plaintext():
    error = raised(etcd3.client(host, port, timeout=10).get, 'a')
    expect('a client without TLS is refused', type(error).__name__, 'ConnectionFailedError')


run(alpn, calls, plaintext)
