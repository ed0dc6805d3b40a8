class AddDetails < ActiveRecord::Migration[6.1]
  def change
    change_table :products do |t|
      t.string :sku, limit: 20
      t.integer :stock, default: 0
      t.decimal :price, precision: 8, scale: 2, default: 1, null: false
      t.boolean :visible, default: true, null: false
      t.text :notes
      t.timestamps default: "2027-01-01"
    end
  end
end
