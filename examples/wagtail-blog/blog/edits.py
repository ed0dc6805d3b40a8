"""Sample pages, and the ways in which editors and scripts change them."""

from django.db import connection, transaction
from taggit.models import Tag
from wagtail.models import Page

from .models import Author, Post, PostTag, Section


def seed():
    authors = [Author.objects.create(name=f"Author {n}") for n in range(3)]
    for s in range(4):
        parent = Page.objects.get(depth=2).add_child(instance=Section(title=f"Section {s}", intro="Drinks"))
        for n in range(3 * s, 3 * s + 3):
            body = [("heading", "Brewing"), ("text", f"<p>Tea &amp; <b>milk</b>, part {n}</p>")]
            page = Post(title=f"Post {n}", author=authors[n % 3], body=body)
            page.tags.add("drinks", f"tag{n % 2}")
            parent.add_child(instance=page)


def post(n):
    return Post.objects.get(slug=f"post-{n}")


def section(n):
    return Section.objects.get(slug=f"section-{n}")


def edited(instance, **fields):
    for name, value in fields.items():
        setattr(instance, name, value)
    return instance


def publish(page, *tags):
    page.tags.add(*tags)
    page.save_revision().publish()


@transaction.atomic
def delete_and_roll_back():
    post(0).delete()
    transaction.set_rollback(True)


def link_tags():
    tag = Tag.objects.create(name="bulk")
    PostTag.objects.bulk_create(PostTag(tag=tag, content_object=page) for page in Post.objects.all())


EDITS = {
    "publish a title": lambda: publish(edited(post(0), title="Oolong")),
    "save a draft": lambda: edited(post(1), title="Draft").save_revision(),
    "unpublish": lambda: post(2).unpublish(),
    "change a slug": lambda: publish(edited(post(3), slug="renamed")),
    "change an unindexed field": lambda: edited(post(4), search_description="About").save(),
    "delete a page": lambda: post(5).delete(),
    "delete a subtree": lambda: section(3).delete(),
    "publish a new tag": lambda: publish(post(6), "green"),
    "publish a new tag in a transaction": transaction.atomic(lambda: publish(post(7), "black")),
    "move a subtree": lambda: section(2).move(section(1), "last-child"),
    "reorder sections": lambda: section(1).move(section(0), "left"),
    "rename a tag": lambda: edited(Tag.objects.get(name="tag0"), name="even").save(),
    "rename an author": lambda: edited(Author.objects.get(name="Author 0"), name="Editor").save(),
    "delete an author": lambda: Author.objects.get(name="Author 1").delete(),
    "QuerySet.update": lambda: Section.objects.update(intro="Hot drinks"),
    "bulk_create of tag links": link_tags,
    "raw SQL": lambda: connection.cursor().execute("UPDATE wagtailcore_page SET title = 'Raw' WHERE slug = 'post-8'"),
    "a delete that is rolled back": delete_and_roll_back,
}
