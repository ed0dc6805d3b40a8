CREATE TABLE product_changes (product_id bigint PRIMARY KEY, changes bigint NOT NULL);

CREATE TABLE consumer_offsets (
    consumer text,
    topic text,
    partition int,
    topic_id text NOT NULL,
    next_offset bigint NOT NULL,
    PRIMARY KEY (consumer, topic, partition)
);
