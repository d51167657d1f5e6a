#!/usr/bin/env bash
# Install the foreign programs that the tests run. Needs Debian, root, micromamba and npm.
# With --release, also those of `make release-check`.
set -euo pipefail
cd "$(dirname "$0")/.."

debian=(
  btrfs-progs
  chromium
  curl
  dnsmasq-base
  dnsutils
  haproxy
  iproute2
  jq
  nginx-light
  rsync
  strace
  xfsprogs
)
if [ "${1:-}" = --release ]; then
  debian+=(buildah debootstrap default-jdk-headless maven openssh-client unzip wine wine64)
fi
conda=(
  actionlint
  kubernetes-client
  kubernetes-helm
  kubernetes-server
  minio-server
  postgresql
)
if [ "${1:-}" = --release ]; then conda+=(trivy); fi

if ! dpkg --status "${debian[@]}" > /dev/null 2>&1; then
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian[@]}"
fi
if [ -d .build/conda/conda-meta ]; then action=install; else action=create; fi
micromamba "$action" -q -y -p "$PWD/.build/conda" -c conda-forge "${conda[@]}"
[ -x .build/azurite/node_modules/.bin/azurite-blob ] ||
  npm install --silent --ignore-scripts --no-audit --prefix .build/azurite azurite@3.38.0
[ -d .build/node-etcd3/node_modules/etcd3 ] ||
  npm install --silent --ignore-scripts --no-audit --prefix .build/node-etcd3 etcd3@1.1.2
if [ "${1:-}" = --release ]; then
  mvn --quiet --batch-mode --file tests/docs/java/pom.xml -DoutputDirectory="$PWD/.build/jetcd" \
    org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies
fi

# Installing these packages would also start their servers.
unpack() { # PACKAGE PROGRAM NAME
  [ ! -x "$3" ] || return 0
  apt-get update -qq && apt-get download -qq "$1"
  dpkg --fsys-tarfile "$1"_*.deb | tar -xO "./usr/bin/$2" > "$3"
  chmod +x "$3"
  rm "$1"_*.deb
}
mkdir -p .build/bin && cd .build/bin
unpack prometheus promtool promtool
unpack etcd-server etcd debians-etcd
unpack etcd-client etcdctl debians-etcdctl
