# Receives requests from a kafkasync HTTP store (docs/guides/store-http.md). On an exception, Rails returns 500 and the store retries.
class ProductDocumentsController < ActionController::API
  include ActionController::HttpAuthentication::Token::ControllerMethods

  before_action do
    authenticate_or_request_with_http_token { |token| ActiveSupport::SecurityUtils.secure_compare(token, ENV.fetch("STORE_TOKEN")) }
  end

  def receive
    body = JSON.parse(request.raw_post) # not params, which drops nulls from the arrays of a document
    if (installation = body["installation"])
      owner = StoreOwner.claim("products", installation, body["replaces"])
      return render json: { owner: owner }, status: :conflict if owner != installation
    end

    entries = (body["write"] || body["try"] || []).map { |entry| ProductDocument.new(entry.slice("id", "version", "document")) }
    valid, invalid = entries.partition(&:valid?)

    ProductDocument.store(valid) if body["write"]
    ProductDocument.delete_older(body["delete_older"]) if body["delete_older"]

    render json: { refused: invalid.to_h { |entry| [entry.id, entry.errors.full_messages.to_sentence] } }
  end
end
