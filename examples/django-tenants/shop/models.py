from django.db import models


class Category(models.Model):
    name = models.TextField()


class Product(models.Model):
    name = models.TextField()
    category = models.ForeignKey(Category, models.CASCADE)
    currency = models.ForeignKey("customers.Currency", models.PROTECT)
