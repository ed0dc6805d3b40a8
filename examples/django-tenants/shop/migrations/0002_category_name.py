from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]

    operations = [
        migrations.RenameField("Category", "title", "name"),
        migrations.RunSQL("UPDATE shop_category SET name = upper(name)", migrations.RunSQL.noop),
    ]
