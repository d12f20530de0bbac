"""An HTTP client for the tests of the endpoint and the console."""

import base64
import http.client
import json
import subprocess
from types import SimpleNamespace

from harness import PATIENCE, free_port, redoubt_binary, wait_until


def request(port, path, method="GET", login=None, headers=None, body=None, tls=None, host="127.0.0.1"):
    headers = dict(headers or {})
    if login is not None:
        headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
    if tls:
        connection = http.client.HTTPSConnection(host, port, timeout=3 * PATIENCE, context=tls)
    else:
        connection = http.client.HTTPConnection(host, port, timeout=3 * PATIENCE)
    try:
        connection.request(method, path, body, headers)
        response = connection.getresponse()
        return SimpleNamespace(status=response.status, text=response.read().decode(), headers=response.headers)
    finally:
        connection.close()


def with_http(world):
    """Gives every process that this world starts from now on an endpoint, at its `http` attribute."""
    add = world._add

    def add_with_port(node):
        if node.kind == "redoubt":
            node.http = free_port()
            node.args += ["--http-port", str(node.http)]
        return add(node)

    world._add = add_with_port
    return world


def scrape(node, **options):
    """Maps each sample's name and labels to its value."""
    response = request(node.http, "/metrics", **options)
    assert response.status == 200, response.text
    samples = (line.rsplit(" ", 1) for line in response.text.splitlines() if not line.startswith("#"))
    return {name: float(value) for name, value in samples}


def value(samples, name, *labels):
    """The first sample of this name with these `label="value"` texts, or None."""
    matches = (key for key in samples if key.partition("{")[0] == name and all(label in key for label in labels))
    return samples.get(next(matches, None))


def probe(node, path):
    """`ok`, or the reason why the probe fails."""
    response = request(node.http, path)
    assert response.status == (200 if response.text == "ok\n" else 503)
    return response.text.strip()


def wait_probe(node, path, expected):
    wait_until(lambda: probe(node, path) == expected, f"{path} of {node.name} says {expected}")


class Api:
    """A session of the console's JSON API."""

    def __init__(self, port, **options):
        self.port, self.options, self.headers = port, options, {"Content-Type": "application/json"}

    def get(self, path):
        return request(self.port, f"/api/{path}", headers=self.headers, **self.options)

    def post(self, path, **body):
        return request(self.port, f"/api/{path}", "POST", headers=self.headers, body=json.dumps(body), **self.options)

    def login(self, **credentials):
        response = self.post("login", **credentials)
        assert response.status == 200, response.text
        session = Api(self.port, **self.options)
        session.headers["Redoubt-Session"] = json.loads(response.text)["token"]
        return session

    def wait(self, path, check=bool):
        """Waits until the reply passes the check, and returns it."""
        def reply():
            response = self.get(path)
            if response.status != 200 or not check(json.loads(response.text)):
                raise OSError(response.text[:3000])
            return json.loads(response.text)
        return wait_until(reply, f"/api/{path} passes the check", 2 * PATIENCE, 0.2)


class Console(Api):
    """A `redoubt console` process with its anonymous session."""

    def __init__(self, world, *arguments, **options):
        super().__init__(free_port(), **options)
        command = [redoubt_binary(), "console", *arguments, "--port", str(self.port)]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        world.background(self)
        self.url = self.process.stdout.readline().removeprefix("Console: ").strip()
        assert self.url

    def close(self):
        self.process.kill()
        self.process.communicate()
