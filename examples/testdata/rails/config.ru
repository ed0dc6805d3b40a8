# A minimal Rails application that hosts the example's files. Users copy those files into their own application.
require "rails"
require "action_controller/railtie"
require "active_record/railtie"

class Shop < Rails::Application
  config.root = File.expand_path("../../rails", __dir__)
  config.load_defaults 6.1
  config.api_only = true
  config.eager_load = true
  config.cache_classes = true
  config.secret_key_base = "only for the test"
  config.logger = Logger.new($stdout)
  config.log_level = :warn
  config.cache_store = :null_store
end

Shop.initialize!
ActiveRecord::MigrationContext.new(Shop.root.join("db/migrate").to_s, ActiveRecord::SchemaMigration).migrate
run Shop
