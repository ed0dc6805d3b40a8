from .models import Category, Product
from .search import search
from .testcase import KafkasyncTestCase


class ShopTestCase(KafkasyncTestCase):
    def setUp(self):
        self.kitchen = Category.objects.create(name="kitchen")
        self.teapot = Product.objects.create(name="teapot", category=self.kitchen)
        self.teapot.variants.create(name="red")
        self.teapot.variants.create(name="blue")
        self.wait_for_store("products")
        # Django has truncated the tables, so the previous test's documents must be gone.
        self.assertEqual(search("kitchen garden"), ["teapot"])


class ProductTests(ShopTestCase):
    def test_insert(self):
        Product.objects.create(name="kettle", category=self.kitchen)
        self.wait_for_store("products")
        self.assertEqual(search("kitchen"), ["kettle", "teapot"])

    def test_bulk_update_without_signals(self):
        Product.objects.update(name="samovar")
        self.wait_for_store("products")
        self.assertEqual(search("samovar"), ["samovar"])
        self.assertEqual(search("teapot"), [])


class JoinedTableTests(ShopTestCase):
    def test_renamed_category(self):
        self.kitchen.name = "garden"
        self.kitchen.save()
        self.wait_for_store("products")
        self.assertEqual(search("garden"), ["teapot"])
        self.assertEqual(search("kitchen"), [])

    def test_deleted_variant(self):
        self.assertEqual(search("red"), ["teapot"])
        self.teapot.variants.get(name="red").delete()
        self.wait_for_store("products")
        self.assertEqual(search("red"), [])
        self.assertEqual(search("blue"), ["teapot"])
