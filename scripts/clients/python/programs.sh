# Sourced by scripts/clients.sh.
# shellcheck shell=bash disable=SC2154

install_python() {
    python3 -m venv .
    bin/pip install --quiet --requirement "$here/python/requirements.txt"
    # It calls itself `etcd3` too, and needs a folder of its own.
    bin/pip install --quiet --target etcd3-py etcd3-py==0.1.6
}

get python python3 requirements.txt
python=(env PYTHONDONTWRITEBYTECODE=1 PYTHONUNBUFFERED=1 "$installed/bin/python")
# What etcd3 was generated with is older than today's protobuf.
try python/etcd3 env PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=python \
    "${python[@]}" "$here/python/by_etcd3.py"
scheme=https try python/grpcio-tls env PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION=python \
    CERTIFICATE="$work/cert.pem" "${python[@]}" "$here/python/by_grpcio_tls.py"
try python/aetcd "${python[@]}" "$here/python/by_aetcd.py"
try python/etcd3gw "${python[@]}" "$here/python/by_etcd3gw.py"
try python/etcd3-py env PYTHONPATH="$installed/etcd3-py" \
    "${python[@]}" "$here/python/by_etcd3_py.py"
try python/patroni "${python[@]}" "$here/python/by_patroni.py"
