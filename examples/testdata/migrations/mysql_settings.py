import os

import pymysql

from .settings import *

pymysql.install_as_MySQLdb()

DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.mysql",
        "HOST": os.environ["MYSQL_HOST"],
        "PORT": os.environ["MYSQL_TCP_PORT"],
        "NAME": os.environ["MYSQL_DATABASE"],
        "USER": "root",
    }
}
