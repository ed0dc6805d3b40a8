-- The sample data of docs/get-started/search.md.
SET ROLE shop;

CREATE TABLE authors (id bigint PRIMARY KEY, name text NOT NULL);
CREATE TABLE books (id bigint PRIMARY KEY, author_id bigint REFERENCES authors, title text NOT NULL, price int NOT NULL);
CREATE INDEX ON books (author_id);
INSERT INTO authors VALUES (1, 'Currer Bell'), (2, 'Anonymous');
INSERT INTO books VALUES (1, 1, 'Jane Eyre', 12);
INSERT INTO books SELECT n, 2, 'Volume ' || n, 5 FROM generate_series(2, 1000) n;
