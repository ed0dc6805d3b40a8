"""Takes an empty database through trial, switch and the way back, while searches run."""

import json
import os
import subprocess
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from urllib.request import urlopen

from django.conf import settings
from django.core.management import call_command
from django.core.servers.basehttp import ThreadedWSGIServer
from django.core.wsgi import get_wsgi_application
from django.test import override_settings
from django.test.testcases import QuietWSGIRequestHandler
from wagtail.models import Page
from wagtail.search.backends import get_search_backend

from . import edits

CONFIG = Path("takeover.yaml")


def kafkasync(*args, check=True):
    done = subprocess.run(["kafkasync", *args, "-c", CONFIG], capture_output=True, text=True)
    assert not check or done.returncode == 0, f"{args}: {done.stdout}{done.stderr}"
    return " ".join((done.stdout + done.stderr).split())


def wait():
    for store in ("render", "search"):
        kafkasync("store", "wait", store, "--strict", "--timeout", "2m")


class Takeover(unittest.TestCase):
    maxDiff = None

    def setUp(self):
        call_command("migrate", verbosity=0)
        edits.seed()
        call_command("update_index", verbosity=0)
        self.backend = get_search_backend()
        self.es, self.alias = self.backend.es, self.backend.get_index_for_model(Page).name

        site = ThreadedWSGIServer(("127.0.0.1", 0), QuietWSGIRequestHandler)
        site.set_app(get_wsgi_application())
        threading.Thread(target=site.serve_forever, daemon=True).start()
        self.addCleanup(site.shutdown)
        os.environ["SITE_ADDRESS"] = f"127.0.0.1:{site.server_port}"

    def test_takeover(self):
        original = self.holder()
        with self.searching():
            self.try_beside(original)
            self.switch()
        for name, edit in edits.EDITS.items():
            with self.subTest(name):
                edit()
                self.assert_equals_update_index(self.alias)
        kafkasync("store", "verify", "search")
        self.go_back_and_forth(original)

        call_command("update_index", verbosity=0)  # deletes the store's index
        with self.searching():
            self.adopt_when("which kafkasync did not create")
            edits.publish(edits.post(0), "again")
            self.assert_equals_update_index(self.alias)

    def try_beside(self, original):
        Path("pages.json").write_text(json.dumps(self.es.indices.get(index=self.alias)))
        CONFIG.write_text(Path("kafkasync.yaml").read_text().replace('_wagtailcore_page"', '_trial"'))
        node = subprocess.Popen(["kafkasync", "run", "-c", CONFIG])
        self.addCleanup(node.wait)
        self.addCleanup(node.terminate)
        self.assert_equals_update_index(self.backend.index_prefix + "trial")
        self.await_output("during a trial", "status")
        self.assertEqual(self.holder(), original)
        self.backend.add(edits.post(0))  # the application can still write

    def switch(self):
        CONFIG.write_text(Path("kafkasync.yaml").read_text())
        kafkasync("reload")
        self.adopt_when("which kafkasync did not create")

    def go_back_and_forth(self, original):
        ours = self.holder()
        moves = {"remove": ours, "add": original}
        self.es.indices.update_aliases(body={"actions": [{do: {"index": i, "alias": self.alias}} for do, i in moves.items()]})
        with self.searching():
            self.adopt_when(f"points to the index {original}")
        self.assertEqual(self.holder(), ours)

    def adopt_when(self, reason):
        self.await_output(reason, "store", "wait", "search")
        kafkasync("store", "adopt", "search", "--yes")
        wait()
        self.assertRegex(self.holder(), rf"^{self.alias}_\d{{8}}-\d{{6}}$")

    def await_output(self, text, *command):
        deadline = time.monotonic() + 60
        while text not in (output := kafkasync(*command, check=False)):
            self.assertLess(time.monotonic(), deadline, f"got {output}, want {text}")
            time.sleep(0.5)

    def holder(self):
        (index,) = self.es.indices.get_alias(name=self.alias)
        return index

    def assert_equals_update_index(self, index):
        wait()
        got = self.documents(index)
        backends = settings.WAGTAILSEARCH_BACKENDS
        expected = backends["default"] | {"INDEX_PREFIX": "expected_" + self.backend.index_prefix}
        with override_settings(WAGTAILSEARCH_BACKENDS=backends | {"expected": expected}):
            call_command("update_index", backend_name="expected", verbosity=0)
        self.assertEqual(len(got), Page.objects.count())
        self.assertEqual(got, self.documents("expected_" + self.alias))

    def documents(self, index):
        found = {hit["_id"]: hit["_source"] for hit in self.es.search(index=index, size=100)["hits"]["hits"]}
        for document in found.values():
            document.pop("kafkasync", None)
            document.get("blog_post__tags", []).sort(key=str)  # Wagtail does not order tags
        return found

    @contextmanager
    def searching(self):
        """Every search must find the sections, each once."""
        stop, want = threading.Event(), sorted(page.title for page in edits.Section.objects.all())

        def search():
            while True:
                with urlopen(f"http://{os.environ['SITE_ADDRESS']}/search?q=section") as response:
                    self.assertEqual(sorted(json.load(response)["titles"]), want)
                if stop.wait(0.05):
                    return

        with ThreadPoolExecutor() as pool:
            searches = pool.submit(search)
            try:
                yield
            finally:
                stop.set()
            searches.result()
