from django.db import models


class Category(models.Model):
    name = models.TextField()


class Product(models.Model):
    category = models.ForeignKey(Category, models.PROTECT)
    name = models.TextField()


class Variant(models.Model):
    product = models.ForeignKey(Product, models.CASCADE, related_name="variants")
    name = models.TextField()
