ActiveRecord::Schema.define(version: 2026_12_01_000000) do
  create_table :categories, force: :cascade do |t|
    t.string :name, null: false
  end

  create_table :products, force: :cascade do |t|
    t.references :category, null: false, foreign_key: true
    t.string :name, null: false
  end

  create_table :search_entries, id: :bigint, default: nil, force: :cascade do |t|
    t.tsvector :words, index: { using: :gin }
  end

  create_table :variants, force: :cascade do |t|
    t.references :product, null: false, foreign_key: true
    t.string :name, null: false
  end
end
