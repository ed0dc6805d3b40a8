# A stand-in for the part of the rdkafka gem that the example calls, for machines without access to RubyGems. Debian packages
# the C library, librdkafka, but not the gem. Names, arguments and results match the gem's.
require "ffi"

module Rdkafka
  class RdkafkaError < StandardError; end

  module Bindings
    extend FFI::Library
    ffi_lib "librdkafka.so.1"

    class Message < FFI::Struct
      layout :err, :int, :topic, :pointer, :partition, :int32, :payload, :pointer, :len, :size_t,
             :key, :pointer, :key_len, :size_t, :offset, :int64, :private, :pointer
    end

    attach_function :rd_kafka_conf_new, [], :pointer
    attach_function :rd_kafka_conf_set, %i[pointer string string pointer size_t], :int
    attach_function :rd_kafka_new, %i[int pointer pointer size_t], :pointer
    attach_function :rd_kafka_poll_set_consumer, [:pointer], :int
    attach_function :rd_kafka_topic_partition_list_new, [:int], :pointer
    attach_function :rd_kafka_topic_partition_list_add, %i[pointer string int32], :pointer
    attach_function :rd_kafka_topic_partition_list_destroy, [:pointer], :void
    attach_function :rd_kafka_subscribe, %i[pointer pointer], :int
    attach_function :rd_kafka_consumer_poll, %i[pointer int], :pointer, blocking: true
    attach_function :rd_kafka_message_headers, %i[pointer pointer], :int
    attach_function :rd_kafka_header_get_all, %i[pointer size_t pointer pointer pointer], :int
    attach_function :rd_kafka_message_destroy, [:pointer], :void
    attach_function :rd_kafka_commit, %i[pointer pointer int], :int, blocking: true
    attach_function :rd_kafka_consumer_close, [:pointer], :int, blocking: true
    attach_function :rd_kafka_destroy, [:pointer], :void, blocking: true
    attach_function :rd_kafka_err2str, [:int], :string

    def self.check(code)
      raise RdkafkaError, rd_kafka_err2str(code) unless code.zero?
    end
  end

  class Config
    def initialize(settings)
      @settings = settings
    end

    def consumer
      reason = FFI::MemoryPointer.new(:char, 512)
      conf = Bindings.rd_kafka_conf_new
      @settings.each do |name, value|
        refused = Bindings.rd_kafka_conf_set(conf, name, value.to_s, reason, reason.size)
        raise ArgumentError, reason.read_string unless refused.zero?
      end
      handle = Bindings.rd_kafka_new(1, conf, reason, reason.size) # 1: a consumer
      raise RdkafkaError, reason.read_string if handle.null?

      Bindings.check(Bindings.rd_kafka_poll_set_consumer(handle))
      Consumer.new(handle)
    end
  end

  class Consumer
    Message = Struct.new(:headers, :payload)

    def initialize(handle)
      @handle = handle
    end

    def subscribe(topic)
      topics = Bindings.rd_kafka_topic_partition_list_new(1)
      Bindings.rd_kafka_topic_partition_list_add(topics, topic, -1)
      Bindings.check(Bindings.rd_kafka_subscribe(@handle, topics))
    ensure
      Bindings.rd_kafka_topic_partition_list_destroy(topics)
    end

    def poll(timeout_ms)
      pointer = Bindings.rd_kafka_consumer_poll(@handle, timeout_ms)
      return if pointer.null?

      begin
        message = Bindings::Message.new(pointer)
        Bindings.check(message[:err])
        Message.new(headers(pointer), message[:payload].null? ? nil : message[:payload].read_string(message[:len]))
      ensure
        Bindings.rd_kafka_message_destroy(pointer)
      end
    end

    def commit
      Bindings.check(Bindings.rd_kafka_commit(@handle, nil, 0))
    end

    def close
      Bindings.check(Bindings.rd_kafka_consumer_close(@handle))
      Bindings.rd_kafka_destroy(@handle)
    end

    private

    def headers(message)
      list, name, value = Array.new(3) { FFI::MemoryPointer.new(:pointer) }
      size = FFI::MemoryPointer.new(:size_t)
      return {} unless Bindings.rd_kafka_message_headers(message, list).zero?

      all = {}
      while Bindings.rd_kafka_header_get_all(list.read_pointer, all.size, name, value, size).zero?
        all[name.read_pointer.read_string] = value.read_pointer.read_string(size.read(:size_t))
      end
      all
    end
  end
end
