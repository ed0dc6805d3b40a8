from django.db import models
from modelcluster.contrib.taggit import ClusterTaggableManager
from modelcluster.fields import ParentalKey
from taggit.models import TaggedItemBase
from wagtail import blocks
from wagtail.fields import StreamField
from wagtail.models import Page
from wagtail.search import index


class Author(models.Model):
    name = models.CharField(max_length=100)


class Section(Page):
    intro = models.TextField(blank=True)

    search_fields = Page.search_fields + [index.SearchField("intro")]


class PostTag(TaggedItemBase):
    content_object = ParentalKey("Post", related_name="tagged_items")


class Post(Page):
    author = models.ForeignKey(Author, null=True, blank=True, on_delete=models.SET_NULL)
    body = StreamField([("heading", blocks.CharBlock()), ("text", blocks.RichTextBlock())])
    tags = ClusterTaggableManager(through=PostTag, blank=True)

    search_fields = Page.search_fields + [
        index.SearchField("body"),
        index.RelatedFields("author", [index.SearchField("name")]),
        index.RelatedFields("tags", [index.SearchField("name")]),
    ]


class SearchDocument(models.Model):
    """A page's document. A deleted page keeps its row, so that a late write cannot restore it."""

    id = models.IntegerField(primary_key=True)
    version = models.BigIntegerField(default=0)
    doc = models.JSONField(null=True)


class StoreOwner(models.Model):
    """The one kafkasync installation that may write the documents."""

    id = models.IntegerField(primary_key=True)
    installation = models.TextField()
