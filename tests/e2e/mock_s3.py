"""An S3 store in memory, on loopback, that counts requests and misbehaves on demand."""

import base64
import contextlib
import hashlib
import http.server
import threading
import urllib.parse


class Request(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_):
        pass

    def answer(self):
        url, store = urllib.parse.urlsplit(self.path), self.server
        self.key, self.query = url.path.removeprefix(f"/{store.bucket}/"), dict(urllib.parse.parse_qsl(url.query))
        self.body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        store.requests.append((self.command, self.path, self.headers["Authorization"] or ""))
        status, headers, body = store.hook(self) or store.serve(self)
        with contextlib.suppress(OSError):
            self.send_response(status)
            for name, value in {"ETag": '"1"', "Content-Length": len(body), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body[:store.cuts_after] if "/snapshots/" in self.key else body)

    do_GET = do_PUT = do_DELETE = answer


class MockS3(http.server.ThreadingHTTPServer):
    """Wants checksums, as a bucket with Object Lock does. `hook` may answer a request with status, headers and body."""

    bucket = "bucket"
    takes_checksums = True
    request_queue_size = 64

    def __init__(self, world):
        super().__init__(("127.0.0.1", 0), Request)
        self.objects, self.requests, self.hook, self.cuts_after = {}, [], lambda _: None, None
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.variables = {
            "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_ENDPOINT_URL": self.url,
            "AWS_METADATA_ENDPOINT": f"{self.url}/instance",
        }
        threading.Thread(target=self.serve_forever, daemon=True).start()
        world.background(self)

    def close(self):
        self.shutdown()
        self.server_close()

    def serve(self, request):
        key, query, headers = request.key, request.query, request.headers
        if "list-type" in query:
            date = "<LastModified>2026-01-01T00:00:00Z</LastModified>"
            rows = "".join(
                f"<Contents><Key>{name}</Key><Size>{len(body)}</Size>{date}</Contents>"
                for name, body in sorted(self.objects.copy().items())
                if name.startswith(query["prefix"]) and name > query.get("start-after", "")
            )
            return 200, {}, f"<ListBucketResult>{rows}</ListBucketResult>".encode()
        if request.command == "DELETE":
            self.objects.pop(key, None)
            return 204, {}, b""
        if request.command == "PUT":
            checksum = base64.b64encode(hashlib.sha256(request.body).digest()).decode()
            if headers["x-amz-checksum-sha256"] != (checksum if self.takes_checksums else None):
                return 400, {}, b"<Error><Code>InvalidRequest</Code></Error>"
            if headers["If-None-Match"] and self.objects.setdefault(key, request.body) is not request.body:
                return 412, {}, b""
            self.objects[key] = request.body
            return 200, {}, b""
        if (body := self.objects.get(key)) is None:
            return 404, {}, b""
        if headers["Range"]:
            first = int(headers["Range"].removeprefix("bytes=").split("-")[0])
            return 206, {"Content-Range": f"bytes {first}-{len(body) - 1}/{len(body)}"}, body[first:]
        return 200, {}, body
