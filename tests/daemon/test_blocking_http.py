"""Requests to several members at once."""

import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer

from corum.daemon.blocking_http import ask_all
from support.servers import free_port
from support.waiting import WAIT_S

TIMEOUT_S = 3


def test_a_slow_caller_gets_every_answer_that_came_in_time():
    """A new member may spend half a minute on resolving a name from the first answer."""
    turn = threading.Semaphore()

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            turn.acquire(timeout=WAIT_S)
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with HTTPServer(("127.0.0.1", free_port()), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            url = f"http://127.0.0.1:{server.server_port}"
            answers = ask_all([url, url], "/members", TIMEOUT_S * 1_000, None, None)
            next(answers)
            turn.release()
            time.sleep(TIMEOUT_S + 1.5)
            assert [answer.status for _, answer in answers] == [200]
        finally:
            server.shutdown()
