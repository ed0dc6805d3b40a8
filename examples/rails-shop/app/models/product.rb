require "net/http"

class Product < ActiveRecord::Base
  belongs_to :category
  has_many :variants

  # Returns the names of the products that match, in alphabetical order.
  def self.search(words)
    index = "#{connection_db_config.database}_products" # as in kafkasync.yaml
    url = URI("#{Rails.configuration.x.search_url}/#{index}/_search")
    query = { multi_match: { query: words, fields: %w[name category variants] } }
    response = Net::HTTP.post(url, { query: query }.to_json, "Content-Type" => "application/json")
    raise response.body unless response.is_a?(Net::HTTPOK)

    JSON.parse(response.body).dig("hits", "hits").map { |hit| hit.dig("_source", "name") }.sort
  end
end
