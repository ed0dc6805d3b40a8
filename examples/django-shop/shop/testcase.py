import os
import secrets
import socket
import subprocess

from django.conf import settings
from django.db import connection
from django.test import TransactionTestCase


class KafkasyncTestCase(TransactionTestCase):
    """Runs kafkasync on the test database. Unlike in a TestCase, writes are committed."""

    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.options = {"cwd": settings.BASE_DIR, "env": environment()}
        command = ["kafkasync", "run", "--ephemeral", "--log-level", "warn"]
        node = cls.enterClassContext(subprocess.Popen(command, **cls.options))
        cls.addClassCleanup(node.terminate)  # the context then waits until the slot is dropped

    def wait_for_store(self, name):
        command = ["kafkasync", "store", "wait", name, "--strict"]
        result = subprocess.run(command, capture_output=True, text=True, **self.options)
        self.assertEqual(result.returncode, 0, result.stderr)


def environment():
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    connection.ensure_connection()
    db = connection.connection.info
    return {
        **os.environ,
        "PGHOST": db.host,
        "PGPORT": str(db.port),
        "PGUSER": db.user,
        "PGPASSWORD": db.password or "",
        "PGDATABASE": db.dbname,
        "SEARCH_URL": settings.SEARCH_URL,
        "KAFKASYNC_LISTEN": f"127.0.0.1:{port}",
        "KAFKASYNC_TOKEN": secrets.token_hex(),
    }
