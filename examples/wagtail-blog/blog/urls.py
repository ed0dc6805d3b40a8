from django.http import JsonResponse
from django.urls import path
from wagtail.models import Page

from .receiver import receive


def search(request):
    pages = Page.objects.live().search(request.GET.get("q", ""))[:20]
    return JsonResponse({"titles": [page.title for page in pages]})


urlpatterns = [path("search", search), path("kafkasync/pages", receive)]
