from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]

    operations = [
        migrations.AddField("product", "sku", models.CharField(max_length=20, null=True)),
        migrations.AddField("product", "stock", models.IntegerField(default=0, null=True)),
        migrations.AddField("product", "price", models.DecimalField(max_digits=8, decimal_places=2, default=1)),
        migrations.AddField("product", "visible", models.BooleanField(db_default=True)),
        migrations.AddField("product", "notes", models.TextField(null=True)),
        migrations.AddField("product", "created", models.DateTimeField(null=True)),
    ]
