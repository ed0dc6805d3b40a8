require "open3"
require "socket"

# Runs kafkasync on the test database, from the first test that needs it until the process exits.
module Kafkasync
  extend ActiveSupport::Concern

  included do
    self.use_transactional_tests = false # kafkasync sees only committed writes
    setup { Kafkasync.start }
  end

  def wait_for_store(name)
    command = ["kafkasync", "store", "wait", name, "--strict"]
    output, status = Open3.capture2e(Kafkasync.environment, *command, chdir: Rails.root)
    assert status.success?, output
  end

  def self.start
    return if @node

    @node = spawn(environment, *%w[kafkasync run --ephemeral --log-level warn], chdir: Rails.root)
    at_exit do
      Process.kill("TERM", @node)
      Process.wait(@node) # until the slot is dropped
    end
  end

  def self.environment
    db = ActiveRecord::Base.connection.raw_connection
    @environment ||= {
      "PGHOST" => db.host, "PGPORT" => db.port.to_s, "PGDATABASE" => db.db,
      "PGUSER" => db.user, "PGPASSWORD" => db.pass,
      "SEARCH_URL" => Rails.configuration.x.search_url,
      "KAFKASYNC_LISTEN" => "127.0.0.1:#{TCPServer.open("127.0.0.1", 0) { |free| free.addr[1] }}",
      "KAFKASYNC_TOKEN" => SecureRandom.hex
    }
  end
end
