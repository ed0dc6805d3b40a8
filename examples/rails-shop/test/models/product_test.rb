require "test_helper"

class ProductTest < ActiveSupport::TestCase
  include Kafkasync

  setup do
    wait_for_store "products"
    # Rails has deleted all rows and reloaded the fixtures, which must undo the previous test.
    assert_equal ["teapot"], Product.search("kitchen")
    assert_equal ["teapot"], Product.search("red")
  end

  test "insert" do
    categories(:kitchen).products.create!(name: "kettle")
    wait_for_store "products"
    assert_equal ["kettle", "teapot"], Product.search("kitchen")
  end

  test "bulk update without callbacks" do
    Product.update_all(name: "samovar")
    wait_for_store "products"
    assert_equal ["samovar"], Product.search("samovar")
    assert_empty Product.search("teapot")
  end

  test "renamed category" do
    categories(:kitchen).update!(name: "garden")
    wait_for_store "products"
    assert_equal ["teapot"], Product.search("garden")
    assert_empty Product.search("kitchen")
  end

  test "deleted variant" do
    variants(:red).destroy!
    wait_for_store "products"
    assert_empty Product.search("red")
    assert_equal ["teapot"], Product.search("blue")
  end
end
