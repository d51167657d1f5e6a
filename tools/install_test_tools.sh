#!/usr/bin/env bash
# Install the foreign programs that the tests run. Needs Debian, root and micromamba.
# With --release, also those of `make release-check`.
set -euo pipefail
cd "$(dirname "$0")/.."

debian=(
  chromium
  curl
  dnsmasq-base
  dnsutils
  haproxy
  iproute2
  nginx-light
  strace
)
if [ "${1:-}" = --release ]; then debian+=(buildah debootstrap openssh-client); fi
conda=(
  actionlint
  kubernetes-client
  kubernetes-helm
  kubernetes-server
  minio-server
  postgresql
)

if ! dpkg --status "${debian[@]}" > /dev/null 2>&1; then
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian[@]}"
fi
if [ -d .build/conda/conda-meta ]; then action=install; else action=create; fi
micromamba "$action" -q -y -p "$PWD/.build/conda" -c conda-forge "${conda[@]}"

# Installing the package would also start a Prometheus server.
if [ ! -x .build/bin/promtool ]; then
  mkdir -p .build/bin && cd .build/bin
  apt-get update -qq && apt-get download -qq prometheus
  dpkg --fsys-tarfile prometheus_*.deb | tar -x --strip-components=3 ./usr/bin/promtool
  rm prometheus_*.deb
fi
