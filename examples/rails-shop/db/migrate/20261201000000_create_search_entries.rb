class CreateSearchEntries < ActiveRecord::Migration[6.1]
  def change
    # kafkasync writes this table. The id is the product's, but must not be a foreign key: an entry
    # is deleted only after its product.
    create_table :search_entries, id: :bigint, default: nil do |t|
      t.tsvector :words, index: { using: :gin }
    end
  end
end
