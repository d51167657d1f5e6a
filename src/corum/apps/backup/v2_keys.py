"""Reads and writes v2 keys, which etcd's snapshots do not contain."""

from __future__ import annotations

import shutil
from base64 import b64encode
from typing import IO, Final
from urllib.error import HTTPError
from urllib.parse import quote, urlencode
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from corum.apps.credentials import ssl_context
from corum.client.options import Options, target
from corum.common.values import JsonObject

_TIMEOUT_S: Final = 60


class V2Keys:
    """The v2 API of the first endpoint. Methods raise OSError and HTTPException."""

    def __init__(self, options: Options) -> None:
        tls = options.tls
        context = ssl_context(tls) if tls else None
        self._url = target(options.endpoints[0], tls=tls is not None) + "/v2/keys"
        self._opener = build_opener(ProxyHandler({}), HTTPSHandler(context=context))
        if options.user:
            secret = b64encode(f"{options.user}:{options.password}".encode()).decode()
            self._opener.addheaders.append(("Authorization", f"Basic {secret}"))

    def download(self, file: IO[bytes]) -> bool:
        """Write the JSON tree of all keys into `file`, and return whether there are any."""
        try:
            with self._opener.open(f"{self._url}/?recursive=true", timeout=_TIMEOUT_S) as answer:
                beginning = answer.read(256)
                file.write(beginning)
                shutil.copyfileobj(answer, file)
                if answer.length:
                    raise ConnectionError("the list of v2 keys was cut off")
        except HTTPError as error:
            error.close()
            if error.code == 404:  # the v2 API is off
                return False
            raise
        return b'"nodes"' in beginning

    def create(self, node: JsonObject) -> bool:
        """Create the key or directory of a node, and return False if it exists."""
        form = {"dir": "true"} if node.get("dir") else {"value": node.get("value", "")}
        if "ttl" in node:
            form["ttl"] = str(max(node["ttl"], 1))
        url = f"{self._url}{quote(node['key'])}?prevExist=false"
        request = Request(url, urlencode(form).encode(), method="PUT")
        try:
            self._opener.open(request, timeout=_TIMEOUT_S).close()
        except HTTPError as error:
            error.close()
            if error.code == 412:
                return False
            raise
        return True
