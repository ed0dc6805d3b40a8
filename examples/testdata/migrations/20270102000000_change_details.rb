class ChangeDetails < ActiveRecord::Migration[6.1]
  def up
    change_column_default :products, :stock, 10
    change_column_default :products, :visible, false
    change_column_default :products, :created_at, nil
    change_column_default :categories, :name, "other"

    change_column_null :products, :notes, false, ""
    change_column_null :products, :stock, false
    change_column_null :variants, :name, true

    change_column :products, :sku, :string, limit: 100
    change_column :products, :price, :decimal, precision: 12, scale: 2
    change_column_comment :products, :name, "as the shop shows it"

    add_index :products, :sku, unique: true
    add_index :variants, [:product_id, :name]
    rename_index :products, :index_products_on_sku, :by_sku
    remove_index :variants, [:product_id, :name]

    rename_column :products, :updated_at, :changed_at
    remove_column :products, :created_at
  end
end
