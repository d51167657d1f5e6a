"""Restart the outdated pods of a StatefulSet: restart_members.py NAME SERVICE-ACCOUNT-FOLDER.

The chart runs this after each upgrade. Kubernetes' own rolling update would stop a member while
another one is missing. An eviction obeys the disruption budget, so it waits until all are ready.
"""

import http.client
import json
import os
import ssl
import sys
import time
from pathlib import Path
from typing import Any

POLL_S = 2


class Members:
    """The StatefulSet `name` and its pods, as the API server shows them."""

    def __init__(self, name: str, account: Path) -> None:
        self._name, self._account = name, account
        namespace = (account / "namespace").read_text().strip()
        self._pods = f"/api/v1/namespaces/{namespace}/pods"
        self._stateful_set = f"/apis/apps/v1/namespaces/{namespace}/statefulsets/{name}"
        self._tls = ssl.create_default_context(cafile=account / "ca.crt")
        self._tls.verify_flags &= ~ssl.VERIFY_X509_STRICT  # older clusters' certificates fail it
        self._unready_at_start: list[str] | None = None
        self._evicted = ""

    def restart_next(self) -> str | None:
        """Restart at most one pod and describe the state. Return None when all are current."""
        stateful_set = self._call("GET", self._stateful_set)
        if stateful_set["spec"]["updateStrategy"]["type"] != "OnDelete":
            strategy = {"type": "OnDelete", "rollingUpdate": None}
            self._call("PATCH", self._stateful_set, {"spec": {"updateStrategy": strategy}})
            return "turning off the rolling update of an earlier chart"
        status = stateful_set["status"]
        if status.get("observedGeneration", 0) < stateful_set["metadata"]["generation"]:
            return "waiting for the StatefulSet controller"
        names = [f"{self._name}-{number}" for number in range(stateful_set["spec"]["replicas"])]
        pods = {name: self._call("GET", f"{self._pods}/{name}") for name in reversed(names)}
        unready = [name for name, pod in pods.items() if not _is_ready(pod)]
        outdated = [
            name for name, pod in pods.items() if _is_outdated(pod, status["updateRevision"])
        ]
        if not outdated and self._evicted not in unready:
            return None
        if self._unready_at_start is None:
            self._unready_at_start = unready
        for name in outdated:
            # The upgrade may be what repairs it. But pods that fail together during the upgrade
            # may only lack a quorum, and must keep the version that works.
            if name in unready and (name in self._unready_at_start or len(unready) == 1):
                self._call("DELETE", f"{self._pods}/{name}", _only(pods[name]))
                return f"restarting {name}, which is not ready"
        if unready:
            return f"waiting until {', '.join(unready)} is ready; see `kubectl describe pod`"
        name = self._evicted = outdated[0]
        eviction = {"metadata": {"name": name}, "deleteOptions": _only(pods[name])}
        eviction |= {"apiVersion": "policy/v1", "kind": "Eviction"}
        self._call("POST", f"{self._pods}/{name}/eviction", eviction)
        return f"restarting {name}"

    def _call(self, verb: str, path: str, body: object = None) -> Any:
        """Return the response's JSON, or None if the object does not exist."""
        token = (self._account / "token").read_text().strip()  # the kubelet renews the file
        kind = "application/merge-patch+json" if verb == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {token}", "Content-Type": kind}
        host, port = os.environ["KUBERNETES_SERVICE_HOST"], os.environ["KUBERNETES_SERVICE_PORT"]
        connection = http.client.HTTPSConnection(host, int(port), timeout=30, context=self._tls)
        try:
            connection.request(verb, path, json.dumps(body) if body else None, headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status == 401:  # the Job fails after a few of these exits, and is deleted
            sys.exit("the service account is refused: has the chart been uninstalled?")
        if response.status == 404:
            return None
        if response.status >= 300:
            raise http.client.HTTPException(f"{verb} {path}: {text}")
        return json.loads(text)


def _is_ready(pod: Any) -> bool:
    if not pod or "deletionTimestamp" in pod["metadata"]:
        return False
    conditions = pod["status"].get("conditions", ())
    return any(one["type"] == "Ready" and one["status"] == "True" for one in conditions)


def _is_outdated(pod: Any, revision: str) -> bool:
    if not pod or "deletionTimestamp" in pod["metadata"]:
        return False  # its successor will be current
    return pod["metadata"]["labels"]["controller-revision-hash"] != revision


def _only(pod: Any) -> dict[str, Any]:
    """Return options that delete this pod, but not a successor with the same name."""
    return {"preconditions": {"uid": pod["metadata"]["uid"]}}


def main() -> None:
    members, reported = Members(sys.argv[1], Path(sys.argv[2])), ""
    while True:
        try:
            state = members.restart_next()
        except (OSError, http.client.HTTPException) as error:
            state = f"trying again: {error}"
        if state is None:
            return
        if state != reported:
            print(reported := state, flush=True)
        time.sleep(POLL_S)


if __name__ == "__main__":
    main()
