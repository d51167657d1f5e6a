#!/usr/bin/env bash
# Install the foreign programs that the tests run. Needs Debian, root and micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."

debian=(
  chromium
  curl
  haproxy
  iproute2
  nginx-light
  strace
)
conda=(
  kubernetes-helm
  kubernetes-server
  minio-server
)

if ! dpkg --status "${debian[@]}" > /dev/null 2>&1; then
  apt-get update -qq
  DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian[@]}"
fi
if [ -d .build/conda/conda-meta ]; then action=install; else action=create; fi
micromamba "$action" -q -y -p "$PWD/.build/conda" -c conda-forge "${conda[@]}"
