# The document of a product, in Postgres. The application reads ProductDocument.existing.
class ProductDocument < ActiveRecord::Base
  # A deleted document keeps its row for a while, so that a late write of an older version does not bring it back.
  scope :existing, -> { where.not(document: nil) }

  # kafkasync sets a document that is not valid aside, with this reason, and goes on with the others.
  validate { errors.add(:base, "The price is negative") if document && document["price"].to_f.negative? }

  # Stores or deletes each document, unless a higher version is there. The order keeps two requests from deadlocking.
  def self.store(entries)
    return if entries.empty?

    rows = entries.sort_by(&:id).map { |e| sanitize_sql(["(?, ?, ?, now())", e.id, e.version, e.document && JSON.generate(e.document)]) }
    connection.execute(<<~SQL)
      INSERT INTO product_documents (id, version, document, updated_at) VALUES #{rows.join(", ")}
      ON CONFLICT (id) DO UPDATE SET version = excluded.version, document = excluded.document, updated_at = excluded.updated_at
      WHERE product_documents.version <= excluded.version
    SQL
  end

  # Forgets the documents that were deleted more than an hour ago, and deletes all with a lower version.
  def self.delete_older(version)
    where(document: nil).where("updated_at < now() - interval '1 hour'").delete_all
    where("version < ?", version).update_all(["document = NULL, version = ?, updated_at = now()", version])
  end
end
