require "test_helper"

class SearchEntryTest < ActiveSupport::TestCase
  include Kafkasync

  def search(text)
    wait_for_store "search_entries"
    SearchEntry.matching(text).ids
  end

  test "words of three tables" do
    assert_equal [products(:teapot).id], search("red teapots for kitchens")
    categories(:kitchen).update!(name: "garden")
    assert_empty search("kitchen")
    assert_equal [products(:teapot).id], search("gardens")
  end

  test "deleted product" do
    assert_not_empty search("teapot")
    Variant.delete_all
    products(:teapot).destroy!
    assert_empty search("teapot")
  end
end
