from django.db import models
from django_tenants.models import DomainMixin, TenantMixin


class Customer(TenantMixin):
    auto_drop_schema = True


class Domain(DomainMixin):
    pass


class Currency(models.Model):
    code = models.CharField(max_length=3)
