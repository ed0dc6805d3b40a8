# A row of the store search_entries in kafkasync.yaml.
class SearchEntry < ActiveRecord::Base
  scope :matching, ->(text) { where("words @@ websearch_to_tsquery('english', ?)", text) }

  def readonly?
    true
  end
end
