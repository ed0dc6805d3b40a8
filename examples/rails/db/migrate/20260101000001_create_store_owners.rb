class CreateStoreOwners < ActiveRecord::Migration[6.1]
  def change
    create_table :store_owners, id: :string do |t|
      t.string :installation, null: false
    end
  end
end
