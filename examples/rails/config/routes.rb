Rails.application.routes.draw do
  post "/kafkasync/products", to: "product_documents#receive"
end
