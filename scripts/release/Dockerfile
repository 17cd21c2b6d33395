# detsim and one etcd. make.sh, beside this file, prepares the context and builds the image.
ARG BASE=debian:trixie-slim

# detsim downloads other releases of etcd with curl. try.sh unpacks the archive on this stage.
FROM $BASE AS bare
ARG DEBIAN_FRONTEND=noninteractive
RUN apt-get -qq update && apt-get -qq install --no-install-recommends ca-certificates curl \
    && rm -rf /var/lib/apt/lists/* /var/cache/apt/* \
    && useradd --uid 1000 --create-home detsim && install -d -o 1000 -g 1000 /data
# A number, so that Kubernetes can verify `runAsNonRoot`.
USER 1000:1000
WORKDIR /data

FROM bare
COPY . /usr/local/
# With this, `--server etcd=3.7` finds the image's etcd before it tries a download.
ENV DETCD_PEERS_DIR=/usr/local/lib/etcd
CMD ["detsim", "--help"]
