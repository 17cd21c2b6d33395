#!/bin/sh
# Runs Patroni with Debian's PostgreSQL: node.sh NAME ADDRESS ETCD_ADDRESSES
export PATRONI_NAME="$1" PATRONI_ETCD3_HOSTS="$3"
export PATRONI_RESTAPI_CONNECT_ADDRESS="$2:8008" PATRONI_POSTGRESQL_CONNECT_ADDRESS="$2:5432"
PATH=$(printf '%s:' /usr/lib/postgresql/*/bin)$PATH
exec venv/bin/patroni patroni.yml
