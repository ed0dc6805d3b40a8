import json
from urllib.request import Request, urlopen

from django.conf import settings
from django.db import connection


def search(query):
    """Searches the current tenant's products. Only this filter keeps out those of the others."""
    own = {"term": {"tenant": connection.schema_name}}
    return search_all_tenants({"bool": {"must": query, "filter": own}})


def search_all_tenants(query):
    url = f"{settings.SEARCH_URL}/{connection.settings_dict['NAME']}_products/_search"
    body = {"query": query, "size": 1000, "_source": {"excludes": ["kafkasync"]}}
    request = Request(url, json.dumps(body).encode(), {"Content-Type": "application/json"})
    with urlopen(request) as response:
        return [hit["_source"] for hit in json.load(response)["hits"]["hits"]]
