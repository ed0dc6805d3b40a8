require_relative "boot"

require "rails"
require "active_record/railtie"
require "rails/test_unit/railtie"

module Shop
  class Application < Rails::Application
    config.root = File.expand_path("..", __dir__)
    config.load_defaults 6.1
    config.eager_load = false
    config.x.search_url = ENV.fetch("SEARCH_URL", "http://127.0.0.1:9200")
  end
end
