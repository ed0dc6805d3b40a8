class CreateProductDocuments < ActiveRecord::Migration[6.1]
  def change
    create_table :product_documents, id: :string do |t|
      t.json :document # NULL: it is deleted
      t.bigint :version, null: false
      t.datetime :updated_at, null: false
    end
  end
end
