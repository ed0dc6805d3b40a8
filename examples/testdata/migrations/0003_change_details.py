from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0002_add_details")]

    operations = [
        # Defaults
        migrations.AlterField("product", "visible", models.BooleanField(db_default=False)),
        # Nullability
        migrations.AlterField("product", "stock", models.IntegerField(default=10)),
        migrations.AlterField("variant", "name", models.TextField(null=True)),
        # Lengths
        migrations.AlterField("product", "sku", models.CharField(max_length=100, null=True)),
        migrations.AlterField("product", "price", models.DecimalField(max_digits=12, decimal_places=2, default=1)),
        # Indexes and constraints
        migrations.AddIndex("product", models.Index(fields=["stock"], name="by_stock")),
        migrations.AddConstraint("product", models.UniqueConstraint(fields=["sku"], name="one_sku")),
        migrations.AddConstraint("product", models.CheckConstraint(condition=models.Q(stock__gte=0), name="no_debt")),
        migrations.RemoveIndex("product", "by_stock"),
        # Names
        migrations.AlterField("category", "name", models.TextField(db_comment="as the shop shows it")),
        migrations.RenameField("product", "notes", "remarks"),
        migrations.RemoveField("product", "created"),
    ]
