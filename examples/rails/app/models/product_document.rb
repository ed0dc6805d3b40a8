# A product's document, stored in Postgres. Use the scope ProductDocument.existing to exclude deleted documents.
class ProductDocument < ActiveRecord::Base
  # A deleted document keeps its row for at least an hour, so that a late write of an older version cannot restore it.
  scope :existing, -> { where.not(document: nil) }

  # kafkasync records an invalid document as rejected, with this reason, and continues with the other documents.
  validate { errors.add(:base, "The price is negative") if document && document["price"].to_f.negative? }

  # Stores or deletes each document, unless a higher version is stored. Sorting by id prevents deadlocks between requests.
  def self.store(entries)
    return if entries.empty?

    rows = entries.sort_by(&:id).map { |e| sanitize_sql(["(?, ?, ?, now())", e.id, e.version, e.document && JSON.generate(e.document)]) }
    connection.execute(<<~SQL)
      INSERT INTO product_documents (id, version, document, updated_at) VALUES #{rows.join(", ")}
      ON CONFLICT (id) DO UPDATE SET version = excluded.version, document = excluded.document, updated_at = excluded.updated_at
      WHERE product_documents.version <= excluded.version
    SQL
  end

  # Purges the rows of documents deleted over an hour ago. Then marks all documents below the given version as deleted.
  def self.delete_older(version)
    where(document: nil).where("updated_at < now() - interval '1 hour'").delete_all
    where("version < ?", version).update_all(["document = NULL, version = ?, updated_at = now()", version])
  end
end
