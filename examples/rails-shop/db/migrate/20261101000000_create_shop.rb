class CreateShop < ActiveRecord::Migration[6.1]
  def change
    create_table :categories do |t|
      t.string :name, null: false
    end

    create_table :products do |t|
      t.references :category, null: false, foreign_key: true
      t.string :name, null: false
    end

    create_table :variants do |t|
      t.references :product, null: false, foreign_key: true
      t.string :name, null: false
    end
  end
end
