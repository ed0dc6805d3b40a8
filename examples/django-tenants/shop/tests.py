import itertools
import os
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.test import SimpleTestCase
from django_tenants.utils import schema_context

from customers.models import Currency, Customer
from shop.models import Category, Product
from shop.search import search, search_all_tenants


class TenantsTest(SimpleTestCase):
    databases = {"default"}

    def test_index_follows_the_tenants(self):
        self.currency = Currency.objects.create(code="EUR")
        self.sign_up("acme")
        self.start_kafkasync()
        self.assert_index_equals_database()

        with writes_to("acme"):
            self.sign_up("Birch-Co")
            self.sign_up("cedar")
        self.assert_index_equals_database()

        with writes_to("cedar"):
            Currency.objects.update(code="CHF")
            with schema_context("acme"):
                Category.objects.update(name="garden")
        self.assert_index_equals_database()

        # Between the two commands, the store's query fails for every tenant.
        with writes_to("acme"):
            call_command("migrate_schemas", "shop", "0001", tenant=True, verbosity=0)
            call_command("migrate_schemas", tenant=True, verbosity=0)
        self.assert_index_equals_database()

        with writes_to("acme"):
            Customer.objects.get(schema_name="cedar").delete()
        self.assert_index_equals_database()

        with writes_to("acme"):
            Customer.objects.get(schema_name="Birch-Co").delete()
            self.sign_up("Birch-Co", products=3)
        self.assert_index_equals_database()

        with schema_context("Birch-Co"):
            found = search({"match": {"name": "teapot"}})
        self.assertEqual([document["tenant"] for document in found], ["Birch-Co"] * 3)

    def sign_up(self, name, products=200):
        Customer(schema_name=name).save(verbosity=0)
        with schema_context(name):
            category = Category.objects.create(name=f"kitchen of {name}")
            Product.objects.bulk_create(
                Product(name=f"teapot of {name}", category=category, currency=self.currency)
                for _ in range(products)
            )

    def start_kafkasync(self):
        environment = {**os.environ, "PGDATABASE": connection.settings_dict["NAME"]}
        self.options = {"cwd": settings.BASE_DIR, "env": environment}

        command = ["kafkasync", "run", "--ephemeral", "--log-level", "warn"]
        node = self.enterContext(subprocess.Popen(command, **self.options))
        self.addCleanup(node.terminate)  # the context then waits until the slot is dropped

    def assert_index_equals_database(self):
        command = ["kafkasync", "store", "wait", "products", "--strict"]
        result = subprocess.run(command, capture_output=True, text=True, **self.options)
        self.assertEqual(result.returncode, 0, result.stderr)

        expected = []
        for name in list(Customer.objects.values_list("schema_name", flat=True)):
            with schema_context(name):
                products = Product.objects.select_related("category", "currency")
                expected += [document_of(name, product) for product in products]
        self.assertCountEqual(search_all_tenants({"match_all": {}}), expected)


def document_of(tenant, product):
    return {
        "tenant": tenant,
        "id": product.id,
        "name": product.name,
        "category": product.category.name,
        "currency": product.currency.code,
    }


@contextmanager
def writes_to(tenant):
    """Keeps changing a tenant's products, on another connection."""
    stop = threading.Event()

    def write():
        with schema_context(tenant):
            for n in itertools.count():
                Product.objects.filter(id=n % 200 + 1).update(name=f"edit {n} of {tenant}")
                if stop.wait(0.01):
                    break
        connection.close()

    with ThreadPoolExecutor() as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
        writer.result()
