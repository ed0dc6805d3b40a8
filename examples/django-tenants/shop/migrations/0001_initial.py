from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    dependencies = [("customers", "0001_initial")]

    operations = [
        migrations.CreateModel(
            name="Category",
            fields=[
                ("id", models.BigAutoField(primary_key=True)),
                ("title", models.TextField()),
            ],
        ),
        migrations.CreateModel(
            name="Product",
            fields=[
                ("id", models.BigAutoField(primary_key=True)),
                ("name", models.TextField()),
                ("category", models.ForeignKey("shop.Category", models.CASCADE)),
                ("currency", models.ForeignKey("customers.Currency", models.PROTECT)),
            ],
        ),
    ]
