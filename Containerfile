# An image with the Debian package that `make dist` has built:
#   podman build --tag corum .
ARG BASE=debian:bookworm-slim
FROM ${BASE}
ARG TARGETARCH
COPY dist/corum_*_${TARGETARCH}.deb /tmp/corum.deb
# Fixed ids: volumes outlive images, and Kubernetes checks runAsNonRoot by number.
RUN groupadd --system --gid 101 etcd && useradd --system --uid 100 --gid etcd --home-dir /var/lib/etcd --shell /usr/sbin/nologin etcd
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates /tmp/corum.deb && rm -r /tmp/corum.deb /var/lib/apt/lists/*
# etcd's own image has its commands in /usr/local/bin.
RUN ln --symbolic /usr/bin/etcd /usr/bin/etcdctl /usr/bin/etcdutl /usr/bin/corum /usr/local/bin/
# OpenShift runs a container with any user id, and the group 0.
RUN chgrp 0 /var/lib/etcd && chmod 770 /var/lib/etcd
ENV ETCD_DATA_DIR=/var/lib/etcd/default
EXPOSE 2379 2380
VOLUME /var/lib/etcd
USER 100:101
# The arguments are those of etcd or, as with etcd's own image, a whole command.
# `corum member run` becomes etcd, and repairs a damaged member.
ENTRYPOINT ["/bin/sh", "-c", "case ${1:--} in -*) set -- /usr/local/bin/corum member run --repair-only -- \"$@\" ;; gateway | grpc-proxy) set -- /usr/local/bin/etcd \"$@\" ;; esac; exec \"$@\"", "entrypoint"]
