"""Serves the repositories of its working folder on loopback until its input closes: by https to a token, with LFS, and by ssh to a key.

Prints both ports. Needs root and mounts of its own, for sshd.
"""

import base64, http.server, json, os, pathlib, socketserver, ssl, subprocess, sys, threading

HERE = pathlib.Path.cwd()
TOKEN = "Basic " + base64.b64encode(b"oauth2:" + (HERE / "token").read_bytes()).decode()


class Https(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        path, _, query = self.path.partition("?")
        given = self.headers.get("Authorization")
        if path.startswith("/objects/"):
            # Under another name, like a forge's bucket, which must not get the token.
            return self.answer(400) if given else self.answer(200, (HERE / "objects" / os.path.basename(path)).read_bytes())
        if given not in (TOKEN, "Bearer from-ssh"):
            return self.answer(401)
        if path.endswith(".git/info/lfs/objects/batch"):
            objects = json.loads(body)["objects"]
            for one in objects:
                one["actions"] = {"download": {"href": f"https://localhost:{https.server_port}/objects/{one['oid']}"}}
            return self.answer(200, json.dumps({"objects": objects}).encode(), "application/vnd.git-lfs+json")
        variables = dict(
            os.environ, GIT_PROJECT_ROOT=str(HERE), GIT_HTTP_EXPORT_ALL="1", PATH_INFO=path, QUERY_STRING=query,
            REQUEST_METHOD=self.command, CONTENT_TYPE=self.headers.get("Content-Type", ""),
        )
        output = subprocess.run(["git", "http-backend"], input=body, env=variables, stdout=subprocess.PIPE).stdout
        head, _, body = output.partition(b"\r\n\r\n")
        self.answer(200, body, dict(line.split(": ") for line in head.decode().splitlines())["Content-Type"])

    do_POST = do_GET

    def answer(self, status, body=b"", kind="text/plain"):
        self.send_response(status)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)


class Ssh(socketserver.BaseRequestHandler):
    def handle(self):
        subprocess.run(["/usr/sbin/sshd", "-i", "-E", HERE / "sshd.log", "-f", HERE / "sshd"], stdin=self.request, stdout=self.request)


subprocess.run(["sh", "-ec", """
    mount -t tmpfs tmpfs /run; mkdir -m 755 /run/sshd
    for name in host_key deploy_key; do ssh-keygen -q -t ed25519 -N '' -f $name; done
    new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
    $new -subj /CN=site -keyout ca.key -out ca.pem
    $new -subj /CN=host -keyout tls.key -out tls.pem -CA ca.pem -CAkey ca.key -addext subjectAltName=IP:127.0.0.1,DNS:localhost
"""], check=True)
tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("tls.pem", "tls.key")
https, ssh = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Https), socketserver.ThreadingTCPServer(("127.0.0.1", 0), Ssh)
https.socket = tls.wrap_socket(https.socket, server_side=True, do_handshake_on_connect=False)
lfs = json.dumps({"href": f"https://127.0.0.1:{https.server_port}/shop.git/info/lfs", "header": {"Authorization": "Bearer from-ssh"}})
(HERE / "command").write_text(f"""case $SSH_ORIGINAL_COMMAND in
    git-upload-pack*) exec git upload-pack {HERE}/shop;;
    git-lfs-authenticate*) echo '{lfs}';;
    *) exit 127;;
esac""")
(HERE / "sshd").write_text(f"""HostKey {HERE}/host_key
AuthorizedKeysFile {HERE}/deploy_key.pub
AuthenticationMethods publickey
DisableForwarding yes
StrictModes no
SetEnv HOME={HERE}
ForceCommand sh {HERE}/command
""")
for server in (https, ssh):
    threading.Thread(target=server.serve_forever, daemon=True).start()
print(https.server_port, ssh.server_address[1], flush=True)
sys.stdin.read()
