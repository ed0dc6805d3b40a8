import json
from urllib.request import Request, urlopen

from django.conf import settings
from django.db import connection


def search(words):
    """Returns the names of the products that match, in alphabetical order."""
    index = f"{connection.settings_dict['NAME']}_products"  # as in kafkasync.yaml
    query = {"multi_match": {"query": words, "fields": ["name", "category", "variants"]}}
    request = Request(
        f"{settings.SEARCH_URL}/{index}/_search",
        json.dumps({"query": query}).encode(),
        {"Content-Type": "application/json"},
    )
    with urlopen(request) as response:
        return sorted(hit["_source"]["name"] for hit in json.load(response)["hits"]["hits"])
