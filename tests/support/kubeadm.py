"""The certificates and the static pod that the real kubeadm writes for etcd."""

import os
import subprocess
from pathlib import Path

import yaml

from support.tools import missing, need

ADDRESS = "192.0.2.1"
"""kubeadm refuses a loopback address. Its certificates name 127.0.0.1 too."""
PKI = "etc/kubernetes/pki"
MANIFEST = "etc/kubernetes/manifests/etcd.yaml"
CERTIFICATES = ("etcd-ca", "etcd-server", "etcd-peer", "apiserver-etcd-client")


def write_files(root: Path) -> None:
    """Fill `root` like a control plane node's disk. kubeadm gets no network, and no other files."""
    if os.geteuid():
        missing("root")
    kubeadm = [need("unshare"), "--net", need("kubeadm")]
    version = subprocess.check_output([*kubeadm, "version", "--output=short"], text=True).strip()
    node = {
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": ADDRESS},
        "nodeRegistration": {"name": "node", "criSocket": "unix:///unused.sock"},
    }
    cluster = {"kind": "ClusterConfiguration", "kubernetesVersion": version}
    documents = [{"apiVersion": "kubeadm.k8s.io/v1beta4", **part} for part in (node, cluster)]
    root.mkdir(parents=True, exist_ok=True)
    (root / "kubeadm.yaml").write_text(yaml.safe_dump_all(documents))
    for phase in (*(("certs", name) for name in CERTIFICATES), ("etcd", "local")):
        words = ["init", "phase", *phase, "--config=/kubeadm.yaml", f"--rootfs={root}"]
        subprocess.run([*kubeadm, *words], check=True)


def container(root: Path) -> dict:
    return yaml.safe_load((root / MANIFEST).read_text())["spec"]["containers"][0]
