# Consumes the topic with the rdkafka gem, the client that underlies Karafka and racecar.
#
# On an error, the program exits without committing its offsets. The batch is redelivered after a
# restart.
require "rdkafka"
require_relative "product_store"

ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
store = ProductStore.new(ENV.fetch("STORE"), ENV.fetch("GROUP"), table: ENV["TABLE"])
consumer = Rdkafka::Config.new(
  "bootstrap.servers" => ENV.fetch("KAFKA_BROKERS"),
  "group.id" => ENV.fetch("GROUP"),
  "auto.offset.reset" => "earliest",
  "enable.auto.commit" => false
).consumer
consumer.subscribe(ENV.fetch("TOPIC"))

ended = false
%w[TERM INT].each { |signal| trap(signal) { ended = true } }
until ended
  # Waits for the first message, and then takes those that are already available.
  batch = [consumer.poll(200)]
  batch << consumer.poll(0) while batch.last && batch.size < 1000
  batch.compact!
  next if batch.empty?

  store.apply(batch.map { |message| [message.headers, message.payload] })
  consumer.commit
end
consumer.close
