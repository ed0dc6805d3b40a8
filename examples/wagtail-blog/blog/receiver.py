"""The receiver of the store "render". It saves Wagtail's own documents for the store "search"."""

import json

from django.conf import settings
from django.db import InterfaceError, OperationalError
from django.http import JsonResponse
from django.utils.crypto import constant_time_compare
from django.views.decorators.csrf import csrf_exempt
from django.views.decorators.http import require_POST
from wagtail.models import Page
from wagtail.search.backends import get_search_backend

from .models import SearchDocument, StoreOwner


@csrf_exempt
@require_POST
def receive(request):
    if not constant_time_compare(request.headers.get("Authorization"), f"Bearer {settings.STORE_TOKEN}"):
        return JsonResponse({}, status=401)
    body, rows = json.loads(request.body), SearchDocument.objects
    if installation := body.get("installation"):
        owner = claim(installation, body.get("replaces"))
        if owner != installation:
            return JsonResponse({"owner": owner}, status=409)

    if version := body.get("delete_older"):
        rows.filter(version__lt=version, doc__isnull=False).update(version=version, doc=None)

    writes, refused, backend = body.get("write", []), {}, get_search_backend()
    ids = [write["id"] for write in writes if write["document"]]
    pages = {str(page.pk): page for page in Page.objects.filter(pk__in=ids).specific()}
    for write in writes:
        pk, version = write["id"], write["version"]
        try:
            doc = render(backend, pages[pk]) if pk in pages else None
            rows.get_or_create(pk=pk)
            rows.filter(pk=pk, version__lte=version).update(version=version, doc=doc)
        except (InterfaceError, OperationalError):
            raise  # an outage: the store repeats the request
        except Exception as error:
            refused[pk] = repr(error)
    return JsonResponse({"refused": refused})


def claim(installation, replaces):
    """Returns the owner. The sender becomes it if there is none, or if it replaces the owner."""
    if replaces:
        StoreOwner.objects.filter(installation=replaces).update(installation=installation)
    owner, _ = StoreOwner.objects.get_or_create(pk=1, defaults={"installation": installation})
    return owner.installation


def render(backend, page):
    document = backend.mapping_class(type(page)).get_document(page)
    return json.loads(backend.es.transport.serializer.dumps(document))  # the client formats dates
