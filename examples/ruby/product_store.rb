# Syncs the Product model to the table "products" in a SQLite file. This class replaces the block of
# a KafkaSync::Consumer. It works with any Kafka client; see consumer.rb for an example.
require "active_record"
require "json"
require "sqlite3"

class Product < ActiveRecord::Base
end

class ProductStore
  Message = Struct.new(:op, :id, :version, :sweep)

  # consumer is the name of the consumer group. table, such as "shop.products", is needed if the
  # topic has several tables, or if the model's table is not in the schema public.
  def initialize(path, consumer, table: nil)
    @consumer = consumer
    @table = table
    @db = SQLite3::Database.new(path)
    @db.busy_timeout = 5000 # milliseconds, while another process reads or writes
    @db.execute("CREATE TABLE IF NOT EXISTS products (id INTEGER PRIMARY KEY, row TEXT, version INTEGER NOT NULL)")
    @db.execute("CREATE INDEX IF NOT EXISTS versions ON products (version)")
  end

  # Handles a batch of [headers, value] pairs.
  def apply(batch)
    messages = batch.filter_map { |headers, value| read(headers, value) }
    truncates, changes = messages.partition { |m| m.op == "t" }
    reload(changes)
    # Truncate last: a row loaded for an older message may predate the truncate.
    truncates.each do |m|
      @db.execute("UPDATE products SET row = NULL, version = ? WHERE version < ?", [m.version, m.version])
    end
  end

  private

  def reload(changes)
    # Keep only the highest version of each row.
    newest = changes.group_by(&:id).transform_values { |same| same.max_by(&:version) }
    rows = find(newest.keys)
    # Postgres streams a commit to replication clients just before other sessions can see it.
    early = newest.keys.reject { |id| rows.key?(id) || newest[id].op == "d" }
    if early.any?
      sleep 0.1
      rows.merge!(find(early))
    end
    write(newest.transform_values(&:version), rows)
    changes.each { |m| sweep(2 * m.sweep.to_i) if m.sweep }
  rescue ActiveRecord::StatementInvalid
    raise if Product.connection_pool.with_connection { |c| c.data_source_exists?(Product.table_name) }

    # Messages outlive a dropped table. Delete nothing: its truncate follows, unless it is restored.
    warn "passing the messages of #{Product.table_name}, which does not exist"
  end

  # Returns nil for a tombstone, which follows its delete, and for another table or consumer.
  def read(headers, value)
    return if value.nil? || !our_table?(headers["table"]) || headers.fetch("for", @consumer) != @consumer

    # A delay message repairs a load that came too early, so its version is higher.
    version = 2 * headers["seq"].to_i + (headers.key?("delayed") ? 1 : 0)
    id = JSON.parse(value)["id"]&.to_i # a string with `bigint: string`, and nil in a truncate
    Message.new(headers["op"], id, version, headers["sweep"])
  end

  # Other tables are skipped only if ours was named. Otherwise a wrong name would skip every message
  # in silence.
  def our_table?(table)
    return table == @table if @table
    return true if table == "public.#{Product.table_name}"

    raise "the topic has a message of #{table}: name the table that this program copies"
  end

  # Loads the current rows from the primary. A message only says that a row has changed.
  def find(ids)
    # Karafka runs consumers with the Rails query cache, which would answer the retry with the first
    # result.
    Product.uncached do
      Product.where(id: ids).to_h { |p| [p.id, { name: p.name, price: format("%.2f", p.price) }.to_json] }
    end
  end

  # Stores rows and deletions, unless a newer version is stored.
  def write(versions, rows)
    @db.transaction do
      versions.each do |id, version|
        @db.execute(<<~SQL, [id, rows[id], version]) # a deleted row keeps its version
          INSERT INTO products VALUES (?, ?, ?) ON CONFLICT (id) DO UPDATE
          SET row = excluded.row, version = excluded.version WHERE version <= excluded.version
        SQL
      end
    end
  rescue SQLite3::Exception
    @db.rollback if @db.transaction_active? # a commit that fails leaves it open, and the next try could not begin
    raise
  end

  # Reloads the rows stored before a finished backfill, which may have been deleted without a
  # message. They get the version of the backfill's start, so that later messages still replace
  # them.
  def sweep(before)
    loop do
      stale = @db.execute("SELECT id FROM products WHERE version < ? LIMIT 1000", [before]).flatten
      return if stale.empty?

      write(stale.to_h { |id| [id, before] }, find(stale))
    end
  end
end
