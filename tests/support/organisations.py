"""An organisation's root authority and its intermediates, made with openssl as people do."""

import subprocess
from ipaddress import ip_network
from pathlib import Path


def intermediate(folder: Path, name: str, network: str = "") -> tuple[Path, Path]:
    """Return the chain and the RSA key of an authority below root.crt, limited to a network."""

    def make(name: str, *flags: str) -> None:
        files = ("-keyout", f"{name}.key", "-out", f"{name}.crt")
        words = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "900"]
        words += ["-subj", f"/CN={name}", *files, *flags]
        subprocess.run(words, cwd=folder, check=True, capture_output=True)

    if not (folder / "root.crt").exists():
        make("root")
    extensions = ["-addext", "basicConstraints=critical,CA:TRUE,pathlen:0"]
    if network:
        allowed = ip_network(network).with_netmask
        extensions += ["-addext", f"nameConstraints=critical,permitted;IP:{allowed}"]
    make(name, "-CA", "root.crt", "-CAkey", "root.key", *extensions)
    chain = folder / f"{name}.crt"
    chain.write_text(chain.read_text() + (folder / "root.crt").read_text())
    return chain, folder / f"{name}.key"
