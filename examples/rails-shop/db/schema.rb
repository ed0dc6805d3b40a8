ActiveRecord::Schema.define do
  create_table :categories, force: :cascade do |t|
    t.string :name, null: false
  end

  create_table :products, force: :cascade do |t|
    t.references :category, null: false, foreign_key: true
    t.string :name, null: false
  end

  create_table :variants, force: :cascade do |t|
    t.references :product, null: false, foreign_key: true
    t.string :name, null: false
  end
end
